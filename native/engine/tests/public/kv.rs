//! The API of 0.5.0: the key-value store.

use std::fmt::Debug;
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_engine::{Failure, Storage, kv};
use serde::Serialize;

fn constants_functions_and_aliases() {
    let _: fn(&Path) -> io::Result<Option<Storage>> = kv::storage_of;
    let _: fn(&[u8]) -> Result<(), Failure> = kv::op::check_key;
    let _: fn(&[u8]) -> Result<(), Failure> = kv::op::check_prefix;
    let _: fn(&[u8], &[u8]) -> Vec<u8> = kv::layout::pair;
    let _: fn(u64) -> Vec<u8> = kv::layout::integer;
}

fn kv_lives_type() {
    constructible!(kv::Lives {
        timed: bool,
        sessions: Vec<kv::SessionId>,
    });
    let _: fn(&kv::Lives) -> bool = kv::Lives::need_time;
    implements!(kv::Lives: Clone, Debug, Default, Eq, Send, Sync);
}

fn kv_kv_machine_type() {
    let _: fn(&Path) -> Result<(kv::KvMachine, kv::KvReader), Failure> = kv::KvMachine::open;
    let _: fn(&Path, kv::StoreOptions) -> Result<(kv::KvMachine, kv::KvReader), Failure> = kv::KvMachine::open_with;
    let _: fn(&Path) -> Result<(kv::KvMachine, kv::KvReader), Failure> = kv::KvMachine::open_verified;
    let _: fn(&kv::KvMachine) -> Option<String> = kv::KvMachine::was_reset;
    implements!(kv::KvMachine: Send, Sync);
}

fn kv_counting_type() {
    implements!(kv::Counting: Send, Sync);
}

fn kv_kv_reader_type() {
    let _: fn(&kv::KvReader, &[u8]) -> Result<kv::Counting, Failure> = kv::KvReader::begin_count;
    let _: fn(&kv::KvReader, &mut kv::Counting) -> Result<Option<Vec<u8>>, Failure> = kv::KvReader::continue_count;
    let _: fn(&kv::KvReader, u64, bool, &[u8], Arc<dyn kv::WatchSink>) -> Result<u64, Failure> = kv::KvReader::watch;
    let _: fn(&kv::KvReader, u64) -> bool = kv::KvReader::unwatch;
    let _: fn(&kv::KvReader) = kv::KvReader::settle_watches;
    let _: fn(&kv::KvReader, u64) -> bool = kv::KvReader::progress;
    let _: fn(&kv::KvReader) -> kv::Usage = kv::KvReader::usage;
    let _: fn(&kv::KvReader, Box<dyn FnOnce(Result<(), Failure>) + Send>) = kv::KvReader::compact;
    let _: fn(&kv::KvReader) -> u64 = kv::KvReader::shares;
    let _: fn(&kv::KvReader) -> u64 = kv::KvReader::revision;
    let _: fn(&kv::KvReader) -> _ = kv::KvReader::lives;
    let _: fn(&kv::KvReader) -> u64 = kv::KvReader::entries;
    let _: fn(&kv::KvReader, &[u8]) -> Result<Vec<u8>, Failure> = kv::KvReader::read;
    let _: fn(&kv::KvReader, &[u8]) -> Option<Result<Vec<u8>, Failure>> = kv::KvReader::try_read;
    implements!(kv::KvReader: Clone, Send, Sync);
}

fn kv_session_id_type() {
    constructible!(kv::SessionId { node: u64, incarnation: u64 });
    implements!(kv::SessionId: Copy, Debug, Eq, Ord, Send, Sync);
}

fn kv_usage_type() {
    constructible!(kv::Usage {
        storage: Storage,
        keys: u64,
        data_bytes: u64,
        disk_bytes: u64,
        compactions: u64,
        compaction: Option<kv::Progress>,
    });
    implements!(kv::Usage: Copy, Debug, Default, Eq, Send, Sync);
}

fn kv_progress_type() {
    constructible!(kv::Progress { done: u64, total: u64 });
    implements!(kv::Progress: Copy, Debug, Default, Eq, Send, Sync);
}

