//! Checks the decisions under seeded interleavings of writes, events, acknowledgements and scans.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use quorate_store::kv::lock_keys::{LOCKS, lock_key};
use quorate_store::kv::op::{Entry, Event};

use super::*;

#[derive(Default)]
struct Inbox {
    notices: Mutex<Vec<Notice>>,
    full: AtomicBool,
}

impl Notices for Inbox {
    fn send(&self, notice: Notice) {
        self.notices.lock().push(notice);
    }

    fn offer(&self, notice: Notice) -> bool {
        let has_room = !self.full.load(Ordering::Relaxed);
        self.notices.lock().extend(has_room.then_some(notice));
        has_room
    }
}

impl Inbox {
    fn take(&self) -> Vec<Notice> {
        std::mem::take(&mut self.notices.lock())
    }
}

/// There are two locks, named after their permits.
fn key(permits: u64, uuid: u64) -> Bytes {
    lock_key(&[permits as u8], uuid.into())
}

fn permits_of(key: &Bytes) -> u64 {
    key[LOCKS.len()].into()
}

fn lock(permits: u64) -> Bytes {
    lock_of(&key(permits, 0)).unwrap()
}

fn loaded() -> (WaitQueues, Arc<Inbox>) {
    let inbox = Arc::new(Inbox::default());
    let mut queues = WaitQueues::new(inbox.clone());
    queues.page(true, &ScanAnswer { revision: 0, more: false, entries: Vec::new() });
    (queues, inbox)
}

#[derive(Clone, Copy)]
enum Action {
    Put,
    Delete,
    Event,
    Acknowledge,
    Scan,
    Gap,
}

/// A store and a process that uses it. The id of a claim is its token.
struct World {
    random: u64,
    queues: WaitQueues,
    inbox: Arc<Inbox>,
    revision: u64,
    stored: BTreeMap<Bytes, u64>,
    /// The key of every token so far.
    written: BTreeMap<u64, Bytes>,
    unacknowledged: Vec<u64>,
    events: VecDeque<Event>,
    /// During a scan: the key after which it continues, and the page on its way.
    scan: Option<(Bytes, Option<ScanAnswer>)>,
    told: BTreeMap<u64, Notice>,
}

impl World {
    fn new(seed: u64) -> World {
        let inbox = Arc::new(Inbox::default());
        let (stored, written, unacknowledged, events, told) = Default::default();
        let queues = WaitQueues::new(inbox.clone());
        let scan = Some((Bytes::new(), None));
        World { random: seed, queues, inbox, revision: 0, stored, written, unacknowledged, events, scan, told }
    }

    fn below(&mut self, bound: usize) -> usize {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) as usize % bound.max(1)
    }

    fn step(&mut self, action: Action) {
        match action {
            Action::Put => self.put(),
            Action::Delete => {
                let place = self.below(self.stored.len());
                let Some(key) = self.stored.keys().nth(place).cloned() else { return };
                self.stored.remove(&key);
                self.revision += 1;
                self.events.push_back(Event::Delete { revision: self.revision, key });
            }
            Action::Event => match self.events.pop_front() {
                Some(Event::Put { key, create, value, .. }) => self.queues.put(key, create, value),
                Some(Event::Delete { key, revision }) => self.queues.delete(key, revision),
                _ => {}
            },
            Action::Acknowledge if self.unacknowledged.is_empty() => {}
            Action::Acknowledge => {
                let place = self.below(self.unacknowledged.len());
                let token = self.unacknowledged.swap_remove(place);
                let key = self.written[&token].clone();
                self.queues.claim(token, key.clone(), Claim { token, permits: permits_of(&key), now: false });
            }
            Action::Scan => self.scan(),
            Action::Gap => {
                self.queues.begin_load();
                self.events.clear();
                self.scan = Some((Bytes::new(), None));
            }
        }
    }

    /// Creates a key or rewrites one. An HTTP client may choose a UUID that it has used before.
    fn put(&mut self) {
        let key = key(1 + self.below(2) as u64, self.below(12) as u64);
        self.revision += 1;
        let revision = self.revision;
        let create = *self.stored.entry(key.clone()).or_insert(self.revision);
        if create == revision {
            self.written.insert(create, key.clone());
            self.unacknowledged.push(create);
        }
        self.events.push_back(Event::Put { revision, key, create, value: Bytes::new() });
    }

    fn scan(&mut self) {
        self.scan = match self.scan.take() {
            None => None,
            Some((after, Some(page))) => {
                self.queues.page(after.is_empty(), &page);
                page.entries.last().filter(|_| page.more).map(|last| (last.key.clone(), None))
            }
            Some((after, None)) => {
                let mut rest = self.stored.iter().filter(|(key, _)| **key > after).map(|(key, create)| ScanEntry {
                    key: key.clone(),
                    entry: Entry { create: *create, modified: *create, value: Bytes::new() },
                });
                let entries = rest.by_ref().take(2).collect();
                let page = ScanAnswer { revision: self.revision, entries, more: rest.next().is_some() };
                Some((after, Some(page)))
            }
        }
    }

    fn is_stored(&self, token: u64) -> bool {
        self.stored.get(&self.written[&token]) == Some(&token)
    }

    fn is_at_front(&self, token: u64) -> bool {
        let permits = permits_of(&self.written[&token]);
        let ahead = self.stored.iter().filter(|(key, other)| permits_of(key) == permits && **other < token);
        (ahead.count() as u64) < permits
    }

    fn check_notices(&mut self, seed: u64) {
        for notice in self.inbox.take() {
            let (token, is_right) = match notice {
                Notice::Turn(token) => (token, self.is_at_front(token) && !self.told.contains_key(&token)),
                Notice::Lost(token) => (token, !self.is_stored(token) && self.told.get(&token) != Some(&notice)),
                _ => (0, false),
            };
            assert!(is_right, "seed {seed}: {notice:?}");
            self.told.insert(token, notice);
        }
    }
}

