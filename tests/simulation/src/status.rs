//! Reads a node's status, which is EDN.

/// The string under `key` in the outermost map of `status`, with its escapes.
pub fn text<'a>(status: &'a str, key: &str) -> Option<&'a str> {
    let (key, mut depth, mut opened) = (format!(":{key} "), 0, None);
    let mut bytes = status.bytes().enumerate();
    while let Some((at, byte)) = bytes.next() {
        match (byte, opened) {
            (b'\\', Some(_)) => drop(bytes.next()),
            (b'"', Some(from)) if depth == 1 && status[..from].ends_with(&key) => return Some(&status[from + 1..at]),
            (b'"', _) => opened = opened.xor(Some(at)),
            (b'{', None) => depth += 1,
            (b'}', None) => depth -= 1,
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_linear::rng::Rng;

    #[test]
    fn any_text_is_found_but_not_in_a_nested_map() {
        let (mut rng, pieces) = (Rng::new(1), ["{", "}", "\\\"", "\\\\", ":a ", ":b ", "é"]);
        for length in 0..200 {
            let said: String = (0..length % 9).map(|_| *rng.pick(&pieces).unwrap()).collect();
            let status = format!(r#"{{:past [{{:a "x{said}" :b "x"}}] :b nil :a "{said}"}}"#);
            assert_eq!((text(&status, "a"), text(&status, "b")), (Some(&*said), None));
        }
    }
}
