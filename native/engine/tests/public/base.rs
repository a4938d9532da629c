//! The API of 0.5.0: commands, errors, limits, state machines and surroundings.

use std::fmt::Debug;
use std::fmt::Display;
use std::hash::Hash;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use quorate_engine::{
    Code, Command, CommandId, Failure, Meter, Phase, Storage, command, disk, error, limits, machine, memory, node,
    surroundings,
};
use serde::Serialize;

fn constants_functions_and_aliases() {
    let _: fn(Arc<dyn surroundings::Chance>) -> surroundings::Entered = surroundings::enter;
    let _: fn(&mut [u8]) -> Result<(), Failure> = surroundings::fill_random;
    let _: fn() -> bool = surroundings::is_inline;
    let _: fn() -> Result<u64, Failure> = surroundings::random_u64;
    let _: fn() -> u64 = surroundings::wall_ms;
    use quorate_engine::command::CommandId as _;
    let _: u64 = command::CLIENT_INCARNATIONS;
    let _: u64 = command::UNNUMBERED;
    let _: u16 = command::UNNUMBERED_VERSION;
    use quorate_engine::command::Command as _;
    use quorate_engine::error::Code as _;
    use quorate_engine::error::Failure as _;
    let _: usize = limits::ENTRY_BYTES_MAX;
    let _: usize = limits::FRAME_BYTES_MAX;
    let _: usize = limits::IN_FLIGHT_MAX;
    let _: usize = limits::IN_FLIGHT_BYTES_MAX;
    let _: usize = limits::BUNDLE_BYTES_MAX;
    let _: Duration = limits::TIMEOUT_MAX;
    let _: usize = limits::BATCH_COMMANDS_MAX;
    let _: usize = limits::REUSED_ITEMS_MAX;
    let _: usize = limits::BATCH_BYTES_MAX;
    let _: usize = limits::PROPOSALS_IN_FLIGHT_MAX;
    let _: usize = limits::APPLY_WINDOW_COMMANDS;
    let _: usize = limits::APPLY_WINDOW_BYTES;
    let _: usize = limits::EVENTS_MAX;
    let _: usize = limits::EVENTS_BYTES_MAX;
    let _: usize = limits::POLL_BUFFER_BYTES_MIN;
    let _: usize = limits::JOURNAL_EVENTS_MAX;
    let _: usize = limits::LOG_LINES_MAX;
    let _: usize = limits::CONNECTIONS_MAX;
    let _: usize = limits::RELAYED_CONNECTIONS_MAX;
    let _: usize = limits::RELAY_BUFFER_BYTES;
    let _: usize = limits::TRIAL_BYTES_MAX;
    let _: usize = limits::HANDSHAKE_FRAME_BYTES_MAX;
    let _: usize = limits::INTRODUCTION_FRAME_BYTES_MAX;
    let _: usize = limits::SEND_QUEUE_BYTES;
    let _: usize = limits::CALLS_SERVED_MAX;
    let _: usize = limits::RENEWAL_CALLS_MAX;
    let _: usize = limits::CALLS_IN_FLIGHT_MAX;
    let _: usize = limits::CALLS_QUEUED_MAX;
    let _: usize = limits::PEERS_MAX;
    let _: usize = limits::APPENDS_IN_FLIGHT_MAX;
    let _: usize = limits::APPEND_BYTES_MAX;
    let _: usize = limits::LOG_CACHE_BYTES;
    let _: usize = limits::LOG_QUEUE_OPERATIONS;
    let _: usize = limits::LOG_BATCH_BYTES;
    let _: usize = limits::LOG_READS_MAX;
    let _: usize = limits::LOG_READ_BYTES;
    let _: usize = limits::SNAPSHOT_CHUNK_BYTES;
    let _: usize = limits::WATCH_HISTORY_CHANGES;
    let _: usize = limits::WATCH_HISTORY_BYTES;
    let _: usize = limits::WATCHES_MAX;
    let _: usize = limits::NAME_BYTES_MAX;
    let _: u64 = limits::LOG_KEEP_BYTES_MAX;
    let _: usize = limits::FORMER_MEMBERS_MAX;
    let _: usize = limits::GROUPS_MAX;
    let _: usize = limits::PARTITIONS_MAX;
    let _: u64 = limits::SHARES_MAX;
    let _: usize = limits::KEPT_OUTCOME_BYTES_MAX;
    let _: usize = limits::BACKUP_PIECE_BYTES_MAX;
    let _: usize = limits::LOANS_MAX;
    let _: usize = limits::TOURS_MAX;
    let _: usize = limits::GROUP_NAME_BYTES_MAX;
    let _: usize = limits::MEMBERS_MAX;
    let _: usize = limits::READS_MAX;
    let _: usize = limits::KEY_BYTES_MAX;
    let _: usize = limits::SCAN_ENTRIES_MAX;
    let _: usize = limits::SCAN_BYTES_MAX;
    let _: usize = limits::COUNTS_MAX;
    let _: usize = limits::DELETE_RANGE_MAX;
    let _: usize = limits::LIVES_ENDED_MAX;
    let _: usize = limits::LIVES_MOVED_BYTES;
    let _: usize = limits::QUEUE_WORK_BYTES_MAX;
    let _: usize = limits::LETTER_BYTES_MAX;
    let _: usize = limits::STORED_BYTES_MAX;
    let _: u64 = limits::SESSION_MS;
    let _: usize = limits::DECLARED_MAX;
    let _: u16 = limits::CRON_TRANSITIONS_MAX;
    let _: usize = limits::FRONTS_MAX;
    let _: usize = limits::FRONT_KEYS_MAX;
    let _: usize = limits::WALKS_MAX;
    let _: usize = limits::UNDO_BYTES_MAX;
    let _: usize = limits::UNDO_TOTAL_BYTES_MAX;
    let _: u64 = limits::SLED_CACHE_BYTES;
    let _: usize = limits::SUMMARY_CACHE_BYTES;
    let _: usize = limits::KEPT_DATABASES_MAX;
    let _: u64 = limits::SEALED_BYTES_MAX;
    let _: usize = limits::UNWRITTEN_KEYS_MAX;
    let _: usize = limits::UNWRITTEN_BYTES_MAX;
    let _: usize = limits::UNWRITTEN_SMALL_BYTES_MAX;
    let _: u64 = limits::FJALL_CACHE_BYTES;
    let _: u64 = limits::FJALL_MEMTABLE_BYTES;
    let _: usize = limits::FJALL_OPEN_FILES_MAX;
    let _: usize = limits::COMPACTION_REQUESTS_MAX;
    let _: usize = limits::SET_ASIDE_MAX;
    let _: usize = limits::ASKS_MAX;
    let _: usize = limits::ASK_QUESTION_BYTES_MAX;
    let _: usize = limits::ASK_ANSWER_BYTES_MAX;
    let _: usize = limits::LEADER_EVENTS_MAX;
    let _: usize = limits::PROBLEMS_KEPT_MAX;
    let _: usize = limits::CARRIED_DATAGRAM_BYTES_MAX;
    let _: usize = limits::CARRIED_WINDOW_BYTES;
    let _: usize = limits::CARRIED_SEGMENTS_MAX;
    let _: usize = limits::CARRIED_CONNECTIONS_MAX;
    let _: usize = limits::CARRIED_BACKLOG;
    let _: usize = limits::DATAGRAMS_MAX;
    let _: usize = limits::DATAGRAMS_BYTES_MAX;
    let _: usize = limits::TLS_FILE_BYTES_MAX;
    let _: usize = limits::REGISTRATIONS_MAX;
    let _: usize = limits::CLIENT_RESULT_BYTES_MAX;
    let _: u64 = limits::CLIENT_SESSION_MS_MAX;
    let _: usize = limits::CLIENT_HANDSHAKES_MAX;
    let _: usize = limits::CLIENT_REQUEST_BYTES_MAX;
    let _: usize = limits::CLIENT_BATCHES_IN_FLIGHT_MAX;
    let _: usize = limits::CLIENT_READS_MAX;
    let _: usize = limits::RENEWAL_KEYS_MAX;
    let _: usize = limits::RENEWAL_KEY_BYTES_MAX;
    let _: usize = limits::GATEWAY_READ_BYTES_MAX;
    let _: usize = limits::GATEWAY_WRITE_BYTES_MAX;
    let _: usize = limits::CLIENT_CURSORS_MAX;
    let _: usize = limits::GATEWAY_CURSORS_MAX;
    let _: usize = limits::CLIENT_IN_FLIGHT_BYTES_MAX;
    let _: usize = limits::CLIENT_WATCH_BYTES_MAX;
    let _: usize = limits::GATEWAY_WATCH_BYTES_MAX;
    let _: usize = limits::CLIENT_RESPONSE_BYTES_MAX;
    let _: usize = limits::GATEWAY_RESPONSE_BYTES_MAX;
    let _: usize = limits::INTENTS_MAX;
    let _: usize = limits::INTENT_BYTES_MAX;
    let _: usize = limits::COMMIT_RECORDS_MAX;
    let _: usize = limits::ABORT_RECORDS_MAX;
    let _: usize = limits::RECEIPTS_MAX;
    let _: usize = limits::LOCK_WAITERS_MAX;
    let _: usize = limits::FENCES_MAX;
    let _: u64 = limits::SPLIT_DELETIONS_MAX;
    let _: u64 = limits::TOKEN_LEASE_MS;
    let _ = |it: machine::Alarm| -> Box<dyn Fn() + Send + Sync> { it };
    let _ = |it: machine::Digested| -> Box<dyn FnOnce(u64, Duration) + Send> { it };
    let _ = |it: machine::Note| -> (Vec<u8>, Option<Vec<u8>>) { it };
    let _ = |it: machine::Notes| -> Vec<(Vec<u8>, Vec<u8>)> { it };
    let _ = |it: machine::Outcome| -> Result<Bytes, Failure> { it };
    let _: u64 = memory::BUDGET_BYTES_MIN;
    let _: fn(u64) -> Result<(), Failure> = memory::set_budget;
    let _: fn(u64) = memory::set_limit;
    let _: fn(usize) = memory::record_resident;
    let _: fn() -> Option<usize> = memory::budget;
    let _: fn(isize) = memory::record;
    let _: fn() -> usize = memory::allocated;
    let _: usize = disk::BLOCK_BYTES;
    use quorate_engine::disk::DiskSpace as _;
    let _: fn(&dyn disk::DiskFile, u64, &mut [u8]) -> io::Result<()> = disk::read_exact_at;
    let _: fn(&dyn disk::DiskFile, u64, &[u8]) -> io::Result<()> = disk::write_all_at;
}

