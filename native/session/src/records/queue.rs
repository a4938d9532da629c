//! The queue of records from the engine to the host, which polls them.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};
use quorate_base::rope::Rope;

use super::PREFIX_BYTES;
use crate::session::Polled;

/// Capacity in bytes that an empty queue keeps for reuse.
const IDLE_CAPACITY_BYTES: usize = 4 << 20;

/// Records between many producers and one poller, in one contiguous buffer.
///
/// `max_records` limits what may be *offered*. *Pushed* records are always accepted: they are completions, whose
/// number the in-flight window already limits.
///
/// Records offered *aside* (datagrams, which may be lost) have a separate lane with its own limit: they neither crowd
/// out the other records nor wait behind them.
#[derive(Debug)]
pub struct RecordQueue {
    max_records: usize,
    max_aside: usize,
    max_aside_bytes: usize,
    state: Mutex<State>,
    arrived: Condvar,
    /// Whether the main lane has records. Written under the lock; each submission reads it without.
    occupied: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    main: Lane,
    aside: Lane,
    /// Whether the next poll starts with the lane aside.
    aside_first: bool,
    closed: bool,
    waiting: bool,
}

#[derive(Debug, Default)]
struct Lane {
    /// Whole records; those before `head` are already taken.
    bytes: Vec<u8>,
    head: usize,
    records: usize,
    /// How many records were ever taken.
    taken: usize,
    /// The ends of some records, by the value of `taken` at their turn. They are copied only when they are polled.
    tails: VecDeque<(usize, Rope)>,
}

impl RecordQueue {
    /// An empty queue that refuses offers while it holds `max_records` or more.
    pub fn new(max_records: usize) -> RecordQueue {
        RecordQueue::with_aside(max_records, 0, 0)
    }

    /// Like [`RecordQueue::new`], with room for `max_aside` records of `max_aside_bytes` in total aside.
    pub fn with_aside(max_records: usize, max_aside: usize, max_aside_bytes: usize) -> RecordQueue {
        let (state, arrived, occupied) = Default::default();
        RecordQueue { max_records, max_aside, max_aside_bytes, state, arrived, occupied }
    }

    /// Appends `records`, one or more whole ones. Returns false only when the queue is closed; then they are lost.
    pub fn push(&self, records: impl AsRef<[u8]>) -> bool {
        self.append(records.as_ref(), usize::MAX)
    }

    /// Like [`RecordQueue::push`], for `count` records that `write` appends to the buffer under the queue's lock.
    pub fn push_with(&self, count: usize, write: impl FnOnce(&mut Vec<u8>)) -> bool {
        let mut state = self.state.lock();
        if state.closed {
            return false;
        }
        state.main.append_with(count, write);
        self.wake(state);
        true
    }

    /// Like [`RecordQueue::push`], for one `record` that `tail` extends. The tail does not count in the queue's size.
    pub fn push_with_tail(&self, record: &[u8], tail: Rope) -> bool {
        let mut state = self.state.lock();
        if state.closed {
            return false;
        }
        let turn = state.main.taken.wrapping_add(state.main.records);
        state.main.append_with(1, |bytes| bytes.extend_from_slice(record));
        state.main.tails.push_back((turn, tail));
        self.wake(state);
        true
    }

    /// Appends `records`, one or more whole ones. Returns false, without appending, when the queue is full or closed.
    pub fn offer(&self, records: impl AsRef<[u8]>) -> bool {
        self.append(records.as_ref(), self.max_records)
    }

    /// Appends one record to the lane aside. Returns false when that lane is full or the queue is closed.
    pub fn offer_aside(&self, record: impl AsRef<[u8]>) -> bool {
        let record = record.as_ref();
        let mut state = self.state.lock();
        let full = state.aside.records >= self.max_aside || state.aside.len() + record.len() > self.max_aside_bytes;
        if state.closed || full {
            return false;
        }
        state.aside.append(record);
        self.wake(state);
        true
    }