fn kv_store_options_type() {
    constructible!(kv::StoreOptions {
        storage: Option<Storage>,
        shares: u64,
    });
    implements!(kv::StoreOptions: Copy, Debug, Default, Eq, Send, Sync);
}

fn kv_watch_sink_type() {
    implemented!(kv::WatchSink {
        fn event(&self, _: Vec<u8>) -> bool;
    } provided {
        fn wants_progress(&self) -> bool;
        fn wants_values(&self) -> bool;
    });
}

fn event_type() {
    exhaustive!(kv::op::Event {
        Put { revision: u64, key: Bytes, create: u64, value: Bytes }, Delete { revision: u64, key: Bytes },
        Compacted { oldest: u64 }, Progress { revision: u64 },
    });
    let _: fn(&kv::op::Event) -> u64 = kv::op::Event::next_revision;
    let _: fn(&kv::op::Event) -> Vec<u8> = kv::op::Event::encode;
    let _: fn(u64, &[u8], u64, &[u8]) -> Vec<u8> = kv::op::Event::put_bytes;
    let _: fn(u64, &[u8]) -> Vec<u8> = kv::op::Event::delete_bytes;
    let _: fn(Bytes) -> Result<kv::op::Event, Failure> = kv::op::Event::decode;
    implements!(kv::op::Event: Clone, Debug, Eq, Send, Sync);
}

fn upkeep_type() {
    exhaustive!(kv::op::Upkeep {
        Tick { term: u64, elapsed_ms: u64 }, Renew { last_ms: u64 }, End,
    });
    let _: fn(&kv::op::Upkeep) -> Bytes = kv::op::Upkeep::encode;
    let _: fn(&Bytes) -> Option<kv::op::Upkeep> = kv::op::Upkeep::decode;
    implements!(kv::op::Upkeep: Copy, Debug, Eq, Send, Sync);
}

fn entry_type() {
    constructible!(kv::op::Entry { create: u64, modified: u64, value: Bytes });
    implements!(kv::op::Entry: Clone, Debug, Eq, Send, Sync, Serialize);
}

fn failed_guard_type() {
    constructible!(kv::op::FailedGuard {
        index: u16,
        found: Option<kv::op::Entry>,
    });
    implements!(kv::op::FailedGuard: Clone, Debug, Eq, Send, Sync, Serialize);
}

fn txn_outcome_type() {
    constructible!(kv::op::TxnOutcome {
        revision: u64,
        failed: Option<kv::op::FailedGuard>,
        results: Vec<kv::op::Written>,
    });
    let _: fn(&kv::op::TxnOutcome) -> bool = kv::op::TxnOutcome::succeeded;
    let _: fn(&kv::op::TxnOutcome) -> Vec<u8> = kv::op::TxnOutcome::encode;
    let _: fn(Bytes) -> Result<kv::op::TxnOutcome, Failure> = kv::op::TxnOutcome::decode;
    implements!(kv::op::TxnOutcome: Clone, Debug, Eq, Send, Sync, Serialize);
}

fn written_type() {
    exhaustive!(kv::op::Written {
        Existed(bool), Number(i64), Removed { count: u32, more: bool }, Found(Option<kv::op::Entry>), Appended(Bytes),
        Taken(Vec<(Bytes, Bytes)>), Claimed { jobs: Vec<(Bytes, Bytes)>, again: bool },
    });
    implements!(kv::op::Written: Clone, Debug, Eq, Send, Sync, Serialize);
}

fn count_answer_type() {
    constructible!(kv::op::CountAnswer { revision: u64, count: u64 });
    let _: fn(&kv::op::CountAnswer) -> Vec<u8> = kv::op::CountAnswer::encode;
    let _: fn(Bytes) -> Result<kv::op::CountAnswer, Failure> = kv::op::CountAnswer::decode;
    implements!(kv::op::CountAnswer: Clone, Debug, Eq, Send, Sync);
}

fn get_answer_type() {
    constructible!(kv::op::GetAnswer {
        revision: u64,
        found: Option<kv::op::Entry>,
    });
    let _: fn(&kv::op::GetAnswer) -> Vec<u8> = kv::op::GetAnswer::encode;
    let _: fn(Bytes) -> Result<kv::op::GetAnswer, Failure> = kv::op::GetAnswer::decode;
    implements!(kv::op::GetAnswer: Clone, Debug, Eq, Send, Sync);
}

