//! The answers on one append stream. They are numbered from 0, like their requests, so that each is sent once and in order, whichever
//! thread knows it first.

use std::future::poll_fn;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::timeout_at;

use crate::base::error::Failure;

use super::frame::{FrameSink, kind};

/// The sending side of an append stream, owned by the connection's task.
pub(super) struct Answers {
    numbered: Mutex<Numbered>,
    /// Tells the task that a [`Shortcut`] has left something to write.
    left: Notify,
}

struct Numbered {
    sink: FrameSink,
    /// The number of the first request without an answer.
    next: u64,
}

impl Numbered {
    fn push(&mut self, number: u64, answer: Bytes) -> Result<(), Failure> {
        if number == self.next {
            self.sink.push(kind::APPEND, &[answer])?;
            self.next += 1;
        }
        Ok(())
    }
}

impl Answers {
    /// Sends through `sink`.
    pub(super) fn new(sink: FrameSink) -> (Arc<Answers>, Shortcut) {
        let answers = Arc::new(Answers { numbered: Mutex::new(Numbered { sink, next: 0 }), left: Notify::new() });
        let shortcut = Shortcut(Arc::downgrade(&answers));
        (answers, shortcut)
    }

    /// Queues the answer `number`, unless it has taken the shortcut. Fails with `TooLarge`.
    pub(super) fn push(&self, number: u64, answer: Bytes) -> Result<(), Failure> {
        self.numbered.lock().push(number, answer)
    }

    /// Bytes queued and not yet handed to the operating system.
    pub(super) fn queued(&self) -> usize {
        self.numbered.lock().sink.queued()
    }

    /// Waits until there is something to write, then as [`Answers::flush`].
    pub(super) async fn write(&self) -> Result<(), Failure> {
        while !self.numbered.lock().sink.unflushed() {
            self.left.notified().await;
        }
        self.flush().await
    }

    /// As [`FrameSink::flush`].
    pub(super) async fn flush(&self) -> Result<(), Failure> {
        loop {
            let stalls_at = self.numbered.lock().sink.stalls_at();
            match timeout_at(stalls_at, poll_fn(|context| self.numbered.lock().sink.poll_flush(context))).await {
                Ok(flushed) => return flushed,
                Err(_) => self.numbered.lock().sink.check_stall()?,
            }
        }
    }
}

/// Sends answers of an append stream from any thread, without waiting. Does not keep the connection open.
pub struct Shortcut(Weak<Answers>);

impl Shortcut {
    /// The number of the first request without an answer; `None` when the connection has ended.
    pub fn next(&self) -> Option<u64> {
        Some(self.0.upgrade()?.numbered.lock().next)
    }

    /// Sends those of the numbered `answers` whose turn it is, and returns whether there was one. Sends none while earlier ones wait
    /// for the connection. What is not sent here is sent when the service's stream yields it.
    pub fn send(&self, answers: Vec<(u64, Bytes)>) -> bool {
        let Some(shared) = self.0.upgrade() else { return false };
        let mut numbered = shared.numbered.lock();
        // Writing now would replace the waker of the connection's task.
        if numbered.sink.unflushed() {
            return false;
        }
        for (number, answer) in answers {
            // The task meets the same failure, here and below, and ends the connection.
            if numbered.push(number, answer).is_err() {
                break;
            }
        }
        let sent = numbered.sink.unflushed();
        if sent && !matches!(numbered.sink.poll_flush(&mut Context::from_waker(Waker::noop())), Poll::Ready(Ok(()))) {
            shared.left.notify_one();
        }
        sent
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::super::frame::FrameReader;
    use super::*;

    /// A connection that holds `room` bytes.
    fn connected(room: usize) -> (Arc<Answers>, Shortcut, FrameReader) {
        let (near, far) = tokio::io::duplex(room);
        let (answers, shortcut) = Answers::new(FrameSink::new(Box::new(near), 0, 100, "far".into()));
        let mut reader = FrameReader::new(Box::new(far), 100, "near".into());
        reader.admit(0, 100);
        (answers, shortcut, reader)
    }

    #[tokio::test]
    async fn each_answer_is_sent_once_and_in_order_whoever_has_it_first() {
        let (answers, shortcut, mut reader) = connected(1_000);
        assert!(!shortcut.send(vec![(1, "too soon".into())]));
        answers.push(0, "a".into()).unwrap();
        answers.flush().await.unwrap();
        assert!(shortcut.send(vec![(0, "too late".into()), (1, "b".into()), (2, "c".into()), (4, "too soon".into())]));
        for (number, answer) in [(1, "again"), (2, "again"), (3, "d")] {
            answers.push(number, answer.into()).unwrap();
        }
        answers.flush().await.unwrap();
        assert_eq!(shortcut.next(), Some(4));
        drop(answers);
        assert!(!shortcut.send(vec![(4, "ended".into())]));
        let mut received = Vec::new();
        while let Some(frame) = reader.next().await.unwrap() {
            received.push(frame.body);
        }
        assert_eq!(received, ["a", "b", "c", "d"]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_task_writes_what_a_full_connection_did_not_take() {
        let (answers, shortcut, mut reader) = connected(4);
        let task = tokio::spawn(async move { answers.write().await });
        tokio::task::yield_now().await;
        assert!(shortcut.send(vec![(0, "a".into())]));
        tokio::task::yield_now().await;
        assert!(!shortcut.send(vec![(1, "b".into())]));
        assert_eq!(timeout(Duration::from_secs(1), reader.next()).await.unwrap().unwrap().unwrap().body, "a");
        task.await.unwrap().unwrap();
    }
}
