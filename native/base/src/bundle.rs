//! Commands that a host submits in one call, see `Op::SubmitAll`.
//!
//! ```text
//! bundle := commands u32 · (timeout_ms u32 · body: u32 length, bytes)* · unused bytes
//! ```
//!
//! The unused bytes let a host pass its buffer as it is.

use std::time::Duration;

use bytes::Bytes;

use crate::codec::Reader;
use crate::error::{Code, Failure};
use crate::limits::{BUNDLE_BYTES_MAX, TIMEOUT_MAX};

const COMMAND_HEADER_BYTES: usize = 4 + 4;

/// The bodies in `bundle`, which share its memory, and their timeouts. Fails with `TooLarge`, `Corrupt`, and as
/// [`check_timeout`].
pub fn decode(bundle: Bytes) -> Result<Vec<(Bytes, Duration)>, Failure> {
    if bundle.len() > BUNDLE_BYTES_MAX {
        let message = format!("The bundle has {} bytes; the limit is {BUNDLE_BYTES_MAX}.", bundle.len());
        return Err(Failure::new(Code::TooLarge, message));
    }
    let mut reader = Reader::new(bundle);
    let count = reader.u32()? as usize;
    let mut commands = Vec::with_capacity(count.min(reader.remaining() / COMMAND_HEADER_BYTES));
    for _ in 0..count {
        let timeout = Duration::from_millis(reader.u32()?.into());
        check_timeout(timeout)?;
        commands.push((reader.bytes()?, timeout));
    }
    Ok(commands)
}

/// Fails with `Invalid` unless a host's submission may have `timeout`.
pub fn check_timeout(timeout: Duration) -> Result<(), Failure> {
    if timeout.is_zero() || timeout > TIMEOUT_MAX {
        let most = TIMEOUT_MAX.as_millis();
        return Err(Failure::invalid(format!("The timeout must be 1 to {most} ms, not {}.", timeout.as_millis())));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use bytes::BufMut;
    use quorate_fuzz::{Allowance, Rng, fuzz};

    use super::*;
    use crate::codec::put_bytes;

    fn encode(commands: &[(Bytes, Duration)]) -> Vec<u8> {
        let mut out = Vec::new();
        out.put_u32_le(commands.len() as u32);
        for (body, timeout) in commands {
            out.put_u32_le(timeout.as_millis() as u32);
            put_bytes(&mut out, body);
        }
        out
    }

    fn commands(seed: u64) -> Vec<(Bytes, Duration)> {
        let mut rng = Rng::new(seed);
        let command = |n| (vec![n as u8; rng.below(99) as usize].into(), Duration::from_millis(1 + rng.below(1 << 26)));
        (0..seed % 20).map(command).collect()
    }

    #[test]
    fn commands_come_back_whatever_follows_them_and_not_at_all_when_cut() {
        for commands in (0..200).map(commands) {
            let whole = Bytes::from(encode(&commands));
            assert_eq!(decode(whole.clone()).unwrap(), commands);
            assert_eq!(decode(whole.repeat(2).into()).unwrap(), commands);
            assert_eq!(decode(whole.slice(..whole.len() - 1)).unwrap_err().code, Code::Corrupt);
        }
    }

    #[test]
    fn size_and_timeouts_have_limits() {
        let code = |bundle: Vec<u8>| decode(bundle.into()).err().map(|failure| failure.code);
        assert_eq!(code(vec![0; BUNDLE_BYTES_MAX]), None);
        assert_eq!(code(vec![0; BUNDLE_BYTES_MAX + 1]), Some(Code::TooLarge));
        let timeouts = [Duration::ZERO, TIMEOUT_MAX, TIMEOUT_MAX + Duration::from_millis(1)];
        let codes = timeouts.map(|timeout| code(encode(&[(Bytes::new(), timeout)])));
        assert_eq!(codes, [Some(Code::Invalid), None, Some(Code::Invalid)]);
    }

    #[test]
    fn fuzz_bundles() {
        let samples = [0, 1, 7].map(|seed| encode(&commands(seed)));
        fuzz("bundles", &samples, &[], Allowance { fixed: 4 << 10, per_byte: 8 }, |input| {
            if let Ok(commands) = decode(input.clone().into()) {
                assert!(input.starts_with(&encode(&commands)));
            }
        });
    }
}