fn read_type() {
    exhaustive!(kv::op::Read {
        Get { key: Bytes }, Scan { prefix: Bytes, after: Option<Bytes>, limit: u32, keys_only: bool },
        Count { prefix: Bytes }, Walk { from: Bytes, to: Bytes, descending: bool }, Next { walk: u64 },
        End { walk: u64 }, Total { prefix: Bytes }, Declared { prefix: Bytes, after: Option<Bytes>, limit: u32 },
        Expiry { key: Bytes }, Session { key: Bytes, node: u64, incarnation: u64 },
    });
    let _: fn(&kv::op::Read) -> Vec<u8> = kv::op::Read::encode;
    let _: fn(&[u8]) -> bool = kv::op::Read::is_count;
    let _: fn(&[u8]) -> Result<kv::op::Read, Failure> = kv::op::Read::decode;
    implements!(kv::op::Read: Clone, Debug, Eq, Send, Sync);
}

fn scan_answer_type() {
    constructible!(kv::op::ScanAnswer {
        revision: u64,
        more: bool,
        entries: Vec<kv::op::ScanEntry>,
    });
    let _: fn(&kv::op::ScanAnswer) -> Vec<u8> = kv::op::ScanAnswer::encode;
    let _: fn(Bytes) -> Result<kv::op::ScanAnswer, Failure> = kv::op::ScanAnswer::decode;
    implements!(kv::op::ScanAnswer: Clone, Debug, Eq, Send, Sync);
}

fn scan_entry_type() {
    constructible!(kv::op::ScanEntry { key: Bytes, entry: kv::op::Entry });
    implements!(kv::op::ScanEntry: Clone, Debug, Eq, Send, Sync);
}

fn walk_answer_type() {
    constructible!(kv::op::WalkAnswer { part: kv::op::ScanAnswer, walk: u64 });
    let _: fn(&kv::op::WalkAnswer) -> Vec<u8> = kv::op::WalkAnswer::encode;
    let _: fn(Bytes) -> Result<kv::op::WalkAnswer, Failure> = kv::op::WalkAnswer::decode;
    implements!(kv::op::WalkAnswer: Clone, Debug, Eq, Send, Sync);
}

fn due_type() {
    exhaustive!(kv::op::Due {
        Now, After(u64), At(u64),
    });
    implements!(kv::op::Due: Copy, Debug, Default, Eq, Send, Sync);
}

fn enqueue_type() {
    constructible!(kv::op::Enqueue {
        options: Bytes,
        id: Bytes,
        replace: bool,
        due: kv::op::Due,
        value: Bytes,
        key: Bytes,
        successor: bool,
    });
    implements!(kv::op::Enqueue: Clone, Debug, Default, Eq, Send, Sync);
}

fn job_ref_type() {
    constructible!(kv::op::JobRef { id: Bytes, place: Bytes });
    implements!(kv::op::JobRef: Clone, Debug, Default, Eq, Send, Sync);
}

fn log_op_type() {
    exhaustive!(kv::op::LogOp {
        Append { options: Bytes, weight: u64, value: Bytes }, Refresh { create: bool, options: Bytes }, Delete,
    });
    implements!(kv::op::LogOp: Clone, Debug, Eq, Send, Sync);
}

fn queue_op_type() {
    exhaustive!(kv::op::QueueOp {
        Enqueue(kv::op::Enqueue), Claim(u32), Settle { place: Bytes, settlement: kv::op::Settlement },
        Cancel(kv::op::JobRef), Reschedule(kv::op::JobRef, kv::op::Due), ReleaseExcept(Vec<Bytes>), Delete, Purge,
        Schedule(kv::op::Schedule), RunSchedule(Bytes), RetryDead { options: Bytes, from: Bytes, place: Bytes },
        Refresh,
    });
    implements!(kv::op::QueueOp: Clone, Debug, Eq, Send, Sync);
}

