//! The revision at which a restored or recovered cluster continues.
//!
//! A backup knows neither the writes after it nor other restores, so the revision comes from the wall clock, scaled to
//! grow faster than a cluster can write. Nothing is added to the backup's own revision: that would put revisions ahead
//! of the clock, and a second restore would repeat them.

use crate::error::Failure;

/// 2020-01-01T00:00:00Z. Changing this or [`PER_MS`] could make revisions go backwards.
const EPOCH_MS: u64 = 1_577_836_800_000;
/// Must exceed the write rate of a group, averaged since its last restore. Reaches [`START_MAX`] in 2089.
const PER_MS: u64 = 4_000;
/// Leaves room for 2^48 writes below 2^53, up to which JavaScript's integers are exact.
const START_MAX: u64 = (1 << 53) - (1 << 48);

const WAY_OUT: &str = "Correct the clock, then repeat the command or restart the server. Or repeat recover, or restore \
                       into a new directory, with --revision (:revision in Clojure) above every revision ever used.";

/// Validates a recovery request as [`after_recovery`] will, and checks that a `chosen` revision skips ahead.
pub fn check_order(old: u64, wall_ms: u64, chosen: Option<u64>) -> Result<(), Failure> {
    if chosen == Some(old) {
        let message = format!("The data is already at revision {old}: choose one above those of the lost writes.");
        return Err(Failure::invalid(message));
    }
    after_recovery(old, wall_ms, chosen).map(drop)
}

/// The revision of a cluster bootstrapped at `wall_ms` from data at revision `old`; `chosen` by the operator overrides
/// the clock. Fails with `Invalid` if it would be below `old` or too close to 2^53.
pub fn after_recovery(old: u64, wall_ms: u64, chosen: Option<u64>) -> Result<u64, Failure> {
    let new = chosen.unwrap_or(wall_ms.saturating_sub(EPOCH_MS).saturating_mul(PER_MS));
    // `old` itself is allowed: an interrupted recovery may have got that far.
    if (old.max(1)..=START_MAX).contains(&new) {
        return Ok(new);
    }
    Err(Failure::invalid(match chosen {
        _ if old > START_MAX => {
            format!("The data is at revision {old}, too close to 2^53 to skip ahead. Use an earlier backup.")
        }
        Some(_) => format!(
            "Revision {new} is out of range: repeat restore or recover with one above the data's ({old}) and at most \
             {START_MAX}, so that revisions stay below 2^53."
        ),
        None if new > START_MAX => {
            format!("This machine's clock is so far ahead that revisions derived from it would reach 2^53. {WAY_OUT}")
        }
        None => format!("This machine's clock yields revision {new}, but the data is already at {old}. {WAY_OUT}"),
    }))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const NOW: u64 = 1_800_000_000_000;

    #[test]
    fn a_later_restore_is_ahead_whatever_its_backup() {
        let first = after_recovery(7, NOW, None).unwrap();
        assert_eq!(first, 888_652_800_000_000, "later releases must not start lower");
        for old in [0, 7, first + 100] {
            assert_eq!(after_recovery(old, NOW + 1_000, None), Ok(first + 4_000_000));
        }
    }

    #[test]
    fn a_wrong_clock_is_refused_unless_the_operator_chooses_the_revision() {
        for (old, clock) in [(0, 0), (7, EPOCH_MS), (1 << 51, NOW), (7, 3 * NOW), (7, u64::MAX)] {
            assert!(after_recovery(old, clock, None).unwrap_err().message.contains("--revision"));
            assert_eq!(after_recovery(old, clock, Some(1 << 52)), Ok(1 << 52));
        }
        for (old, chosen) in [(7, 6), (7, START_MAX + 1), (START_MAX + 1, START_MAX + 2)] {
            assert!(after_recovery(old, NOW, Some(chosen)).unwrap_err().message.contains("2^53"));
        }
    }
}
