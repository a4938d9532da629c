//! The input of the reading thread. Its users take turns, so that one user's burst of reads delays only that user.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

use parking_lot::Mutex;
use quorate_base::error::Failure;
use quorate_base::limits::READS_MAX;
use tokio::sync::Notify;

use crate::node::reads::state::read_queue::overloaded;

/// Reads that are served in order of arrival.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lane {
    /// The id of a client or of another server; 1 for this server's application, and 0 for the server itself.
    pub user: u64,
    /// Counts are apart from the other reads, because only their work has no limit.
    pub counts: bool,
}

struct State<T> {
    /// No lane is empty.
    lanes: BTreeMap<Lane, VecDeque<T>>,
    /// The lane that had the last turn.
    served: Lane,
    len: usize,
    open: bool,
}

/// See the module. It refuses reads until it is opened.
pub struct ReadLanes<T> {
    state: Mutex<State<T>>,
    bell: Notify,
}

impl<T> Default for ReadLanes<T> {
    fn default() -> Self {
        let state = State { lanes: BTreeMap::new(), served: Lane::default(), len: 0, open: false };
        ReadLanes { state: Mutex::new(state), bell: Notify::new() }
    }
}

impl<T> ReadLanes<T> {
    /// Starts or stops accepting reads.
    pub fn set_open(&self, open: bool) {
        self.state.lock().open = open;
        self.bell.notify_one();
    }

    /// Adds `read` at the end of `lane`. Fails with `Overloaded`, `Closed`.
    pub fn push(&self, lane: Lane, read: T) -> Result<(), Failure> {
        let mut state = self.state.lock();
        if !state.open {
            return Err(Failure::closed());
        }
        if state.len >= 2 * READS_MAX {
            return Err(overloaded());
        }
        state.len += 1;
        state.lanes.entry(lane).or_default().push_back(read);
        drop(state);
        self.bell.notify_one();
        Ok(())
    }

    /// Returns an unfinished `read` to the front of its `lane`.
    pub fn put_back(&self, lane: Lane, read: T) {
        let mut state = self.state.lock();
        state.len += 1;
        state.lanes.entry(lane).or_default().push_front(read);
    }

    /// The first read of the next lane, if one is waiting.
    pub fn try_next(&self) -> Option<(Lane, T)> {
        self.state.lock().pop()
    }

    /// Waits for the first read of the next lane. `None` once the lanes are closed and empty.
    pub async fn next(&self) -> Option<(Lane, T)> {
        loop {
            {
                let mut state = self.state.lock();
                let next = state.pop();
                if next.is_some() || !state.open {
                    return next;
                }
            }
            self.bell.notified().await;
        }
    }
}

impl<T> State<T> {
    fn pop(&mut self) -> Option<(Lane, T)> {
        let later = self.lanes.range((Bound::Excluded(self.served), Bound::Unbounded));
        let lane = *later.chain(&self.lanes).next()?.0;
        let reads = self.lanes.get_mut(&lane)?;
        let read = reads.pop_front()?;
        if reads.is_empty() {
            self.lanes.remove(&lane);
        }
        (self.served, self.len) = (lane, self.len - 1);
        Some((lane, read))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use quorate_base::error::Code;

    use super::*;

    #[tokio::test]
    async fn lanes_take_turns_and_keep_their_order() {
        let lanes = ReadLanes::default();
        let lane = |user| Lane { user, counts: false };
        lanes.set_open(true);
        for (user, read) in [(1, 'a'), (1, 'b'), (1, 'c'), (2, 'x'), (3, 'y'), (2, 'z')] {
            lanes.push(lane(user), read).unwrap();
        }
        let (first, unfinished) = lanes.next().await.unwrap();
        lanes.put_back(first, unfinished);
        lanes.set_open(false);
        assert_eq!(lanes.push(lane(1), 'd').unwrap_err().code, Code::Closed);
        let mut served = String::new();
        while let Some((_, read)) = lanes.next().await {
            served.push(read);
        }
        assert_eq!(served, "xyazbc");
    }
}