fn schedule_type() {
    constructible!(kv::op::Schedule { options: Bytes, id: Bytes, recurrence: Bytes, value: Bytes, exclusive: bool });
    implements!(kv::op::Schedule: Clone, Debug, Default, Eq, Send, Sync);
}

fn settlement_type() {
    exhaustive!(kv::op::Settlement {
        Done, Retry { delay_ms: Option<u64>, reason: Bytes }, Dead(Bytes), Release, Lease(u64), Postpone(kv::op::Due),
        Skip { delay_ms: u64, limit_ms: u64, reason: Bytes }, LeaseTo(u64, Bytes),
    });
    implements!(kv::op::Settlement: Clone, Debug, Eq, Send, Sync);
}

fn condition_type() {
    exhaustive!(kv::op::Condition {
        Exists, Absent, Value(Bytes), ModRevision(u64), CreateRevision(u64), Unchanged(u64),
        AtMost(kv::op::Measure, u64),
    });
    implements!(kv::op::Condition: Clone, Debug, Eq, Send, Sync);
}

fn guard_type() {
    constructible!(kv::op::Guard { key: Bytes, condition: kv::op::Condition });
    implements!(kv::op::Guard: Clone, Debug, Eq, Send, Sync);
}

fn measure_type() {
    exhaustive!(kv::op::Measure { Count, Bytes, AppendedCount, AppendedBytes, AppendedWeight });
    implements!(kv::op::Measure: Copy, Debug, Eq, Send, Sync);
}

fn txn_type() {
    constructible!(kv::op::Txn {
        guards: Vec<kv::op::Guard>,
        writes: Vec<kv::op::Write>,
        else_writes: Vec<kv::op::Write>,
    });
    let _: fn(&kv::op::Txn) -> _ = kv::op::Txn::footprint;
    fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) {
        let _: kv::op::Txn = kv::op::Txn::put(key, value);
    }
    fn delete(key: impl Into<Bytes>) {
        let _: kv::op::Txn = kv::op::Txn::delete(key);
    }
    fn add(key: impl Into<Bytes>, number: i64) {
        let _: kv::op::Txn = kv::op::Txn::add(key, number);
    }
    fn put_for(key: impl Into<Bytes>, value: impl Into<Bytes>, life: kv::op::Life) {
        let _: kv::op::Txn = kv::op::Txn::put_for(key, value, life);
    }
    fn append(prefix: impl Into<Bytes>, value: impl Into<Bytes>) {
        let _: kv::op::Txn = kv::op::Txn::append(prefix, value);
    }
    fn take(prefix: impl Into<Bytes>, aside: impl Into<Bytes>, max: u32) {
        let _: kv::op::Txn = kv::op::Txn::take(prefix, aside, max);
    }
    fn put_if(key: impl Into<Bytes>, condition: kv::op::Condition, value: impl Into<Bytes>) {
        let _: kv::op::Txn = kv::op::Txn::put_if(key, condition, value);
    }
    let _: fn(&kv::op::Txn) -> Result<Vec<u8>, Failure> = kv::op::Txn::encode;
    let _: fn(Bytes) -> Result<kv::op::Txn, Failure> = kv::op::Txn::decode;
    let _: fn(&kv::op::Txn) -> u16 = kv::op::Txn::level;
    implements!(kv::op::Txn: Clone, Debug, Default, Eq, Send, Sync, Serialize);
}

fn append_type() {
    constructible!(kv::op::Append {
        prefix: Bytes,
        end: Bytes,
        value: Bytes,
        weight: u64,
        aside: Option<(Bytes, u64)>,
    });
    implements!(kv::op::Append: Clone, Debug, Default, Eq, Send, Sync);
}

fn life_type() {
    exhaustive!(kv::op::Life {
        Session, Ttl(u64), Until(u64),
    });
    implements!(kv::op::Life: Copy, Debug, Eq, Send, Sync);
}

