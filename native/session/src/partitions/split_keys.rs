//! The structure of keys in the JVM's encoding, as far as splits need it. A distributed map or set is all vectors with
//! a common prefix, and cannot be opened across partitions. Nothing records which prefixes are maps.

use super::Routes;

/// The space of typed keys, and the tag of a vector.
const VECTOR: &[u8] = b"\x01\x30";
/// The encoder's limit, and one more for a `java.time` value.
const NESTING_MAX: u8 = 33;

/// The longest prefix of `key` at which a split needs no confirmation. For a vector that is its first element, or as
/// many as an existing split key with the same first element has.
pub fn permitted<'a>(routes: &Routes, key: &'a [u8]) -> &'a [u8] {
    let ends = element_ends(key);
    let Some(first) = ends.first() else { return key };
    let precedents = routes.in_key_order().into_iter().filter(|(_, start)| start.starts_with(&key[..*first]));
    let depth = precedents.map(|(_, start)| element_ends(start).len()).fold(1, usize::max);
    ends.get(depth - 1).map_or(key, |end| &key[..*end])
}

/// The lengths at which a raw key or a string can be cut so that the rest is still one, and so can be shown and typed.
/// Empty for any other key.
pub fn character_ends(key: &[u8]) -> Vec<usize> {
    let start = match key {
        [0x02, ..] => 1,
        [0x01, 0x20, ..] => 2,
        _ => return Vec::new(),
    };
    // Neither inside a character of UTF-8, nor between a zero and its escape.
    (start + 1..key.len()).filter(|end| !matches!(key[*end], 0x80..=0xbf | 0xff)).collect()
}

/// Where the complete elements of a vector end; empty for any other key.
fn element_ends(key: &[u8]) -> Vec<usize> {
    let rests = std::iter::successors(key.strip_prefix(VECTOR), |rest| skip_element(rest, 0));
    rests.skip(1).map(|rest| key.len() - rest.len()).collect()
}

fn skip_element(bytes: &[u8], nesting: u8) -> Option<&[u8]> {
    match bytes {
        [0x02..=0x04, rest @ ..] | [0x12, 1, rest @ ..] => Some(rest),
        [0x10, rest @ ..] => skip_integer(rest),
        [0x11 | 0x25, rest @ ..] => rest.get(8..),
        [0x12, 0, rest @ ..] => skip_past(rest.get(8..)?, 0xff),
        [0x12, 2, rest @ ..] => skip_past(rest.get(8..)?, 0),
        [0x13, rest @ ..] => skip_integer(skip_integer(rest)?),
        [0x20 | 0x27, rest @ ..] | [0x21 | 0x22, 1, rest @ ..] => skip_text(rest),
        [0x21 | 0x22, 2, rest @ ..] => skip_text(skip_text(rest)?),
        [0x23, rest @ ..] => rest.get(2..),
        [0x24, rest @ ..] => rest.get(16..),
        [0x26, rest @ ..] => rest.get(12..),
        [0x28, _, rest @ ..] | [0x30, rest @ ..] if nesting < NESTING_MAX => {
            let mut rests = std::iter::successors(Some(rest), |rest| skip_element(rest, nesting + 1));
            rests.find_map(|rest| rest.strip_prefix(&[0]))
        }
        _ => None,
    }
}

fn skip_integer(bytes: &[u8]) -> Option<&[u8]> {
    let (head, rest) = bytes.split_first()?;
    if head.abs_diff(0x80) < 100 {
        return rest.get(usize::from(head.abs_diff(0x80))..);
    }
    let (length, rest) = rest.split_first_chunk()?;
    let length = u32::from_be_bytes(*length);
    rest.get(if *head < 0x80 { !length } else { length } as usize..)
}

fn skip_text(mut bytes: &[u8]) -> Option<&[u8]> {
    loop {
        bytes = skip_past(bytes, 0)?;
        if bytes.first() != Some(&0xff) {
            return Some(bytes);
        }
    }
}

fn skip_past(bytes: &[u8], end: u8) -> Option<&[u8]> {
    Some(&bytes[bytes.iter().position(|byte| *byte == end)? + 1..])
}

#[cfg(test)]
mod tests {
    use super::*;

    const ELEMENTS: [&[u8]; 15] = [
        b"\x02",
        b"\x10\x80",
        b"\x10\x82\x01\0",
        b"\x10\x7f\xfe",
        b"\x11\xbf\xf0\0\0\0\0\0\0",
        b"\x12\x01",
        b"\x12\x02\x80\0\0\0\0\0\0\x0115\0",
        b"\x12\0\x7f\xff\xff\xff\xff\xff\xff\xfe\xce\xff",
        b"\x13\x81\x01\x81\x02",
        b"\x20a\0\xffb\0",
        b"\x21\x01a\0",
        b"\x22\x02a\0b\0",
        b"\x23\0a",
        b"\x28\x01\x10\x80\0",
        b"\x30\x30\0\x20\0\0",
    ];

    #[test]
    fn keys_are_cut_only_between_characters() {
        assert_eq!(character_ends("\x02aéb".as_bytes()), [2, 4]);
        assert_eq!(character_ends(b"\x01\x20a\0\xffb\0"), [3, 5, 6]);
        assert!(character_ends(b"\x01\x21\x01word\0").is_empty());
    }

    #[test]
    fn elements_are_found_and_damaged_keys_are_survived() {
        for (first, second) in ELEMENTS.iter().flat_map(|first| ELEMENTS.map(|second| (*first, second))) {
            let key = [VECTOR, first, second, &[0]].concat();
            assert_eq!(element_ends(&key), [2 + first.len(), key.len() - 1], "{key:?}");
            for (at, byte) in (0..key.len()).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte))) {
                let damaged = [&key[..at], &[byte], &key[at + 1..]].concat();
                assert!(element_ends(&damaged).is_sorted_by(|one, next| one < next));
            }
        }
        assert!(element_ends(&[VECTOR, &[0x30; 60_000]].concat()).is_empty());
    }
}
