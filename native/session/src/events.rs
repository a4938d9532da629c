//! The events queue of a session, and the watches that feed it.

mod resumable;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_base::codec::Reader;
use quorate_base::edn::Edn;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::{
    DATAGRAMS_BYTES_MAX, DATAGRAMS_MAX, EVENTS_BYTES_MAX, EVENTS_MAX, LEADER_EVENTS_MAX, WATCHES_MAX,
};
use quorate_base::machine::Outcome;
use quorate_base::rope::Rope;
use quorate_store::kv::{self, WatchSink};

use self::resumable::Resumable;
use crate::coordination::{Coordinator, Notice, NoticeKind, Notices};
use crate::observer::{AuditKind, LeaderEvent, Observer, Role, StateProblem};
use crate::parameters;
use crate::partitions::Routes;
use crate::records::{self, RecordQueue};
use crate::routed_watches::WatchSource;
use crate::session::Polled;

/// Flags of a watch, see [`crate::session::Op::Watch`].
const WATCH_EXACT: u8 = 1;
const WATCH_PROGRESS: u8 = 2;
const WATCH_WITHOUT_VALUES: u8 = 4;
/// The event that opens a gap, see [`crate::session::Op::Watch`].
const DROPPING: [u8; 9] = [5, 0, 0, 0, 0, 0, 0, 0, 0];
/// The target of the LOG records that hold entries of the audit log.
const AUDIT: &str = "audit";

/// The events of a node, encoded for the host.
pub struct Events {
    server: String,
    queue: RecordQueue,
    /// A watch event was rejected since the last poll, because the queue was full.
    refused: AtomicBool,
    /// Leader events that wait for room in the queue, in order.
    late: Mutex<VecDeque<Vec<u8>>>,
    /// Audit entries that found no room since the last poll, other than refusals.
    dropped: AtomicU64,
    /// Refusals that found none.
    suppressed: AtomicU64,
}

impl Events {
    pub fn new(server: String) -> Events {
        let queue = RecordQueue::with_aside(EVENTS_MAX, DATAGRAMS_MAX, DATAGRAMS_BYTES_MAX);
        let (refused, late, dropped, suppressed) = Default::default();
        Events { server, queue, refused, late, dropped, suppressed }
    }

    /// The queue takes every answer, so a host that does not poll may not submit more.
    pub fn check_room(&self) -> Result<(), Failure> {
        let (records, bytes) = self.queue.size();
        if records < EVENTS_MAX && bytes < EVENTS_BYTES_MAX {
            return Ok(());
        }
        let message = format!(
            "Too many events are waiting to be polled ({records}, {bytes} bytes). Poll them, \
         then retry."
        );
        Err(Failure::new(Code::Overloaded, message))
    }

    /// Whether at least half of the queue is free.
    pub fn is_half_free(&self) -> bool {
        let (records, bytes) = self.queue.size();
        records < EVENTS_MAX / 2 && bytes < EVENTS_BYTES_MAX / 2
    }

    /// Whether the host has polled everything.
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Whether a watch event has been rejected since the last call.
    pub fn take_refused(&self) -> bool {
        self.refused.swap(false, Ordering::AcqRel)
    }

    /// Ends the queue with its CLOSED record.
    pub fn close(&self) {
        self.report_audit_losses();
        let mut last = Vec::new();
        records::events_closed(&mut last);
        self.queue.close(last);
    }

    fn report_audit_losses(&self) {
        let counters = [&self.dropped, &self.suppressed];
        if counters.iter().any(|counter| counter.load(Ordering::Relaxed) > 0) {
            let [dropped, suppressed] = counters.map(|counter| counter.swap(0, Ordering::Relaxed));
            let mut encoded = Vec::new();
            records::log(&mut encoded, 1, AUDIT, &format!("{{:dropped {dropped} :suppressed {suppressed}}}"));
            self.queue.push(encoded);
        }
    }