fn command_type() {
    constructible!(Command { id: CommandId, low_water: u64, body: Bytes });
    implements!(Command: Clone, Debug, Eq, Send, Sync);
}

fn command_id_type() {
    constructible!(CommandId { node: u64, incarnation: u64, sequence: u64 });
    let _: fn(&CommandId) -> bool = CommandId::is_client;
    implements!(CommandId: Copy, Debug, Eq, Ord, Hash, Display, Send, Sync, Serialize);
}

fn code_type() {
    exhaustive!(Code {
        Closed,
        Invalid,
        Overloaded,
        TooLarge,
        Timeout,
        NotLeader,
        Unavailable,
        StateMachine,
        Io,
        Corrupt,
        Refused,
        Locked,
        AddressInUse,
        Membership,
        Compacted,
        Internal,
        NoNumber,
        CrossPartition,
        Denied,
        Moved,
        Busy,
        NoSpace,
    });
    let _ = Code::ALL;
    let _: fn(u8) -> Option<Code> = Code::of;
    implements!(Code: Copy, Debug, Eq, Hash, Send, Sync);
}

fn failure_type() {
    constructible!(Failure { code: Code, message: String });
    fn new(code: Code, message: impl Into<String>) {
        let _: Failure = Failure::new(code, message);
    }
    let _: fn() -> Failure = Failure::closed;
    fn invalid(message: impl Into<String>) {
        let _: Failure = Failure::invalid(message);
    }
    let _: fn() -> Failure = Failure::not_leader;
    fn io(doing: impl Display, error: &io::Error) {
        let _: Failure = Failure::io(doing, error);
    }
    fn internal(message: impl Into<String>) {
        let _: Failure = Failure::internal(message);
    }
    implements!(Failure: Clone, Debug, Eq, Display, std::error::Error, Send, Sync, Serialize);
}