    /// Ends the queue with the record `last` and drops the lane aside. Earlier records can still be polled. Closing
    /// again does nothing.
    pub fn close(&self, last: impl AsRef<[u8]>) {
        let mut state = self.state.lock();
        if !state.closed {
            state.main.append(last.as_ref());
            state.aside = Lane::default();
            state.closed = true;
            self.wake(state);
        }
    }

    /// Number of queued records, without those aside.
    pub fn len(&self) -> usize {
        self.size().0
    }

    /// Number and bytes of the queued records, without those aside.
    pub fn size(&self) -> (usize, usize) {
        if !self.occupied.load(Ordering::Relaxed) {
            return (0, 0);
        }
        let state = self.state.lock();
        (state.main.records, state.main.len())
    }

    /// Whether no record is queued, without those aside.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Copies as many whole records as fit into `out`, waiting up to `wait` for the first. One thread at a time.
    pub fn poll(&self, out: &mut [u8], wait: Duration) -> Polled {
        let mut state = self.state.lock();
        if state.is_empty() && !state.closed && !wait.is_zero() {
            self.wait_for_records(&mut state, wait);
        }
        let polled = state.take(out);
        self.occupied.store(state.main.records > 0, Ordering::Relaxed);
        polled
    }

    fn append(&self, records: &[u8], limit: usize) -> bool {
        let mut state = self.state.lock();
        if state.closed || state.main.records >= limit {
            return false;
        }
        state.main.append(records);
        self.wake(state);
        true
    }

    /// Wakes a waiting poller once, after releasing the lock, so that it does not have to wait for it.
    fn wake(&self, mut state: MutexGuard<'_, State>) {
        self.occupied.store(state.main.records > 0, Ordering::Relaxed);
        let waiting = std::mem::take(&mut state.waiting);
        drop(state);
        if waiting {
            self.arrived.notify_all();
        }
    }

    fn wait_for_records(&self, state: &mut MutexGuard<'_, State>, wait: Duration) {
        let until = Instant::now().checked_add(wait);
        while state.is_empty() && !state.closed {
            state.waiting = true;
            match until {
                None => self.arrived.wait(state),
                Some(until) => {
                    if self.arrived.wait_until(state, until).timed_out() {
                        break;
                    }
                }
            }
        }
        state.waiting = false;
    }
}

impl State {
    fn is_empty(&self) -> bool {
        self.main.records + self.aside.records == 0
    }

    /// Takes from both lanes, alternating which comes first; the first leaves half of the room to the second.
    fn take(&mut self, out: &mut [u8]) -> Polled {
        if self.is_empty() {
            return if self.closed { Polled::Closed } else { Polled::Bytes(0) };
        }
        self.aside_first = !self.aside_first;
        let (first, second) =
            if self.aside_first { (&mut self.aside, &mut self.main) } else { (&mut self.main, &mut self.aside) };
        let (first, second) = if first.records == 0 { (second, first) } else { (first, second) };
        let needed = first.first_bytes();
        if needed > out.len() {
            return Polled::NeedsBytes(needed);
        }
        let share = if second.records == 0 { out.len() } else { needed.max(out.len() / 2) };
        let taken = first.take(&mut out[..share]);
        Polled::Bytes(taken + second.take(&mut out[taken..]))
    }
}

impl Lane {
    fn len(&self) -> usize {
        self.bytes.len() - self.head
    }

    fn append(&mut self, records: &[u8]) {
        self.append_with(count_records(records), |bytes| bytes.extend_from_slice(records));
    }

    fn append_with(&mut self, count: usize, write: impl FnOnce(&mut Vec<u8>)) {
        debug_assert!(count > 0, "a queue takes whole records only");
        let start = self.bytes.len();
        write(&mut self.bytes);
        debug_assert_eq!(count_records(&self.bytes[start..]), count, "as many records as was said");
        self.records += count;
    }

    /// Bytes of the next record.
    fn first_bytes(&self) -> usize {
        let tail = self.tails.front().filter(|(turn, _)| *turn == self.taken);
        record_bytes(&self.bytes[self.head..]) + tail.map_or(0, |(_, tail)| tail.size())
    }

