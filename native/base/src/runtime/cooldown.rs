//! A pause between attempts that doubles each time.

use std::time::Duration;

use tokio::time::Instant;

/// See the module.
#[derive(Clone, Copy, Debug)]
pub struct Cooldown {
    first: Duration,
    longest: Duration,
    last: Option<Pause>,
}

#[derive(Clone, Copy, Debug)]
struct Pause {
    length: Duration,
    end: Instant,
}

impl Cooldown {
    /// Its pauses grow from `first` to `longest`.
    pub fn new(first: Duration, longest: Duration) -> Cooldown {
        Cooldown { first, longest, last: None }
    }

    /// Begins the next pause.
    pub fn start(&mut self, now: Instant) {
        let length = self.last.map_or(self.first, |last| (last.length * 2).min(self.longest));
        self.last = Some(Pause { length, end: now + length });
    }

    /// When the last pause ends, if there was one.
    pub fn end(&self) -> Option<Instant> {
        self.last.map(|last| last.end)
    }

    /// Whether the next attempt may be made.
    pub fn is_over(&self, now: Instant) -> bool {
        self.end().is_none_or(|end| end <= now)
    }

    /// Whether the pauses have stopped growing.
    pub fn is_longest(&self) -> bool {
        self.last.is_some_and(|last| last.length >= self.longest)
    }

    /// Ends the pause, and makes the next one short again.
    pub fn reset(&mut self) {
        self.last = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_longest_until_they_are_reset() {
        let now = Instant::now();
        let seconds = Duration::from_secs;
        let mut cooldown = Cooldown::new(seconds(1), seconds(5));
        assert!(cooldown.is_over(now));
        for length in [1, 2, 4, 5, 5] {
            cooldown.start(now);
            assert!(!cooldown.is_over(now + seconds(length - 1)) && cooldown.is_over(now + seconds(length)));
            assert_eq!(cooldown.is_longest(), length == 5);
        }
        cooldown.reset();
        assert!(cooldown.is_over(now));
        cooldown.start(now);
        assert_eq!(cooldown.end(), Some(now + seconds(1)));
    }
}