#[test]
fn exactly_the_front_of_each_queue_gets_its_turn() {
    use Action::*;
    let weights = [(Put, 6), (Delete, 4), (Event, 10), (Acknowledge, 6), (Scan, 8), (Gap, 1)];
    let actions: Vec<Action> = weights.into_iter().flat_map(|(action, weight)| vec![action; weight]).collect();
    for seed in 0..2_000 {
        let mut world = World::new(seed);
        let drawn: Vec<Action> = (0..60).map(|_| actions[world.below(actions.len())]).collect();
        for action in drawn.into_iter().chain([Event, Acknowledge, Scan].repeat(60)) {
            world.step(action);
            world.check_notices(seed);
        }
        for &token in world.written.keys() {
            let expected = match world.is_stored(token) {
                false => Some(Notice::Lost(token)),
                true => world.is_at_front(token).then_some(Notice::Turn(token)),
            };
            assert_eq!(world.told.get(&token), expected.as_ref(), "seed {seed}");
        }
        for (key, _) in std::mem::take(&mut world.stored) {
            world.queues.delete(key, u64::MAX);
        }
        let WaitQueues { queues, tokens, claims, claimed, undecided, .. } = &world.queues;
        assert_eq!(queues.len() + tokens.len() + claims.len() + claimed.len() + undecided.len(), 0, "seed {seed}");
    }
}

/// Regression: the second waiter's write was acknowledged before its watch had delivered the first holder.
#[test]
fn a_claim_that_must_not_wait_is_decided_only_when_the_watch_has_caught_up() {
    for (released, expected) in [(false, Notice::NotNow(7)), (true, Notice::Turn(7))] {
        let (mut queues, inbox) = loaded();
        queues.claim(7, key(1, 2), Claim { token: 3, permits: 1, now: true });
        queues.put(key(1, 1), 1, Bytes::new());
        if released {
            queues.delete(key(1, 1), 2);
        }
        assert_eq!(inbox.take(), []);
        queues.put(key(1, 2), 3, Bytes::new());
        assert_eq!(inbox.take(), [expected]);
    }
}

#[test]
fn a_key_that_is_claimed_twice_keeps_the_claim_that_is_not_forgotten() {
    let (mut queues, inbox) = loaded();
    (1..=2).for_each(|token| queues.put(key(1, token), token, Bytes::new()));
    (7..=8).for_each(|id| queues.claim(id, key(1, 2), Claim { token: 2, permits: 1, now: false }));
    queues.forget(7, lock(1));
    queues.delete(key(1, 1), 3);
    assert_eq!(inbox.take(), [Notice::Turn(8)]);
}

#[test]
fn an_observer_hears_of_each_holder_once_and_of_the_latest_after_it_had_no_room() {
    let (mut queues, inbox) = loaded();
    let holder = |token| Notice::Holder(vec![7], Some((token, "note".into())));
    queues.observe(7, lock(1));
    (1..=4).for_each(|token| queues.put(key(1, token), token, "note".into()));
    queues.put(key(2, 5), 5, Bytes::new());
    queues.delete(key(1, 1), 6);
    assert_eq!(inbox.take(), [Notice::Holder(vec![7], None), holder(1), holder(2)]);
    inbox.full.store(true, Ordering::Relaxed);
    (2..=3).for_each(|token| queues.delete(key(1, token), 5 + token));
    inbox.full.store(false, Ordering::Relaxed);
    queues.publish_untold();
    queues.forget(7, lock(1));
    queues.delete(key(1, 4), 9);
    assert_eq!(inbox.take(), [holder(4)]);
}

/// Regression: a notice for each of 400 observers of a 1 MiB note filled the events queue, and writes were refused.
#[test]
fn the_observers_of_a_lock_share_one_notice() {
    let (mut queues, inbox) = loaded();
    [(7, 1), (8, 2), (9, 1)].into_iter().for_each(|(id, name)| queues.observe(id, lock(name)));
    assert_eq!(inbox.take(), [7, 8, 9].map(|id| Notice::Holder(vec![id], None)));
    queues.put(key(1, 1), 1, "note".into());
    assert_eq!(inbox.take(), [Notice::Holder(vec![7, 9], Some((1, "note".into())))]);
}

