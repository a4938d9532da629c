//! A bounded log of recent events, for `quorate explain`.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_base::limits::JOURNAL_EVENTS_MAX;
use quorate_base::runtime::chance::wall_ms;
use tokio::time::Instant;

/// How far back to search for the cause of an event.
const AROUND: Duration = Duration::from_secs(5);

/// What an event is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Leader, role or term.
    Election,
    /// Whether a majority answers.
    Majority,
    /// Members and their votes.
    Members,
    /// The connection to another server.
    Connection,
    /// The disk under a log.
    Disk,
    /// This node was paused.
    Pause,
    /// A problem that the status shows, too.
    Problem,
    /// Requests that timed out.
    Refused,
    /// Splits of partitions.
    Split,
    /// A long transfer of a snapshot.
    Snapshot,
}

impl Kind {
    /// Its name for programs.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Election => "election",
            Kind::Majority => "majority",
            Kind::Members => "members",
            Kind::Connection => "connection",
            Kind::Disk => "disk",
            Kind::Pause => "pause",
            Kind::Problem => "problem",
            Kind::Refused => "refused",
            Kind::Split => "split",
            Kind::Snapshot => "snapshot",
        }
    }
}

/// One event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// When, in ms since 1970.
    pub time_ms: u64,
    /// In which term.
    pub term: u64,
    /// What it is about.
    pub kind: Kind,
    /// One or two sentences.
    pub text: String,
}

/// The last [`JOURNAL_EVENTS_MAX`] events, and what may explain the next one.
#[derive(Default)]
pub struct EventLog {
    events: Mutex<VecDeque<Event>>,
    /// The last slow log sync and the last process pause.
    slow: Mutex<[Option<(Instant, Duration)>; 2]>,
    late: AtomicU64,
    losses: AtomicU64,
}

impl EventLog {
    /// Adds an event.
    pub fn note(&self, kind: Kind, term: u64, text: String) {
        let mut events = self.events.lock();
        if events.len() == JOURNAL_EVENTS_MAX {
            events.pop_front();
        }
        events.push_back(Event { time_ms: wall_ms(), term, kind, text });
    }

    /// Records a slow log sync or a process pause, which may explain subsequent events.
    pub fn note_slow(&self, kind: Kind, term: u64, took: Duration) {
        let (place, text) = match kind {
            Kind::Disk => (0, format!("A sync of the log took {} ms: the disk is slow.", took.as_millis())),
            _ => {
                let why = "it was suspended, or the processors were busy";
                (1, format!("This server was paused for {} ms: {why}.", took.as_millis()))
            }
        };
        self.slow.lock()[place] = Some((Instant::now(), took));
        self.note(kind, term, text);
    }

    /// Adds that a follower has lost entries.
    pub fn note_loss(&self, term: u64, text: String) {
        self.losses.fetch_add(1, Ordering::Relaxed);
        self.note(Kind::Disk, term, text);
    }

    /// How many such events were added.
    pub fn losses(&self) -> u64 {
        self.losses.load(Ordering::Relaxed)
    }

    /// What may explain an event that happens now; begins with a space, or is empty.
    pub fn around(&self) -> String {
        let [sync, pause] = *self.slow.lock();
        let recent = |slow: Option<(Instant, Duration)>| {
            slow.filter(|(at, _)| at.elapsed() < AROUND).map(|(_, took)| took.as_millis())
        };
        let sync = recent(sync).map(|ms| format!(" Shortly before, a sync of its log took {ms} ms."));
        let pause = recent(pause).map(|ms| format!(" Shortly before, it was paused for {ms} ms."));
        [pause, sync].into_iter().flatten().collect()
    }

    /// Records that `count` requests timed out.
    pub fn ran_out_of_time(&self, count: usize) {
        self.late.fetch_add(count as u64, Ordering::Relaxed);
    }

    /// The number of timeouts since the last call.
    pub fn take_late(&self) -> u64 {
        self.late.swap(0, Ordering::Relaxed)
    }

    /// All events, oldest first.
    pub fn events(&self) -> Vec<Event> {
        self.events.lock().iter().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_events_are_kept_and_what_was_slow_explains_the_next_ones() {
        let event_log = EventLog::default();
        (0..JOURNAL_EVENTS_MAX + 3).for_each(|number| event_log.note(Kind::Problem, 1, number.to_string()));
        let events = event_log.events();
        assert_eq!((events.len(), events[0].text.as_str()), (JOURNAL_EVENTS_MAX, "3"));
        assert_eq!(event_log.around(), "");
        event_log.note_slow(Kind::Disk, 1, Duration::from_millis(800));
        assert_eq!(event_log.around(), " Shortly before, a sync of its log took 800 ms.");
    }
}