    /// Copies as many whole records as fit; returns their size in bytes.
    fn take(&mut self, out: &mut [u8]) -> usize {
        let mut filled = 0;
        loop {
            let plain = self.tails.front().map_or(self.records, |(turn, _)| turn.wrapping_sub(self.taken));
            let (bytes, records) = self.fitting(out.len() - filled, plain);
            self.copy(bytes, records, &mut out[filled..]);
            filled += bytes;
            if records < plain || self.tails.is_empty() || self.first_bytes() > out.len() - filled {
                break;
            }
            filled += self.take_with_tail(&mut out[filled..]);
        }
        self.reclaim();
        filled
    }

    fn copy(&mut self, bytes: usize, records: usize, out: &mut [u8]) {
        out[..bytes].copy_from_slice(&self.bytes[self.head..self.head + bytes]);
        self.head += bytes;
        self.records -= records;
        self.taken = self.taken.wrapping_add(records);
    }

    /// Copies the next record and its tail; returns their size in bytes.
    fn take_with_tail(&mut self, out: &mut [u8]) -> usize {
        let mut end = record_bytes(&self.bytes[self.head..]);
        self.copy(end, 1, out);
        let (_, tail) = self.tails.pop_front().unwrap_or_default();
        tail.for_each(|piece| {
            out[end..end + piece.len()].copy_from_slice(piece);
            end += piece.len();
        });
        out[..PREFIX_BYTES].copy_from_slice(&((end - PREFIX_BYTES) as u32).to_le_bytes());
        end
    }

    /// Size and number of the next whole records, at `most` so many, that fit into `room` bytes.
    fn fitting(&self, room: usize, most: usize) -> (usize, usize) {
        let queued = &self.bytes[self.head..];
        if most == self.records && queued.len() <= room {
            return (queued.len(), self.records);
        }
        let (mut bytes, mut records) = (0, 0);
        while records < most {
            let next = record_bytes(&queued[bytes..]);
            if bytes + next > room {
                break;
            }
            bytes += next;
            records += 1;
        }
        (bytes, records)
    }

    /// Frees the space of taken records: at no cost when the queue is empty, else when they fill more than half of
    /// the buffer (so each byte is moved once at most on average).
    fn reclaim(&mut self) {
        if self.head == self.bytes.len() {
            self.bytes.clear();
            self.head = 0;
            self.bytes.shrink_to(IDLE_CAPACITY_BYTES);
        } else if self.head > self.bytes.len() / 2 {
            self.bytes.copy_within(self.head.., 0);
            self.bytes.truncate(self.bytes.len() - self.head);
            self.head = 0;
        }
    }
}

/// Size in bytes of the first record in `records`, including its length prefix.
fn record_bytes(records: &[u8]) -> usize {
    let length = records.first_chunk::<PREFIX_BYTES>().map_or(0, |prefix| u32::from_le_bytes(*prefix) as usize);
    PREFIX_BYTES + length
}