    /// Keeps leader events in order. They are dropped only if a host leaves too many unpolled.
    fn offer_leader(&self, encoded: Vec<u8>) {
        let mut late = self.late.lock();
        if late.is_empty() && self.queue.offer(&encoded) {
            return;
        }
        if late.len() >= LEADER_EVENTS_MAX {
            tracing::warn!("{LEADER_EVENTS_MAX} leader events are waiting to be polled; dropping the oldest.");
            late.pop_front();
        }
        late.push_back(encoded);
    }

    pub fn poll(&self, out: &mut [u8], wait: Duration) -> Polled {
        let mut late = self.late.lock();
        while let Some(first) = late.front()
            && self.queue.offer(first)
        {
            late.pop_front();
        }
        drop(late);
        self.report_audit_losses();
        self.queue.poll(out, wait)
    }
}

impl Notices for Events {
    fn send(&self, notice: Notice) {
        self.queue.push(notice_record(&notice));
    }

    fn offer(&self, notice: Notice) -> bool {
        self.queue.offer(notice_record(&notice))
    }
}

fn notice_record(notice: &Notice) -> Vec<u8> {
    let mut encoded = Vec::new();
    records::notice(&mut encoded, |out| notice.encode(out));
    encoded
}

/// A notice without an id or fields.
fn bare_notice(kind: NoticeKind) -> Vec<u8> {
    let mut encoded = Vec::new();
    records::notice(&mut encoded, |out| out.extend([0; 8].into_iter().chain([kind as u8])));
    encoded
}

impl Observer for Events {
    fn completed(&self, outcomes: Vec<(u64, Outcome)>) {
        let mut encoded = Vec::new();
        for (ticket, outcome) in &outcomes {
            records::completion(&mut encoded, *ticket, outcome);
        }
        self.queue.push(encoded);
    }

    fn completed_large(&self, ticket: u64, outcome: Rope) {
        let mut head = Vec::new();
        records::completion(&mut head, ticket, &Ok(Bytes::new()));
        self.queue.push_with_tail(&head, outcome);
    }

    fn leader(&self, event: &LeaderEvent) {
        let mut encoded = Vec::new();
        records::leader(&mut encoded, &leader_event(&self.server, event));
        self.offer_leader(encoded);
    }

    /// Dropped if the queue is full; the status and the log have it too.
    /// Never dropped: the host would keep showing a wrong state.
    fn state_problem(&self, problem: StateProblem, message: &str) {
        let name = match problem {
            StateProblem::Diverged => "diverged",
            StateProblem::OutOfService => "out-of-service",
            StateProblem::Stuck => "stuck",
            StateProblem::LogDeleted => "log-deleted",
        };
        let mut encoded = Vec::new();
        records::problem(&mut encoded, &Edn::map().keyword("problem", name).text("message", message).end());
        self.queue.push(encoded);
    }

    /// Never dropped; each needs progress of the host.
    fn caught_up(&self) {
        let mut encoded = Vec::new();
        records::problem(&mut encoded, &Edn::map().end());
        self.queue.push(encoded);
    }

    /// Never dropped; the number of partitions bounds these records.
    fn routes(&self, routes: &Routes) {
        let mut encoded = Vec::new();
        records::routes(&mut encoded, &parameters::routing(Some(routes)).end());
        self.queue.push(encoded);
    }

    /// Leaves room for other events, and the most for administrative entries.
    fn audited(&self, kind: AuditKind, entry: &str) {
        let (limit, lost) = match kind {
            AuditKind::Refusal => (EVENTS_MAX / 16, &self.suppressed),
            AuditKind::Write => (EVENTS_MAX / 4, &self.dropped),
            AuditKind::Administrative => (EVENTS_MAX / 2, &self.dropped),
        };
        if self.queue.len() >= limit {
            lost.fetch_add(1, Ordering::Relaxed);
            return;
        }
        let mut encoded = Vec::new();
        records::log(&mut encoded, kind as u8, AUDIT, entry);
        self.queue.push(encoded);
    }

    /// If the queue is full, the client asks again later.
    fn token_wanted(&self) {
        self.queue.offer(bare_notice(NoticeKind::TokenWanted));
    }

