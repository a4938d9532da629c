//! Commands of other senders, on their way to the proposer.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use quorate_base::command::Command;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::{BATCH_BYTES_MAX, BATCH_COMMANDS_MAX, IN_FLIGHT_BYTES_MAX, IN_FLIGHT_MAX};
use tokio::sync::oneshot;

/// Commands that another node forwarded, and where their result goes.
pub struct Forwarded {
    /// The commands, of one batch.
    pub commands: Vec<Command>,
    /// Gets the result once they are committed or refused.
    pub reply: oneshot::Sender<Result<(), Failure>>,
}

/// A waiting group counts as so many bytes smaller for each one that is taken before it.
const AGEING_BYTES: u64 = 4 << 10;

#[derive(Default)]
struct Inbox {
    /// By cost plus `now` at their arrival, then by arrival.
    waiting: BTreeMap<(u64, u64), Forwarded>,
    /// The place of each client's last waiting group.
    latest: BTreeMap<u64, (u64, u64)>,
    /// Grows by [`AGEING_BYTES`] with each group that is taken.
    now: u64,
    arrivals: u64,
    commands: usize,
    bytes: usize,
}

/// Forwarded commands that wait for the proposer of a leader.
#[derive(Default)]
pub struct ForwardQueue(Mutex<Inbox>);

impl Inbox {
    fn remove(&mut self, place: (u64, u64)) -> Option<Forwarded> {
        let group = self.waiting.remove(&place)?;
        self.commands -= group.commands.len();
        self.bytes -= bytes_of(&group.commands);
        if let Some(sender) = sender_of(&group.commands).filter(|sender| self.latest.get(sender) == Some(&place)) {
            self.latest.remove(&sender);
        }
        Some(group)
    }
}

fn sender_of(commands: &[Command]) -> Option<u64> {
    commands.first().map(|command| command.id.node)
}

fn bytes_of(commands: &[Command]) -> usize {
    commands.iter().map(|command| command.body.len()).sum()
}

fn overloaded() -> Failure {
    Failure::new(Code::Overloaded, "The leader has too many forwarded commands waiting.")
}

impl ForwardQueue {
    /// Queues commands that another node forwarded. The receiver gets the result once they are committed or refused. Fails with
    /// `Overloaded`; then nothing is queued.
    pub fn push(&self, commands: Vec<Command>) -> Result<oneshot::Receiver<Result<(), Failure>>, Failure> {
        self.insert(commands, 0)
    }

    /// As [`ForwardQueue::push`], for clients. Small groups overtake other clients' large ones, but not for ever, and
    /// displace them from a full queue. Each client's groups keep their order.
    pub fn push_fairly(&self, commands: Vec<Command>) -> Result<oneshot::Receiver<Result<(), Failure>>, Failure> {
        let cost = bytes_of(&commands).max(commands.len() * (BATCH_BYTES_MAX / BATCH_COMMANDS_MAX));
        self.insert(commands, cost as u64)
    }

    fn insert(&self, commands: Vec<Command>, cost: u64) -> Result<oneshot::Receiver<Result<(), Failure>>, Failure> {
        let bytes = bytes_of(&commands);
        if commands.len() > BATCH_COMMANDS_MAX {
            return Err(Failure::invalid(format!("Too many commands were forwarded at once: {}.", commands.len())));
        }
        let mut inbox = self.0.lock();
        let client = sender_of(&commands).filter(|_| cost > 0);
        let start = client.and_then(|client| inbox.latest.get(&client)).map_or(0, |(finish, _)| *finish);
        let place = (inbox.now.max(start) + cost, inbox.arrivals);
        while inbox.commands + commands.len() > IN_FLIGHT_MAX || inbox.bytes + bytes > IN_FLIGHT_BYTES_MAX {
            let last = inbox.waiting.last_key_value().map(|(last, _)| *last).filter(|last| *last > place);
            let last = last.and_then(|last| inbox.remove(last)).ok_or_else(overloaded)?;
            drop(last.reply.send(Err(overloaded())));
        }
        inbox.latest.extend(client.map(|client| (client, place)));
        inbox.arrivals += 1;
        inbox.commands += commands.len();
        inbox.bytes += bytes;
        let (reply, answer) = oneshot::channel();
        inbox.waiting.insert(place, Forwarded { commands, reply });
        Ok(answer)
    }

    /// Removes the next group, if it fits into what is left of a batch.
    pub fn pop(&self, commands_left: usize, bytes_left: usize) -> Option<Forwarded> {
        let mut inbox = self.0.lock();
        loop {
            let (&place, first) = inbox.waiting.first_key_value()?;
            let (count, bytes) = (first.commands.len(), bytes_of(&first.commands));
            // Its sender has given up and will resend. Proposing both copies would feed an overload.
            let abandoned = first.reply.is_closed();
            if !abandoned && (count > commands_left || bytes > bytes_left) {
                return None;
            }
            let next = inbox.remove(place)?;
            inbox.now += AGEING_BYTES;
            if !abandoned {
                return Some(next);
            }
        }
    }

    /// Refuses all waiting commands.
    pub fn refuse_all(&self, failure: &Failure) {
        let waiting = std::mem::take(&mut *self.0.lock()).waiting;
        // If the receiver is gone, its connection broke, and the other node sends the commands again.
        waiting.into_values().for_each(|group| drop(group.reply.send(Err(failure.clone()))));
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use quorate_base::command::CommandId;

    use super::*;

    fn group(node: u64, count: usize) -> Vec<Command> {
        vec![Command { id: CommandId { node, incarnation: 1, sequence: 1 }, low_water: 1, body: "x".into() }; count]
    }

    fn next(queue: &ForwardQueue) -> u64 {
        queue.pop(usize::MAX, usize::MAX).unwrap().commands[0].id.node
    }

    #[test]
    fn a_client_does_not_overtake_itself() {
        let queue = ForwardQueue::default();
        let _replies = [(1, 900), (1, 1), (2, 2)].map(|(node, count)| queue.push_fairly(group(node, count)).unwrap());
        let sizes = [(); 3].map(|()| queue.pop(usize::MAX, usize::MAX).unwrap().commands.len());
        assert_eq!(sizes, [2, 900, 1]);
        assert!(queue.0.lock().latest.is_empty());
    }

    #[test]
    fn a_small_group_displaces_the_last_large_one_and_overtakes_the_others_for_a_while() {
        let (queue, full) = (ForwardQueue::default(), (IN_FLIGHT_MAX / BATCH_COMMANDS_MAX) as u64);
        let mut large = Vec::from_iter((1..=full).map(|node| queue.push_fairly(group(node, BATCH_COMMANDS_MAX))));
        assert_eq!(queue.push_fairly(group(99, BATCH_COMMANDS_MAX)).unwrap_err().code, Code::Overloaded);
        let overtaken = (0..1_000).position(|_| {
            let _small = queue.push_fairly(group(0, BATCH_COMMANDS_MAX / 4)).unwrap();
            next(&queue) != 0
        });
        assert_eq!(overtaken, Some(BATCH_BYTES_MAX / 4 * 3 / AGEING_BYTES as usize));
        assert_eq!(large.pop().unwrap().unwrap().try_recv(), Ok(Err(overloaded())));
    }
}
