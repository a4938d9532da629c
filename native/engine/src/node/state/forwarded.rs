//! Commands that followers forwarded, on their way to the proposer of the leader.

use std::collections::VecDeque;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::base::command::Command;
use crate::base::error::{Code, Failure};
use crate::base::limits::{BATCH_COMMANDS_MAX, IN_FLIGHT_BYTES_MAX, IN_FLIGHT_MAX};

/// Commands that another node forwarded, and where their result goes.
pub struct Forwarded {
    /// The commands, of one batch.
    pub commands: Vec<Command>,
    /// Gets the result once they are committed or refused.
    pub reply: oneshot::Sender<Result<(), Failure>>,
}

#[derive(Default)]
struct Inbox {
    waiting: VecDeque<Forwarded>,
    commands: usize,
    bytes: usize,
}

/// Forwarded commands that wait for the proposer of a leader.
#[derive(Default)]
pub struct ForwardQueue(Mutex<Inbox>);

impl ForwardQueue {
    /// Queues commands that another node forwarded. The receiver gets the result once they are committed or refused. Fails with
    /// `Overloaded`; then nothing is queued.
    pub fn push(&self, commands: Vec<Command>) -> Result<oneshot::Receiver<Result<(), Failure>>, Failure> {
        let bytes: usize = commands.iter().map(|command| command.body.len()).sum();
        if commands.len() > BATCH_COMMANDS_MAX {
            return Err(Failure::invalid(format!("Too many commands were forwarded at once: {}.", commands.len())));
        }
        let mut inbox = self.0.lock();
        if inbox.commands + commands.len() > IN_FLIGHT_MAX || inbox.bytes + bytes > IN_FLIGHT_BYTES_MAX {
            return Err(Failure::new(Code::Overloaded, "The leader has too many forwarded commands waiting."));
        }
        inbox.commands += commands.len();
        inbox.bytes += bytes;
        let (reply, answer) = oneshot::channel();
        inbox.waiting.push_back(Forwarded { commands, reply });
        Ok(answer)
    }

    /// Removes the oldest group, if it fits into the room that is left.
    pub fn pop(&self, room_commands: usize, room_bytes: usize) -> Option<Forwarded> {
        let mut inbox = self.0.lock();
        loop {
            let next = inbox.waiting.front()?;
            let bytes: usize = next.commands.iter().map(|command| command.body.len()).sum();
            // Its sender has given up and will resend. Proposing both copies would feed an overload.
            let abandoned = next.reply.is_closed();
            if !abandoned && (next.commands.len() > room_commands || bytes > room_bytes) {
                return None;
            }
            inbox.commands -= next.commands.len();
            inbox.bytes -= bytes;
            let next = inbox.waiting.pop_front();
            if !abandoned {
                return next;
            }
        }
    }

    /// Refuses all waiting commands.
    pub fn refuse_all(&self, failure: &Failure) {
        let waiting = std::mem::take(&mut *self.0.lock()).waiting;
        // If the receiver is gone, its connection broke, and the other node sends the commands again.
        waiting.into_iter().for_each(|group| drop(group.reply.send(Err(failure.clone()))));
    }
}
