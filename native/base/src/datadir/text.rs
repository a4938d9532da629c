//! Small text files: lines of words, and a last line with their checksum.

/// Appends the checksum to `content`, which must end with a line feed.
pub fn seal(content: &str) -> String {
    format!("{content}crc32 {:08x}\n", crc32fast::hash(content.as_bytes()))
}

/// Reverses [`seal`]; `None` when the checksum is wrong.
pub fn unseal(text: &str) -> Option<&str> {
    let (content, checksum) = text.strip_suffix('\n')?.rsplit_once("crc32 ")?;
    (checksum == format!("{:08x}", crc32fast::hash(content.as_bytes()))).then_some(content)
}