fn count_records(records: &[u8]) -> usize {
    let (mut at, mut count) = (0, 0);
    while at < records.len() {
        at += record_bytes(&records[at..]);
        count += 1;
    }
    debug_assert_eq!(at, records.len(), "a queue takes whole records only");
    count
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::thread;

    use bytes::Bytes;
    use quorate_base::codec::Reader;

    use super::*;
    use crate::records::{EventRecord, completion, events_closed};

    const NOW: Duration = Duration::ZERO;
    const LONG: Duration = Duration::from_secs(20);

    fn answer(ticket: u64, size: usize) -> Vec<u8> {
        let mut out = Vec::new();
        completion(&mut out, ticket, &Ok(Bytes::from(vec![ticket as u8; size])));
        out
    }

    #[test]
    fn a_record_with_a_tail_is_polled_whole_and_in_its_turn() {
        let tail = |ticket: u8| Rope {
            frame: vec![ticket; 2].into(),
            values: vec![(1, vec![ticket; 98].into())],
            ..Rope::default()
        };
        let expected = [answer(1, 100), answer(2, 5), answer(3, 100), answer(4, 100), answer(5, 5)].concat();
        for room in [114, 150, 250, 1_000] {
            let queue = RecordQueue::new(9);
            for ticket in 1..=5 {
                match ticket {
                    2 | 5 => queue.push(answer(ticket.into(), 5)),
                    _ => queue.push_with_tail(&answer(ticket.into(), 0), tail(ticket)),
                };
            }
            assert_eq!(queue.poll(&mut [0; 113], NOW), Polled::NeedsBytes(114));
            let mut out = vec![0; room];
            let mut polled = Vec::new();
            while let Polled::Bytes(bytes @ 1..) = queue.poll(&mut out, NOW) {
                polled.extend_from_slice(&out[..bytes]);
            }
            assert_eq!(polled, expected, "{room}");
        }
    }

    fn closed() -> Vec<u8> {
        let mut out = Vec::new();
        events_closed(&mut out);
        out
    }

    /// The tickets of the completions in `records`, in order.
    fn tickets(records: &[u8]) -> Vec<u64> {
        let mut reader = Reader::new(Bytes::copy_from_slice(records));
        let mut found = Vec::new();
        while reader.remaining() > 0 {
            let mut one = Reader::new(reader.bytes().unwrap());
            if one.u8().unwrap() == EventRecord::Completion as u8 {
                found.push(one.u64().unwrap());
            }
        }
        found
    }

    #[test]
    fn a_poll_takes_as_many_whole_records_as_fit() {
        let queue = RecordQueue::new(10);
        let size = answer(0, 10).len();
        (0..5).for_each(|ticket| assert!(queue.push(answer(ticket, 10))));
        let mut out = vec![0; 2 * size];
        let mut seen = Vec::new();
        for expected in [2, 2, 1] {
            assert_eq!(queue.poll(&mut out, NOW), Polled::Bytes(expected * size));
            seen.extend(tickets(&out[..expected * size]));
        }
        assert_eq!(seen, [0, 1, 2, 3, 4]);
        assert_eq!(queue.poll(&mut out, NOW), Polled::Bytes(0));
    }

    #[test]
    fn a_record_larger_than_the_buffer_says_what_it_needs_and_stays() {
        let queue = RecordQueue::new(10);
        let large = answer(1, 1000);
        queue.push(&large);
        assert_eq!(queue.poll(&mut [0; 64], NOW), Polled::NeedsBytes(large.len()));
        let mut out = vec![0; large.len()];
        assert_eq!(queue.poll(&mut out, NOW), Polled::Bytes(large.len()));
        assert_eq!(out, large);
    }

    #[test]
    fn offers_are_refused_when_full_and_pushes_never() {
        let queue = RecordQueue::new(2);
        let two = [answer(1, 1), answer(2, 1)].concat();
        assert!(queue.offer(two));
        assert!(!queue.offer(answer(3, 1)));
        assert!(queue.push(answer(4, 1)));
        let mut out = [0; 1024];
        let Polled::Bytes(bytes) = queue.poll(&mut out, NOW) else { panic!("nothing came") };
        assert_eq!(tickets(&out[..bytes]), [1, 2, 4]);
        assert!(queue.offer(answer(5, 1)));
    }

    #[test]
    fn after_close_the_rest_comes_then_the_last_record_then_closed_for_ever() {
        let queue = RecordQueue::new(2);
        queue.push(answer(1, 1));
        queue.close(closed());
        queue.close(closed());
        assert!(!queue.push(answer(2, 1)) && !queue.offer(answer(3, 1)));
        let mut out = [0; 1024];
        assert_eq!(queue.poll(&mut out, LONG), Polled::Bytes(answer(1, 1).len() + closed().len()));
        assert_eq!(queue.poll(&mut out, LONG), Polled::Closed);
        assert_eq!(queue.poll(&mut out, LONG), Polled::Closed);
    }

    #[test]
    fn what_is_aside_has_its_own_share_and_neither_side_starves_the_other() {
        let small = answer(0, 10).len();
        let queue = RecordQueue::with_aside(2, 3, 3 * small);
        (1..=3).for_each(|ticket| assert!(queue.offer_aside(answer(ticket, 10))));
        assert!(!queue.offer_aside(answer(4, 10)));
        assert_eq!(queue.size(), (0, 0));
        assert!(queue.offer(answer(5, 10)) && queue.offer(answer(6, 10)) && !queue.offer(answer(7, 10)));
        let mut out = vec![0; 2 * small];
        for expected in [[1, 5], [6, 2]] {
            assert_eq!(queue.poll(&mut out, NOW), Polled::Bytes(2 * small));
            assert_eq!(tickets(&out), expected);
        }
        assert!(!queue.offer_aside(answer(8, 3 * small)), "too many bytes");
        let large = answer(9, 5 * small);
        queue.push(&large);
        // Whichever is first in turn: the small one comes, then the large one asks for its room.
        assert_eq!(queue.poll(&mut out, NOW), Polled::Bytes(small));
        assert_eq!(queue.poll(&mut out, NOW), Polled::NeedsBytes(large.len()));
        assert!(queue.offer_aside(answer(1, 10)));
        let mut out = vec![0; large.len()];
        let polled = [(); 2].map(|()| queue.poll(&mut out, NOW));
        assert!(polled.contains(&Polled::Bytes(large.len())), "{polled:?}");
        assert!(queue.offer_aside(answer(1, 10)));
        queue.close(closed());
        assert!(!queue.offer_aside(answer(1, 1)));
        assert_eq!(queue.poll(&mut out, NOW), Polled::Bytes(closed().len()));
    }

    #[test]
    fn an_empty_wait_ends_in_time() {
        let started = Instant::now();
        assert_eq!(RecordQueue::new(1).poll(&mut [0; 8], Duration::from_millis(30)), Polled::Bytes(0));
        assert!(started.elapsed() >= Duration::from_millis(30));
    }

    #[test]
    fn a_waiting_poll_is_woken_by_a_record_and_by_close() {
        let queue = Arc::new(RecordQueue::new(1));
        let poller = thread::spawn({
            let queue = queue.clone();
            move || [(); 2].map(|()| queue.poll(&mut [0; 64], LONG))
        });
        let started = Instant::now();
        for step in
            [|queue: &RecordQueue| assert!(queue.push(answer(1, 1))), |queue: &RecordQueue| queue.close(closed())]
        {
            while !queue.state.lock().waiting {
                thread::yield_now();
            }
            step(&queue);
        }
        let expected = [answer(1, 1), closed()].map(|record| Polled::Bytes(record.len()));
        assert_eq!(poller.join().unwrap(), expected);
        assert!(started.elapsed() < LONG / 2);
    }

    #[test]
    fn records_of_many_producers_arrive_whole_once_and_in_each_ones_order() {
        const PRODUCERS: u64 = 4;
        const EACH: u64 = 20_000;
        let queue = Arc::new(RecordQueue::new(1));
        let producers: Vec<_> = (0..PRODUCERS)
            .map(|producer| {
                let queue = queue.clone();
                thread::spawn(move || {
                    (0..EACH).for_each(|n| assert!(queue.push(answer(producer << 32 | n, (n % 50) as usize))))
                })
            })
            .collect();
        let mut next = [0; PRODUCERS as usize];
        let mut out = [0; 777];
        while next.iter().sum::<u64>() < PRODUCERS * EACH {
            let Polled::Bytes(bytes) = queue.poll(&mut out, LONG) else { panic!("unexpected end") };
            assert!(bytes > 0, "a record was lost: {next:?}");
            for ticket in tickets(&out[..bytes]) {
                let expected = &mut next[(ticket >> 32) as usize];
                assert_eq!(ticket & 0xffff_ffff, *expected);
                *expected += 1;
            }
        }
        producers.into_iter().for_each(|one| one.join().unwrap());
        assert!(queue.is_empty());
    }
}