    /// Never dropped; it takes a restore to cause one.
    fn rejoined(&self) {
        self.queue.push(bare_notice(NoticeKind::Rejoined));
    }

    fn datagram(&self, to: &str, datagram: &[u8]) -> bool {
        let mut encoded = Vec::with_capacity(datagram.len() + to.len() + 16);
        records::datagram(&mut encoded, to, datagram);
        self.queue.offer_aside(encoded)
    }

    fn asked(&self, ticket: u64, from: &str, question: Bytes) -> Result<(), Failure> {
        self.check_room()?;
        let mut encoded = Vec::with_capacity(question.len() + from.len() + 32);
        records::ask(&mut encoded, ticket, from, &question);
        if self.queue.offer(encoded) {
            return Ok(());
        }
        Err(Failure::new(Code::Unavailable, "This server's event queue is full. Try again later."))
    }
}

/// The events of one watch, under the id that the host knows.
struct Watch {
    events: Arc<Events>,
    id: u64,
    progress: bool,
    values: bool,
    /// Its last event was refused.
    dropping: AtomicBool,
}

impl Watch {
    fn record(&self, event: &[u8]) -> Vec<u8> {
        let mut encoded = Vec::with_capacity(event.len() + 16);
        records::watch(&mut encoded, self.id, event);
        encoded
    }
}

impl WatchSink for Watch {
    fn event(&self, event: Vec<u8>) -> bool {
        let taken = self.events.queue.offer(self.record(&event));
        // Barriers and other watches can overtake the compacted event, so a cache must hear of the gap at once. This
        // exceeds the queue's limit by one record for each watch.
        if self.progress && !self.dropping.swap(!taken, Ordering::AcqRel) && !taken {
            self.events.queue.push(self.record(&DROPPING));
        }
        if !taken {
            self.events.refused.store(true, Ordering::Release);
        }
        taken
    }

    fn partition_event(&self, partition: u16, mut event: Vec<u8>) -> bool {
        if self.progress {
            event.extend(partition.to_le_bytes());
        }
        self.event(event)
    }

    fn wants_progress(&self) -> bool {
        self.progress
    }

    fn wants_values(&self) -> bool {
        self.values
    }
}

/// One of a host's watches.
#[derive(Clone)]
enum Open {
    /// Its id in the node or client.
    Plain(u64),
    /// Dropping it ends it.
    Resumable(Arc<Mutex<Resumable>>),
}

/// A host's watches.
pub struct HostWatches {
    events: Arc<Events>,
    source: Arc<dyn WatchSource>,
    next: AtomicU64,
    open: Mutex<HashMap<u64, Open>>,
}

impl HostWatches {
    pub fn new(events: Arc<Events>, source: Arc<dyn WatchSource>) -> HostWatches {
        HostWatches { events, source, next: AtomicU64::new(1), open: Mutex::default() }
    }

    fn next_id(&self) -> Result<u64, Failure> {
        if self.open.lock().len() >= WATCHES_MAX {
            return Err(Failure::new(Code::Overloaded, format!("{WATCHES_MAX} watches are registered already.")));
        }
        Ok(self.next.fetch_add(1, Ordering::Relaxed))
    }

    /// Answers [`crate::session::Op::Watch`].
    pub fn add(&self, body: Bytes) -> Result<Vec<u8>, Failure> {
        let mut reader = Reader::new(body);
        let id = self.next_id()?;
        let from = reader.u64()?;
        let flags = reader.u8()?;
        let key = reader.bytes()?;
        reader.end()?;
        let exact = flags & WATCH_EXACT != 0;
        let progress = flags & WATCH_PROGRESS != 0;
        let values = flags & WATCH_WITHOUT_VALUES == 0;
        let watch = Watch { events: self.events.clone(), id, progress, values, dropping: AtomicBool::new(false) };
        let started = self.source.add(kv::Watch::new(from, exact, &key, Arc::new(watch)))?;
        self.open.lock().insert(id, Open::Plain(started));
        Ok(id.to_le_bytes().to_vec())
    }

