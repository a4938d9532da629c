//! Integer values in the encoding of `quorate.kv`, so that it can read the result of an add.

/// The first byte of a value that is EDN text.
const EDN: u8 = 1;

/// The integer in `value`; `None` when it holds something else, or an integer beyond 64 bits.
pub fn parse(value: &[u8]) -> Option<i64> {
    let text = std::str::from_utf8(value.strip_prefix(&[EDN])?).ok()?;
    // Clojure's BigInt.
    text.strip_suffix('N').unwrap_or(text).parse().ok()
}

/// The value that stands for `number`.
pub fn value(number: i64) -> Vec<u8> {
    let mut value = vec![EDN];
    value.extend_from_slice(number.to_string().as_bytes());
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_come_back_and_nothing_else_is_one() {
        for number in [0, -1, 42, i64::MIN, i64::MAX] {
            assert_eq!(parse(&value(number)), Some(number));
        }
        assert_eq!(value(-17), b"\x01-17");
        assert_eq!(parse(b"\x0112N"), Some(12));
        for other in [
            &b""[..],
            b"\x01",
            b"12",
            b"\x0212",
            b"\x011.0",
            b"\x01\"1\"",
            b"\x01N",
            b"\x01 1",
            b"\x01\xff",
            b"\x019223372036854775808",
        ] {
            assert_eq!(parse(other), None, "{other:?}");
        }
    }
}