fn meter_type() {
    let _: fn(&Meter) -> Option<Phase> = Meter::read;
    implements!(Meter: Clone, Debug, Default, Send, Sync);
}

fn phase_type() {
    constructible!(Phase {
        name: &'static str,
        done: u64,
        total: u64,
        part: usize,
        parts: usize,
    });
    implements!(Phase: Copy, Debug, Eq, Send, Sync);
}

fn storage_type() {
    exhaustive!(Storage { Sled, Fjall });
    let _ = Storage::ALL;
    implements!(Storage: Copy, Debug, Default, Eq, Display, Send, Sync);
}

fn surroundings_chance_type() {
    implemented!(surroundings::Chance {
        fn fill(&self, _: &mut [u8]);
        fn wall_ms(&self) -> u64;
    } provided {
        fn suspended(&self) -> Duration;
    });
}

fn surroundings_entered_type() {
    let _: Option<surroundings::Entered> = None;
}

fn surroundings_moment_type() {
    exhaustive!(surroundings::Moment {
        Real(Duration), Simulated(tokio::time::Instant, Duration),
    });
    let _: fn() -> surroundings::Moment = surroundings::Moment::now;
    let _: fn(surroundings::Moment) -> Duration = surroundings::Moment::elapsed;
    implements!(surroundings::Moment: Copy, Debug, Send, Sync);
}