    /// Answers [`crate::session::Op::WatchFrom`].
    pub fn add_resumable(&self, body: Bytes) -> Result<Vec<u8>, Failure> {
        let id = self.next_id()?;
        let Some(watch) = Resumable::start(self.source.clone(), self.events.clone(), id, body)? else {
            return Ok(Vec::new());
        };
        self.open.lock().insert(id, Open::Resumable(Arc::new(Mutex::new(watch))));
        Ok(id.to_le_bytes().to_vec())
    }

    /// Answers [`crate::session::Op::TakeChanges`].
    pub fn take(&self, body: Bytes) -> Result<Vec<u8>, Failure> {
        let mut reader = Reader::new(body);
        let id = reader.u64()?;
        let mode = reader.u8()?;
        let open = self.open.lock().get(&id).cloned();
        let Some(Open::Resumable(watch)) = open else { return Ok(Vec::new()) };
        let mut watch = watch.lock();
        watch.take(mode)
    }

    /// Answers [`crate::session::Op::Unwatch`].
    pub fn remove(&self, body: Bytes, coordinator: &Coordinator) -> Result<Vec<u8>, Failure> {
        let id = Reader::new(body).u64()?;
        coordinator.unprobe(id);
        let open = self.open.lock().remove(&id);
        if let Some(Open::Plain(started)) = open {
            self.source.remove(started);
        }
        Ok(Vec::new())
    }
}