fn write_type() {
    exhaustive!(kv::op::Write {
        Put { key: Bytes, value: Bytes }, Delete { key: Bytes }, Add { key: Bytes, number: i64 },
        DeleteRange { from: Bytes, to: Bytes, limit: u32 }, Declare { prefix: Bytes }, Get { key: Bytes },
        PutFor { key: Bytes, value: Bytes, life: kv::op::Life },
        PutAside { key: Bytes, value: Bytes, ms: u64, home: Bytes }, Append(kv::op::Append),
        Take { prefix: Bytes, aside: Bytes, max: u32 }, Undeclare { prefix: Bytes },
        PutKeeping { key: Bytes, value: Bytes, life: Option<kv::op::Life> },
        AddFor { key: Bytes, number: i64, keep: bool, life: Option<kv::op::Life> },
        Queue { name: Bytes, op: kv::op::QueueOp }, Log { name: Bytes, op: kv::op::LogOp },
    });
    let _: fn(&kv::op::Write) -> bool = kv::op::Write::needs_session;
    implements!(kv::op::Write: Clone, Debug, Eq, Send, Sync);
}

fn layout_state_type() {
    exhaustive!(kv::layout::State { Ready, Later, Held, Blocked });
    let _ = kv::layout::State::ALL;
    implements!(kv::layout::State: Copy, Debug, Eq, Send, Sync);
}

fn layout_queue_type() {
    let _: fn(&'static [u8]) -> kv::layout::Queue<'static> = kv::layout::Queue;
    let _: fn(kv::layout::Queue<'static>) -> Vec<u8> = kv::layout::Queue::prefix;
    let _: fn(kv::layout::Queue<'static>, kv::layout::State) -> Vec<u8> = kv::layout::Queue::jobs;
    let _: fn(kv::layout::Queue<'static>, kv::layout::State, &[u8]) -> Vec<u8> = kv::layout::Queue::job;
    let _: fn(kv::layout::Queue<'static>) -> Vec<u8> = kv::layout::Queue::options;
    let _: fn(kv::layout::Queue<'static>) -> Vec<u8> = kv::layout::Queue::dead_name;
    let _: fn(kv::layout::Queue<'static>, &[u8]) -> Vec<u8> = kv::layout::Queue::schedule;
    let _: fn(kv::layout::Queue<'static>) -> Vec<u8> = kv::layout::Queue::schedules;
    let _: fn(kv::layout::Queue<'static>, &[u8]) -> Vec<u8> = kv::layout::Queue::details;
    let _: fn(kv::layout::Queue<'static>, &[u8]) -> Vec<u8> = kv::layout::Queue::ordered;
    let _: fn(kv::layout::Queue<'static>) -> Vec<u8> = kv::layout::Queue::successors;
    let _: fn(kv::layout::Queue<'static>) -> Vec<u8> = kv::layout::Queue::ids;
    let _: fn(kv::layout::Queue<'static>) -> Vec<u8> = kv::layout::Queue::workers;
    implements!(kv::layout::Queue<'_>: Copy, Debug, Send, Sync);
}

fn layout_log_type() {
    let _: fn(&'static [u8]) -> kv::layout::Log<'static> = kv::layout::Log;
    let _: fn(kv::layout::Log<'static>) -> Vec<u8> = kv::layout::Log::prefix;
    let _: fn(kv::layout::Log<'static>) -> Vec<u8> = kv::layout::Log::options;
    let _: fn(kv::layout::Log<'static>, &[u8]) -> Vec<u8> = kv::layout::Log::reader;
    let _: fn(kv::layout::Log<'static>) -> Vec<u8> = kv::layout::Log::readers;
    implements!(kv::layout::Log<'_>: Copy, Debug, Send, Sync);
}

fn layout_place_type() {
    constructible!(kv::layout::Place {
        revision: u64,
        position: u64,
        id: &'static [u8],
    });
    let _: fn(kv::layout::Place<'static>) -> Vec<u8> = kv::layout::Place::encode;
    let _: fn(&'static [u8]) -> Option<kv::layout::Place<'static>> = kv::layout::Place::parse;
    let _: fn(kv::layout::Place<'static>) -> Vec<u8> = kv::layout::Place::identity;
    let _: fn(kv::layout::Place<'static>) -> kv::layout::Place<'static> = kv::layout::Place::unmoved;
    implements!(kv::layout::Place<'_>: Copy, Debug, Eq, Send, Sync);
}