fn surroundings_delays_type() {
    implemented!(surroundings::Delays {
        fn pass(&self, _: surroundings::Stage) -> BoxFuture<'static, ()>;
    });
}

fn surroundings_pace_type() {
    let _: fn(Arc<dyn surroundings::Delays>) -> surroundings::Pace = surroundings::Pace::of;
    async fn pass(this: &surroundings::Pace, stage: surroundings::Stage) {
        let _: () = surroundings::Pace::pass(this, stage).await;
    }
    implements!(surroundings::Pace: Clone, Default, Send, Sync);
}

fn surroundings_stage_type() {
    exhaustive!(surroundings::Stage { LogWrite, LogSynced, LogRead, Apply, Snapshot, Read });
    implements!(surroundings::Stage: Copy, Debug, Eq, Ord, Send, Sync);
}

fn surroundings_surroundings_type() {
    constructible!(surroundings::Surroundings {
        wire: _,
        disk: Arc<dyn disk::Disk>,
        delays: Arc<dyn surroundings::Delays>,
        host_bounds: _,
    });
    implements!(surroundings::Surroundings: Clone, Send, Sync);
}

fn command_batch_type() {
    let _: fn(Bytes) -> command::Batch = command::Batch;
    let _: fn(u64, u16) -> command::Batch = command::Batch::raise;
    let _: fn(u64, u64, &[Command]) -> command::Batch = command::Batch::encode;
    let _: fn(&command::Batch) -> Result<command::Decoded, Failure> = command::Batch::decode;
    implements!(command::Batch: Clone, Debug, Eq, Display, Send, Sync, Serialize);
}

fn command_decoded_type() {
    constructible!(command::Decoded {
        time_ms: u64,
        stamp_ms: Option<u64>,
        level: u16,
        seed: u64,
        commands: Vec<Command>,
    });
    implements!(command::Decoded: Clone, Debug, Eq, Send, Sync);
}

