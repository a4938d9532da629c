//! Integer values in the encoding of `quorate.kv`, so that it can read the result of an add.

use quorate_base::cluster_version::SAFE_STORE_DEFAULTS;

/// The first byte of a value that is EDN text.
const EDN: u8 = 1;
/// The first byte of a value that is a byte array.
const BYTE_ARRAY: u8 = 2;
/// The length of `i64::MIN`.
const DIGITS_MAX: usize = 20;

/// The integer in `value`; `None` when it holds something else, or an integer beyond 64 bits.
pub fn parse(value: &[u8], cluster_version: u16) -> Option<i64> {
    match value {
        [EDN, text @ ..] => {
            let text = std::str::from_utf8(text).ok()?;
            // Clojure's BigInt.
            text.strip_suffix('N').unwrap_or(text).parse().ok()
        }
        [BYTE_ARRAY, digits @ ..] if cluster_version >= SAFE_STORE_DEFAULTS => of_digits(digits),
        _ => None,
    }
}

/// Whether one value is a counter and the other its digits, which Java and HTTP show alike.
pub fn are_alike(one: &[u8], other: &[u8], cluster_version: u16) -> bool {
    match (one, other) {
        ([EDN, text @ ..], [BYTE_ARRAY, digits @ ..]) | ([BYTE_ARRAY, digits @ ..], [EDN, text @ ..]) => {
            cluster_version >= SAFE_STORE_DEFAULTS && text == digits && of_digits(digits).is_some()
        }
        _ => false,
    }
}

/// The counter that reads as `digits`. None reads as `007` or `+7`, so an addition leaves such a text alone.
fn of_digits(digits: &[u8]) -> Option<i64> {
    if digits.len() > DIGITS_MAX {
        return None;
    }
    let text = std::str::from_utf8(digits).ok()?;
    text.parse().ok().filter(|number: &i64| number.to_string() == text)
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
            assert_eq!(parse(&value(number), 4), Some(number));
        }
        assert_eq!(value(-17), b"\x01-17");
        assert_eq!(parse(b"\x0112N", 4), Some(12));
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
            assert_eq!(parse(other, 4), None, "{other:?}");
        }
    }
}