/// A leader event as an EDN map.
fn leader_event(server: &str, event: &LeaderEvent) -> String {
    let kind = match (event.old_role, event.new_role) {
        (old, new) if old == new => "leader-change",
        (_, Role::Leader) => "become-leader",
        (_, Role::Follower | Role::Learner) => "become-follower",
        _ => "role-change",
    };
    Edn::map()
        .keyword("event", kind)
        .keyword("cause", event.cause)
        .text_or_nil("old-leader", event.old_leader.as_deref())
        .text_or_nil("new-leader", event.new_leader.as_deref())
        .text("server", server)
        .raw("term", event.term)
        .keyword("old-role", event.old_role.name())
        .keyword("role", event.new_role.name())
        .end()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn leader_event(term: u64) -> LeaderEvent {
        let old_leader = None;
        let new_leader = Some("a".to_string());
        LeaderEvent {
            old_leader,
            new_leader,
            old_role: Role::Follower,
            new_role: Role::Leader,
            term,
            cause: "election",
        }
    }

    #[test]
    fn a_host_that_does_not_poll_is_refused_further_submissions_until_it_does() {
        let events = Events::new("a".into());
        let answers = (0..EVENTS_MAX as u64).map(|ticket| (ticket, Ok(Bytes::new())));
        events.completed(answers.collect());
        assert_eq!(events.check_room().unwrap_err().code, Code::Overloaded);
        assert!(matches!(events.poll(&mut [0; 4096], Duration::ZERO), Polled::Bytes(1..)));
        events.check_room().unwrap();
        events.completed(vec![(1, Ok(Bytes::from(vec![0; EVENTS_BYTES_MAX])))]);
        assert_eq!(events.check_room().unwrap_err().code, Code::Overloaded);
    }

    #[test]
    fn a_watch_with_progress_hears_of_a_gap_once_and_before_later_answers() {
        let events = Arc::new(Events::new("a".into()));
        let watch = |id, progress| Watch {
            events: events.clone(),
            id,
            progress,
            values: true,
            dropping: AtomicBool::new(false),
        };
        let cache = watch(1, true);
        let plain = watch(2, false);
        let mut out = vec![0; 64 << 20];
        for _ in 0..2 {
            events.completed((0..EVENTS_MAX as u64).map(|ticket| (ticket, Ok(Bytes::new()))).collect());
            assert!((0..3).all(|_| !cache.event(vec![1]) && !plain.event(vec![1])));
            events.completed(vec![(7, Ok(Bytes::new()))]);
            assert_eq!(events.queue.len(), EVENTS_MAX + 2);

            let mut end = cache.record(&DROPPING);
            records::completion(&mut end, 7, &Ok(Bytes::new()));
            let Polled::Bytes(bytes) = events.poll(&mut out, Duration::ZERO) else { panic!("nothing came") };
            assert!(out[..bytes].ends_with(&end));
            assert!(cache.event(vec![3]));
            assert!(matches!(events.poll(&mut out, Duration::ZERO), Polled::Bytes(1..)));
        }
    }

    #[test]
    fn leader_events_without_room_come_later_in_order_and_of_too_many_the_newest() {
        let events = Events::new("a".into());
        events.completed((0..EVENTS_MAX as u64).map(|ticket| (ticket, Ok(Bytes::new()))).collect());
        (1..=LEADER_EVENTS_MAX as u64 + 3).for_each(|term| events.leader(&leader_event(term)));
        assert_eq!(events.queue.len(), EVENTS_MAX);
        let mut out = vec![0; 64 << 20];
        assert!(matches!(events.poll(&mut out, Duration::ZERO), Polled::Bytes(1..)));
        let Polled::Bytes(bytes) = events.poll(&mut out, Duration::ZERO) else { panic!("nothing came") };
        let text = String::from_utf8_lossy(&out[..bytes]).into_owned();
        let terms = text.split(":term ").skip(1).map(|rest| rest.split(' ').next().unwrap().parse().unwrap());
        assert_eq!(terms.collect::<Vec<u64>>(), (4..=LEADER_EVENTS_MAX as u64 + 3).collect::<Vec<_>>());
    }

    #[test]
    fn a_full_queue_takes_the_notices_of_claims_and_refuses_those_that_are_offered_again() {
        let events = Events::new("a".into());
        events.completed((0..EVENTS_MAX as u64).map(|ticket| (ticket, Ok(Bytes::new()))).collect());
        assert!(!events.offer(Notice::Holder(vec![1], None)));
        events.send(Notice::Lost(2));
        let mut out = vec![0; 64 << 20];
        let Polled::Bytes(bytes) = events.poll(&mut out, Duration::ZERO) else { panic!("nothing came") };
        assert!(out[..bytes].ends_with(&notice_record(&Notice::Lost(2))));
        assert!(events.offer(Notice::Holder(vec![1], None)));
    }

    #[test]
    fn audit_entries_that_no_host_polls_are_bounded_and_counted_and_administrative_ones_last_longest() {
        let events = Events::new("a".into());
        for kind in [AuditKind::Refusal, AuditKind::Write] {
            (0..EVENTS_MAX).for_each(|_| events.audited(kind, "{}"));
        }
        events.audited(AuditKind::Administrative, "{}");
        assert_eq!(events.queue.len(), EVENTS_MAX / 4 + 1);
        let mut out = vec![0; 16 << 20];
        let kept = EVENTS_MAX / 16;
        let Polled::Bytes(bytes) = events.poll(&mut out, Duration::ZERO) else { panic!("nothing came") };
        let losses = format!("{{:dropped {} :suppressed {}}}", EVENTS_MAX / 4 * 3 + kept, EVENTS_MAX - kept);
        assert!(out[..bytes].ends_with(losses.as_bytes()));
    }

    #[test]
    fn datagrams_that_no_host_polls_are_bounded_and_crowd_nothing_out() {
        let events = Events::new("a".into());
        let datagram = vec![0; 8 << 10];
        let taken = (0..3 * DATAGRAMS_MAX).filter(|_| events.datagram("b", &datagram)).count();
        assert!(taken > 0 && taken * datagram.len() <= DATAGRAMS_BYTES_MAX, "{taken}");
        let tiny = (0..3 * DATAGRAMS_MAX).filter(|_| events.datagram("b", &[])).count();
        assert!(taken + tiny <= DATAGRAMS_MAX, "{taken} {tiny}");
        events.check_room().unwrap();
        events.leader(&leader_event(1));
        events.completed(vec![(1, Ok(Bytes::new()))]);
        assert_eq!(events.queue.len(), 2);
    }
}