fn command_batch_builder_type() {
    let _: fn(&mut command::BatchBuilder, usize, usize) = command::BatchBuilder::reserve;
    let _: fn(&mut command::BatchBuilder, &CommandId, u64, &[u8]) = command::BatchBuilder::push;
    let _: fn(&command::BatchBuilder) -> usize = command::BatchBuilder::len;
    let _: fn(&command::BatchBuilder) -> bool = command::BatchBuilder::is_empty;
    let _: fn(&command::BatchBuilder) -> usize = command::BatchBuilder::body_bytes;
    let _: fn(command::BatchBuilder, u64, u64) -> command::Batch = command::BatchBuilder::finish;
    let _: fn(command::BatchBuilder, u64, u64, u64) -> command::Batch = command::BatchBuilder::finish_stamped;
    implements!(command::BatchBuilder: Debug, Default, Send, Sync);
}

fn machine_committed_type() {
    constructible!(machine::Committed {
        id: CommandId,
        local: bool,
        index: u64,
        term: u64,
        time_ms: u64,
        stamp_ms: Option<u64>,
        seed: u64,
        body: Bytes,
    });
    implements!(machine::Committed: Clone, Debug, Send, Sync);
}

fn machine_applied_type() {
    exhaustive!(machine::Applied {
        Now(Vec<machine::Outcome>), Later, Full,
    });
    implements!(machine::Applied: Debug, Send, Sync);
}

fn machine_frozen_type() {
    implemented!(machine::Frozen {
        fn write_to(self: Box<Self>, _: &mut dyn io::Write) -> Result<(), Failure>;
    } provided {
        fn ready(&mut self) -> BoxFuture<'_, Result<(), Failure>>;
    });
}

fn machine_state_machine_type() {
    implemented!(machine::StateMachine {
        fn load_notes(&mut self) -> Result<machine::Notes, Failure>;
        fn apply(&mut self, _: &[machine::Committed], _: &[machine::Note]) -> Result<machine::Applied, Failure>;
        fn freeze(&mut self) -> Result<Box<dyn machine::Frozen>, Failure>;
        fn install(&mut self, _: u64, _: &mut dyn io::Read, _: &[(Vec<u8>, Vec<u8>)]) -> Result<(), Failure>;
        fn checkpoint(&mut self) -> Result<(), Failure>;
    } provided {
        fn digest(&mut self, _: machine::Digested);
        fn settled(&mut self) -> BoxFuture<'_, Result<(), Failure>>;
        fn data_bytes(&self) -> Option<u64>;
        fn on_failure(&mut self, _: machine::Alarm);
        fn reviver(&self) -> Option<Box<dyn machine::Reviver>>;
    });
}

fn machine_reviver_type() {
    implemented!(machine::Reviver {
        fn revive(&mut self) -> Result<Box<dyn machine::StateMachine>, Failure>;
    });
}

fn disk_open_type() {
    exhaustive!(disk::Open { Read, ReadWrite, Create, CreateNew, Direct });
    implements!(disk::Open: Copy, Debug, Eq, Send, Sync);
}

fn disk_disk_file_type() {
    implemented!(disk::DiskFile {
        fn read_at(&self, _: u64, _: &mut [u8]) -> io::Result<usize>;
        fn write_at(&self, _: u64, _: &[u8]) -> io::Result<usize>;
        fn set_len(&self, _: u64) -> io::Result<()>;
        fn len(&self) -> io::Result<u64>;
        fn sync(&self) -> io::Result<()>;
    } provided {
        fn allocate(&self, _: u64, _: u64) -> io::Result<()>;
        fn is_empty(&self) -> io::Result<bool>;
    });
}

fn disk_disk_type() {
    implemented!(disk::Disk {
        fn open(&self, _: &Path, _: disk::Open) -> io::Result<Box<dyn disk::DiskFile>>;
        fn rename(&self, _: &Path, _: &Path) -> io::Result<()>;
        fn remove(&self, _: &Path) -> io::Result<()>;
        fn create_dir(&self, _: &Path) -> io::Result<()>;
        fn sync_dir(&self, _: &Path) -> io::Result<()>;
    } provided {
        fn space(&self, _: &Path) -> io::Result<Option<node::DiskSpace>>;
    });
}

fn disk_os_disk_type() {
    let _ = disk::OsDisk;
    implements!(disk::OsDisk: Copy, Debug, Default, Send, Sync);
}
