//! Finds where in the log a point in time lies. Entries have their leader's wall-clock time, which need not ascend.

/// A clock that goes back by no more than this is not taken to have been wrong.
const SETBACK_MS_MAX: u64 = 1_000;
/// The most places that a search remembers: the earliest ones, and the last.
const PLACES_MAX: usize = 6;

/// Takes the log's entries in order, and finds each place at which the time that is sought may have been.
pub struct Search {
    time_ms: u64,
    /// Log indexes, each of the first entry after that time if the clocks were right there.
    places: Vec<u64>,
    /// The time of the entry at the last place, while all entries since then have been later than the one sought.
    later_ms: Option<u64>,
}

impl Search {
    pub fn new(time_ms: u64) -> Search {
        Search { time_ms, places: Vec::new(), later_ms: None }
    }

    /// The entry `index` has the time `entry_ms`.
    pub fn note(&mut self, index: u64, entry_ms: u64) {
        if entry_ms <= self.time_ms {
            self.later_ms = None;
        } else if self.later_ms.is_none_or(|later_ms| entry_ms.saturating_add(SETBACK_MS_MAX) < later_ms) {
            self.later_ms = Some(entry_ms);
            self.places.truncate(PLACES_MAX - 1);
            self.places.push(index);
        }
    }

    /// The places in a log that has its `end` at `now_ms`; at least one. With more, the time is ambiguous.
    pub fn finish(mut self, end: u64, now_ms: u64) -> Vec<u64> {
        self.note(end, now_ms.max(self.time_ms.saturating_add(1)));
        self.places
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In seconds; the last of `times` is the present.
    fn places(time: u64, times: &[u64]) -> Vec<u64> {
        let mut search = Search::new(time * 1_000);
        let end = times.len() - 1;
        (0..).zip(&times[..end]).for_each(|(index, entry)| search.note(index, entry * 1_000));
        search.finish(end as u64, times[end] * 1_000)
    }

    #[test]
    fn a_time_has_one_place_while_the_clocks_around_it_were_right() {
        assert_eq!([5, 10, 25, 40].map(|time| places(time, &[10, 20, 30, 40])), [[0], [1], [2], [3]]);
        assert_eq!(places(15, &[10, 20, 900, 30, 40]), [1], "a wrong clock afterwards");
        assert_eq!(places(45, &[30, 10, 40, 50, 60]), [3], "a wrong clock before");
        assert_eq!(places(15, &[10, 21, 20, 30]), [1], "a new leader's clock is a little behind");
    }

    #[test]
    fn a_clock_that_was_ahead_or_behind_makes_it_ambiguous() {
        assert_eq!(places(25, &[10, 900, 20, 30, 40]), [1, 3]);
        assert_eq!(places(25, &[10, 900, 30, 40]), [1, 2], "no entry between the correction and that time");
        assert_eq!(places(25, &[10, 900, 40]), [1, 2], "no entry since the correction");
        assert_eq!(places(25, &[20, 30, 1, 40]), [1, 3]);
    }

    #[test]
    fn the_places_are_bounded_and_include_the_last() {
        assert_eq!(places(25, &[10, 900].repeat(50)), [1, 3, 5, 7, 9, 99]);
    }
}
