//! The indexes from which a host's state is no longer the past: the end of the replay, and the start of the term.

/// The applying thread sets these before the machine sees any later command, so a host that compares them with what it
/// has applied is never told that a result of its own is still to come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Marks {
    /// The first log index after those that this start must replay; `None` until the log is open.
    pub replay_end: Option<u64>,
    /// The user-visible index at which the replay was over.
    pub replayed_at: Option<u64>,
    /// Whether the state is the cluster's, rather than the initial state of this server's code.
    pub has_state: bool,
    /// The term of the last entry.
    pub term: u64,
    /// The user-visible index at which that term was first seen.
    pub term_began_at: u64,
}

impl Marks {
    /// The index that the host must apply to pass all marks.
    pub fn last_index(&self) -> u64 {
        self.replayed_at.unwrap_or(0).max(self.term_began_at)
    }
}
