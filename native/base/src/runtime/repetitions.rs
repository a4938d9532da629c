//! Keeps repeated lines from filling a log: a line is written once, then once a minute with the number of suppressed
//! ones.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use parking_lot::Mutex;
use tokio::time::{Duration, Instant};

/// A repeated line is written again after this time.
const AGAIN: Duration = Duration::from_secs(60);
/// How many different lines one place in the program may write in that time.
const DIFFERENT_MAX: usize = 20;

/// Remembers recent lines.
#[derive(Debug, Default)]
pub struct Repetitions(Mutex<BTreeMap<&'static str, Place>>);

/// One place in the program that writes lines.
#[derive(Debug, Default)]
struct Place {
    /// By the hash of the text: when it was written last, and how often it was suppressed since.
    said: BTreeMap<u64, (Instant, u64)>,
    /// Number of suppressed lines that are not in `said`.
    left_out: u64,
}

impl Repetitions {
    /// An empty memory.
    pub const fn new() -> Repetitions {
        Repetitions(Mutex::new(BTreeMap::new()))
    }

    /// What `place` should write for `line`, if anything: the line, with the number of similar ones suppressed
    /// before.
    pub fn line(&self, place: &'static str, line: String) -> Option<String> {
        self.line_about(place, &line.clone(), line)
    }

    /// Like [`Repetitions::line`], but lines about the same `fact` count as equal.
    pub fn line_about(&self, place: &'static str, fact: &str, line: String) -> Option<String> {
        match self.0.lock().entry(place).or_default().admit(fact, Instant::now())? {
            0 => Some(line),
            left_out => Some(format!("{line} ({left_out} similar lines suppressed.)")),
        }
    }

    /// Forgets everything, so that all lines are written again.
    pub fn clear(&self) {
        self.0.lock().clear();
    }
}

impl Place {
    /// `None` to suppress `line`, else how many similar ones were suppressed before.
    fn admit(&mut self, line: &str, now: Instant) -> Option<u64> {
        let mut hasher = DefaultHasher::new();
        line.hash(&mut hasher);
        let line = hasher.finish();
        if let Some((said, left_out)) = self.said.get_mut(&line) {
            if now.duration_since(*said) < AGAIN {
                *left_out += 1;
                return None;
            }
            *said = now;
            return Some(std::mem::take(left_out) + std::mem::take(&mut self.left_out));
        }
        if self.said.len() >= DIFFERENT_MAX {
            let forgotten = &mut self.left_out;
            self.said.retain(|_, (said, left_out)| {
                let recent = now.duration_since(*said) < AGAIN;
                *forgotten += if recent { 0 } else { *left_out };
                recent
            });
        }
        if self.said.len() >= DIFFERENT_MAX {
            self.left_out += 1;
            return None;
        }
        self.said.insert(line, (now, 0));
        Some(std::mem::take(&mut self.left_out))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_is_said_once_and_then_once_a_minute_with_a_count() {
        let mut place = Place::default();
        let begun = Instant::now();
        let written = (0..400).filter_map(|n| place.admit("gone", begun + Duration::from_millis(n * 25)));
        assert_eq!(written.collect::<Vec<_>>(), [0]);
        assert_eq!(place.admit("back", begun + Duration::from_secs(11)), Some(0), "another line is another fact");
        assert_eq!(place.admit("gone", begun + AGAIN), Some(399));
        assert_eq!(place.admit("gone", begun + AGAIN), None);
        assert_eq!(place.admit("gone", begun + 2 * AGAIN), Some(1));
    }

    #[test]
    fn lines_that_differ_each_time_are_bounded_too_and_none_is_forgotten_in_the_count() {
        let mut place = Place::default();
        let begun = Instant::now();
        let mut counted = 0;
        for second in 0..300 {
            for n in 0..10 {
                let line = format!("{second} and {n}");
                counted += place.admit(&line, begun + Duration::from_secs(second)).map_or(0, |left_out| left_out + 1);
                assert!(place.said.len() <= DIFFERENT_MAX);
            }
        }
        assert_eq!(counted + place.left_out, 3_000);
        assert!(place.left_out >= 500);
    }

    #[tokio::test(start_paused = true)]
    async fn places_do_not_silence_each_other_and_a_new_beginning_is_told_whole() {
        let repetitions = Repetitions::new();
        let said = |place| repetitions.line(place, "x".into());
        assert_eq!([said("a"), said("a")], [Some("x".into()), None]);
        assert_eq!(said("b").as_deref(), Some("x"));
        repetitions.clear();
        assert_eq!([said("a"), said("a")], [Some("x".into()), None]);
        tokio::time::advance(AGAIN).await;
        assert_eq!(said("a").as_deref(), Some("x (1 similar lines suppressed.)"));
    }
}
