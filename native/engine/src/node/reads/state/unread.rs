//! Under a memory budget, bounds the large responses to reads that their consumers have yet to take.
//!
//! The size of a response is known only once it has been read. So one that finds no room is dropped, and its read is
//! repeated when there is. Nothing is refused, and small responses are not looked at.
//!
//! Each consumer has a limit of its own, and all of the process share another. A response counts towards the shared one
//! only for a moment, so that a consumer that has stalled holds up nobody else.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_base::error::{Code, Failure};
use quorate_base::memory;
use quorate_store::kv::op::{Read, open_envelope};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout_at};

/// Responses up to this size are only limited in number.
const SMALL_BYTES: usize = 64 << 10;
/// A consumer's limit in permits, because the budget can change.
const PERMITS: usize = 1_024;
/// How long a response counts towards the shared limit.
const SHARED_FOR: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(2);
/// A read gives up this long before its deadline, whose failure would not name the cause.
const MARGIN: Duration = Duration::from_millis(40);

/// The charges that count towards the shared limit, with their times and sizes.
static SHARED: Mutex<Vec<(Instant, usize, Weak<OwnedSemaphorePermit>)>> = Mutex::new(Vec::new());
/// Keeps those who wait for that limit in order.
static TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// Whether `response` may hold a [`Charge`].
pub fn is_large(response: &[u8]) -> bool {
    response.len() > SMALL_BYTES && memory::budget().is_some()
}

/// Whether `response` needs one. Under a derived budget, it only does near the limit of the process.
pub fn needs_charge(response: &[u8]) -> bool {
    // A response is copied once on its way.
    is_large(response) && !memory::can_borrow(response.len())
}

/// Whether the read `operation` may be repeated. A cursor would move on, and has only one page in flight anyway.
pub fn is_repeatable(operation: &[u8]) -> bool {
    matches!(Read::decode(open_envelope(operation).1), Ok(Read::Get { .. } | Read::Scan { .. }))
}

/// `bytes`, which keep `other` alive.
pub fn holding(bytes: Bytes, other: impl Send + 'static) -> Bytes {
    struct Owner<T> {
        bytes: Bytes,
        _other: T,
    }

    impl<T> AsRef<[u8]> for Owner<T> {
        fn as_ref(&self) -> &[u8] {
            &self.bytes
        }
    }

    Bytes::from_owner(Owner { bytes, _other: other })
}

/// Room for one response, until it is dropped.
pub struct Charge {
    bytes: usize,
    permit: Arc<OwnedSemaphorePermit>,
}

impl Charge {
    /// Adds it to the shared limit if it fits, or is the only one.
    fn try_share(&self) -> bool {
        let mut shared = SHARED.lock();
        shared.retain(|(at, _, permit)| permit.strong_count() > 0 && at.elapsed() < SHARED_FOR);
        let bytes = shared.iter().map(|(_, bytes, _)| bytes).sum::<usize>() + self.bytes;
        // A response is copied once on its way.
        let fits = shared.is_empty() || bytes <= memory::for_responses().max(memory::unused() / 2);
        if fits {
            shared.push((Instant::now(), self.bytes, Arc::downgrade(&self.permit)));
        }
        fits
    }
}

/// Where responses go: the host, a client's connection, or a server that relays them to one of these.
pub struct Consumer {
    room: Arc<Semaphore>,
    /// A relay is exempt from the shared limit: its caller may be holding a charge while it waits.
    relays: bool,
    /// Oldest first.
    unread: Mutex<VecDeque<Charge>>,
}

impl Consumer {
    fn new(relays: bool) -> Arc<Consumer> {
        Arc::new(Consumer { room: Arc::new(Semaphore::new(PERMITS)), relays, unread: Mutex::default() })
    }

    /// Room for a response of `bytes`, if there is some now and nobody waits for it.
    pub fn try_charge(&self, bytes: usize) -> Option<Charge> {
        let permit = Arc::new(self.room.clone().try_acquire_many_owned(permits(bytes)).ok()?);
        Some(Charge { bytes, permit }).filter(|charge| self.relays || TURN.try_lock().is_ok() && charge.try_share())
    }

    /// Waits for room for a response of `bytes`. Fails with `Unavailable` just before `deadline`.
    pub async fn charge(&self, bytes: usize, deadline: Instant) -> Result<Charge, Failure> {
        let waiting = async {
            let permit = Arc::new(self.room.clone().acquire_many_owned(permits(bytes)).await.ok()?);
            let charge = Charge { bytes, permit };
            if !self.relays {
                let _turn = TURN.lock().await;
                while !charge.try_share() {
                    sleep(POLL).await;
                }
            }
            Some(charge)
        };
        let message = "Earlier responses were not consumed in time, and this one does not fit into the memory budget \
                       beside them. Read fewer large values at once, allow more time, or raise the budget.";
        let charge = timeout_at(deadline - MARGIN, waiting).await.ok().flatten();
        charge.ok_or_else(|| Failure::new(Code::Unavailable, message))
    }

    /// Keeps `charge` until `response` is [consumed](Consumer::consumed), or dropped by a relay.
    pub fn attach(self: &Arc<Self>, charge: Charge, response: Bytes) -> Bytes {
        if self.relays {
            return holding(response, (charge, self.clone()));
        }
        self.unread.lock().push_back(charge);
        response
    }

    /// The consumer has taken `bytes` of its queue. If that `is_empty` now, so are the charges of any responses that
    /// never reached it.
    pub fn consumed(&self, mut bytes: usize, is_empty: impl FnOnce() -> bool) {
        let mut unread = self.unread.lock();
        while let Some(oldest) = unread.front_mut() {
            if oldest.bytes > bytes {
                oldest.bytes -= bytes;
                break;
            }
            bytes -= oldest.bytes;
            unread.pop_front();
        }
        if !unread.is_empty() && is_empty() {
            unread.clear();
        }
    }
}

/// A response above the limit takes all of it.
fn permits(bytes: usize) -> u32 {
    bytes.div_ceil(memory::for_responses() / PERMITS).min(PERMITS) as u32
}

/// The consumers of a node's reads, by [user](super::read_lanes::Lane::user) and whether they relay.
#[derive(Default)]
pub struct Consumers(Mutex<BTreeMap<(u64, bool), Weak<Consumer>>>);

impl Consumers {
    /// Bounds the responses of `user` for as long as the result lives. Its owner must report what is consumed.
    pub fn register(&self, user: u64) -> Arc<Consumer> {
        self.insert(user, false)
    }

    /// The consumer that `user` has registered last.
    pub fn of(&self, user: u64) -> Option<Arc<Consumer>> {
        self.0.lock().get(&(user, false))?.upgrade()
    }

    /// The consumer of what a replica reads for `user` of a partitioned store. Only the reading thread may call this.
    pub fn relay(&self, user: u64) -> Arc<Consumer> {
        let known = self.0.lock().get(&(user, true)).and_then(Weak::upgrade);
        known.unwrap_or_else(|| self.insert(user, true))
    }

    fn insert(&self, user: u64, relays: bool) -> Arc<Consumer> {
        let mut all = self.0.lock();
        let consumer = Consumer::new(relays);
        all.retain(|_, known| known.strong_count() > 0);
        all.insert((user, relays), Arc::downgrade(&consumer));
        consumer
    }
}