/// Looking at every waiter would take over a billion steps here, and the test would never end in time.
#[test]
fn a_long_queue_is_handed_over_in_order() {
    const WAITERS: u64 = 50_000;
    let (mut queues, inbox) = loaded();
    for token in 1..=WAITERS {
        queues.put(key(1, token), token, Bytes::new());
        queues.claim(token, key(1, token), Claim { token, permits: 1, now: false });
    }
    for token in 1..=WAITERS {
        assert_eq!(inbox.take(), [Notice::Turn(token)]);
        queues.forget(token, lock(1));
        queues.delete(key(1, token), WAITERS + token);
    }
}

#[test]
fn keys_that_no_lock_could_have_written_are_ignored() {
    let (mut queues, _) = loaded();
    let damaged = [LOCKS.into(), lock_key(b"", 1), key(1, 1).slice(1..), [&key(1, 1)[..], b"x"].concat().into()];
    (1..).zip(damaged).for_each(|(token, key)| queues.put(key, token, Bytes::new()));
    assert_eq!(queues.len(), 0);
}

// Each release once walked all holders, which stalled the apply thread for seconds at a twentieth of this size.
#[test]
fn each_release_of_a_large_semaphore_admits_the_next_waiter() {
    const PERMITS: u64 = 100_000;
    let (mut queues, inbox) = loaded();
    for token in 1..=2 * PERMITS {
        queues.put(key(0, token), token, Bytes::new());
        queues.claim(token, key(0, token), Claim { token, permits: PERMITS, now: false });
    }
    assert_eq!(inbox.take(), Vec::from_iter((1..=PERMITS).map(Notice::Turn)));
    for token in 1..=PERMITS {
        queues.forget(token, lock(0));
        queues.delete(key(0, token), 2 * PERMITS + token);
        assert_eq!(inbox.take(), [Notice::Turn(PERMITS + token)]);
    }
}

#[test]
fn a_claim_is_due_exactly_when_fewer_keys_than_its_permits_are_ahead() {
    let place = |token| (token, Bytes::new());
    for seed in 0..500 {
        let mut random = quorate_fuzz::Rng::new(seed);
        let mut queue = Queue::default();
        let mut keys = BTreeSet::new();
        let mut waiting = BTreeMap::new();
        for _ in 0..200 {
            let token = random.below(12);
            if keys.insert(token) {
                queue.insert(place(token), Bytes::new());
            } else if random.below(2) == 0 {
                keys.remove(&token);
                waiting.remove(&token).into_iter().for_each(|permits| queue.withdraw(place(token), token, permits));
                queue.remove(&place(token));
            } else {
                queue.wait(place(token), token, *waiting.entry(token).or_insert(1 + random.below(6)));
            }
            let is_due = |(token, permits): &(&u64, &u64)| (keys.range(..**token).count() as u64) < **permits;
            let due: BTreeSet<u64> = waiting.iter().filter(is_due).map(|(token, _)| *token).collect();
            assert_eq!(BTreeSet::from_iter(queue.take_due()), due, "seed {seed}");
            waiting.retain(|token, _| !due.contains(token));
        }
    }
}

/// The value of a key whose writer named `permits`.
fn naming(permits: u64) -> Bytes {
    [&[4][..], &[0; 20], &permits.to_le_bytes()].concat().into()
}

/// Regression: a caller that named two permits got a plain lock that was held.
#[test]
fn a_claim_is_due_only_within_the_smallest_permits_among_it_and_those_ahead() {
    let place = |token| (token, Bytes::new());
    for seed in 0..500 {
        let mut random = quorate_fuzz::Rng::new(seed);
        let mut queue = Queue::default();
        let mut keys = BTreeMap::new();
        let mut waiting = BTreeSet::new();
        for _ in 0..200 {
            let token = random.below(12);
            match keys.get(&token).copied() {
                None => queue.insert(place(token), naming(*keys.entry(token).or_insert(1 + random.below(6)))),
                Some(permits) if random.below(2) == 0 => {
                    keys.remove(&token);
                    waiting.remove(&token);
                    queue.withdraw(place(token), token, permits);
                    queue.remove(&place(token));
                }
                Some(permits) => {
                    waiting.insert(token);
                    queue.insert(place(token), naming(permits));
                    queue.wait(place(token), token, permits);
                }
            }
            let is_due = |token: &u64| keys.range(..=*token).all(|(_, n)| (keys.range(..*token).count() as u64) < *n);
            let due: BTreeSet<u64> = waiting.iter().copied().filter(is_due).collect();
            assert_eq!(BTreeSet::from_iter(queue.take_due()), due, "seed {seed}");
            waiting.retain(|token| !due.contains(token));
        }
    }
}
