//! Every queue and every size has a limit, defined here.

/// Largest body of one command, in bytes.
pub const ENTRY_BYTES_MAX: usize = 8 << 20;
/// Largest frame on the wire, in bytes.
pub const FRAME_BYTES_MAX: usize = 64 << 20;
/// Submissions of one node that wait for their outcome.
pub const IN_FLIGHT_MAX: usize = 65_536;
/// The same in bytes.
pub const IN_FLIGHT_BYTES_MAX: usize = 256 << 20;
/// Bytes of the commands that a host submits in one call. They stay in memory until the last one has its outcome.
pub const BUNDLE_BYTES_MAX: usize = 16 << 10;
/// Longest timeout that a host's submission may have.
pub const TIMEOUT_MAX: std::time::Duration = std::time::Duration::from_secs(24 * 3600);
/// Maximum number of commands in one Raft entry.
pub const BATCH_COMMANDS_MAX: usize = 4_096;
/// Lists with room for up to so many commands or keys are kept from one batch to the next. glibc sorts each freed block of a kilobyte
/// or more into a list (`_int_malloc`), which is a large part of what a small batch costs.
pub const REUSED_ITEMS_MAX: usize = 256;
/// Maximum size of the commands in one Raft entry, in bytes; a single larger command gets its own entry.
pub const BATCH_BYTES_MAX: usize = 1 << 20;
/// The memory that the effects of one Raft entry of a store may take beyond its own size, by the leader's estimate; a
/// single command may exceed it.
pub const ENTRY_FOOTPRINT_BYTES_MAX: usize = 4 << 20;
/// Raft entries proposed and not yet committed. A small number costs no speed, since the log writes everything that
/// is queued at once.
pub const PROPOSALS_IN_FLIGHT_MAX: usize = 4;
/// Commands handed to a hosted state machine and not yet acknowledged by it.
pub const APPLY_WINDOW_COMMANDS: usize = 8_192;
/// Bytes of commands handed to a hosted state machine and not yet acknowledged by it.
pub const APPLY_WINDOW_BYTES: usize = 32 << 20;
/// Events that wait for a poll. At the limit, droppable events are dropped, and another event reports that.
pub const EVENTS_MAX: usize = 131_072;
/// Bytes of events that wait for a poll. At the limit, no submission is accepted that would need another answer.
pub const EVENTS_BYTES_MAX: usize = 256 << 20;
/// Smallest buffer that a host may poll into, in bytes; it fits one log line and any record without a body.
pub const POLL_BUFFER_BYTES_MIN: usize = 16 << 10;
/// Events that a node can explain.
pub const JOURNAL_EVENTS_MAX: usize = 256;
/// Log lines that wait for a poll; older ones are dropped and counted.
pub const LOG_LINES_MAX: usize = 1_024;
/// Inbound connections of one node.
pub const CONNECTIONS_MAX: usize = 1_024;
/// Of those, the ones that it relays to other members. A broken link takes up to five for each group.
pub const RELAYED_CONNECTIONS_MAX: usize = 384;
/// What a relay buffers for each direction of a connection.
pub const RELAY_BUFFER_BYTES: usize = 32 << 10;
/// The load with which a possible successor of a slow leader tests a link. A leader that sends more per election
/// timeout counts as overloaded, not as badly connected.
pub const TRIAL_BYTES_MAX: usize = 4 << 20;
/// Largest frame before the handshake is done, in bytes.
pub const HANDSHAKE_FRAME_BYTES_MAX: usize = 4 << 10;
/// Largest frame of a connection that is open to introductions only, in bytes.
pub const INTRODUCTION_FRAME_BYTES_MAX: usize = 1 << 20;
/// Bytes that one connection queues for sending before it accepts no more; one frame may exceed it.
pub const SEND_QUEUE_BYTES: usize = 1 << 20;
/// Calls that one connection serves concurrently; further ones wait in the socket.
pub const CALLS_SERVED_MAX: usize = 256;
/// Clients' renewals that a gateway has passed on to one partition. They leave room in [`CALLS_SERVED_MAX`].
pub const RENEWAL_CALLS_MAX: usize = CALLS_SERVED_MAX / 4;
/// Calls to one address that wait for their answer; further ones wait for a free slot, within their timeout.
pub const CALLS_IN_FLIGHT_MAX: usize = 1_024;
/// Calls handed to a connection's task and not yet taken by it.
pub const CALLS_QUEUED_MAX: usize = 64;
/// Addresses for which a node keeps a connection and statistics.
pub const PEERS_MAX: usize = 1_024;
/// Append requests sent on one stream and not yet answered.
pub const APPENDS_IN_FLIGHT_MAX: usize = 256;
/// Bytes of entries in one append request on the wire; a single larger entry is sent alone.
pub const APPEND_BYTES_MAX: usize = 16 << 20;
/// Bytes of recent log entries kept in memory for replication. Small entries take only a quarter of that.
pub const LOG_CACHE_BYTES: usize = 32 << 20;
/// Operations that wait for the log's writer. Their size is limited by what openraft has in flight.
pub const LOG_QUEUE_OPERATIONS: usize = 4_096;
/// Bytes of operations in one batch of the log; a single larger operation gets its own batch.
pub const LOG_BATCH_BYTES: usize = 16 << 20;
/// Reads of old log entries that wait for the log's reading thread.
pub const LOG_READS_MAX: usize = 64;
/// Bytes of log entries that one read returns; a single larger entry is returned alone. Far below
/// [`FRAME_BYTES_MAX`].
pub const LOG_READ_BYTES: usize = 4 << 20;
/// Bytes of one chunk of a snapshot on the wire and in the file.
pub const SNAPSHOT_CHUNK_BYTES: usize = 256 << 10;
/// Changes of the key-value store kept for watches that start at a revision.
pub const WATCH_HISTORY_CHANGES: usize = 65_536;
/// The same in bytes.
pub const WATCH_HISTORY_BYTES: usize = 64 << 20;
/// Watches registered on one node.
pub const WATCHES_MAX: usize = 16_384;
/// Longest node name, in bytes.
pub const NAME_BYTES_MAX: usize = 255;
/// Limit for the log kept before a snapshot for followers that lag, in bytes logged since the start of the node. It
/// applies whatever the number of entries and the size of the snapshot; a follower that lags more gets the snapshot.
pub const LOG_KEEP_BYTES_MAX: u64 = 1 << 30;
/// Former members for which repeated commands are still recognised, in case they rejoin.
pub const FORMER_MEMBERS_MAX: usize = 64;
/// Groups on one node, its replicas of partitions included. Each has some threads and its own share of memory.
pub const GROUPS_MAX: usize = 128;
/// Partitions of one store.
pub const PARTITIONS_MAX: usize = 64;
/// Replicas of partitions divide the caches, the watch history and the log of one store among them, but into so many shares at most.
pub const SHARES_MAX: u64 = 8;
/// Bytes of results that a replica of a partition keeps for one node; further commands take effect without one. Below
/// [`FRAME_BYTES_MAX`].
pub const KEPT_OUTCOME_BYTES_MAX: usize = 32 << 20;
/// Bytes of a state that go into a backup at once, and of what a snapshot has beside its state. Part of the backup's format.
pub const BACKUP_PIECE_BYTES_MAX: usize = 1 << 20;
/// Snapshots of one server that backups read at the same time.
pub const LOANS_MAX: usize = 8;
/// Unfinished walks of one node over partitions; then the oldest ends.
pub const TOURS_MAX: usize = 1_024;
/// Longest name of a group, in bytes.
pub const GROUP_NAME_BYTES_MAX: usize = 64;
/// Members of one cluster, learners included.
pub const MEMBERS_MAX: usize = 64;
/// Reads that wait for their barrier or for the reading thread.
pub const READS_MAX: usize = 65_536;
/// Longest key of the key-value store, in bytes.
pub const KEY_BYTES_MAX: usize = 64 << 10;
/// Entries in the answer to one scan of the key-value store; a cursor gives the rest.
pub const SCAN_ENTRIES_MAX: usize = 4_096;
/// Bytes of keys and values after which one scan stops; a single larger entry is returned alone.
pub const SCAN_BYTES_MAX: usize = 1 << 20;
/// Counts by prefix that may run concurrently on one node.
pub const COUNTS_MAX: usize = 4;
/// Keys that the delete ranges of one command of the key-value store remove. Members must agree on it: another number needs a
/// new cluster version.
pub const DELETE_RANGE_MAX: usize = 4_096;
/// Entries of the key-value store that end by themselves with one tick; the rest follows with the next. Members must agree on it.
pub const LIVES_ENDED_MAX: usize = 4_096;
/// Bytes of values that go to another key with one tick, when their time is up; the last one may have more. Members must agree on it.
pub const LIVES_MOVED_BYTES: usize = 16 << 20;
/// Bytes of jobs and log entries that one command loads to move or remove them. Members must agree on it.
pub const QUEUE_WORK_BYTES_MAX: usize = 64 << 20;
/// Bytes of a dead letter: the largest job, its key, and a reason. Members must agree on it.
pub const LETTER_BYTES_MAX: usize = ENTRY_BYTES_MAX + 2 * KEY_BYTES_MAX;
/// Bytes of a stored value, including the header and the expiry mark that the store adds.
pub const STORED_BYTES_MAX: usize = LETTER_BYTES_MAX + 1_024;
/// How long the session of a node lasts after it wrote an entry that ends with it, in milliseconds. Members must agree on it.
pub const SESSION_MS: u64 = 10_000;
/// Prefixes of the key-value store that may be declared. Members must agree on it: another number needs a new
/// cluster version.
pub const DECLARED_MAX: usize = 4_096;
/// Transitions of the time zone that a cron schedule carries. Members must agree on it.
pub const CRON_TRANSITIONS_MAX: u16 = 512;
/// Prefixes of which the key-value store knows the first keys, because entries were taken there; then it forgets them all.
pub const FRONTS_MAX: usize = 3 * DECLARED_MAX;
/// First keys that it knows of each.
pub const FRONT_KEYS_MAX: usize = 256;
/// Walks over entries that clients may have open on one node.
pub const WALKS_MAX: usize = 256;
/// Bytes of previous values kept for one running snapshot, count or walk of the key-value store; at the limit it fails.
pub const UNDO_BYTES_MAX: usize = 256 << 20;
/// The same for all of them together; at the limit the largest fails.
pub const UNDO_TOTAL_BYTES_MAX: usize = 8 * UNDO_BYTES_MAX;
/// Bytes of pages that sled keeps in its cache, as they are on disk; in memory they are two to three times as large.
pub const SLED_CACHE_BYTES: u64 = 48 << 20;
/// Bytes of the cache that spares overwrites the read of the old entry, at 32 bytes for each key.
pub const SUMMARY_CACHE_BYTES: usize = 48 << 20;
/// Databases that a process may keep open because they could not be closed after a disk error; then it must be
/// restarted.
pub const KEPT_DATABASES_MAX: usize = 8;
/// A closed key-value store larger than this on disk is not sealed: every record is checked when it is opened.
pub const SEALED_BYTES_MAX: u64 = 1 << 30;
/// Changed keys that the key-value store collects in memory before it writes them to sled; as many again may be in
/// the process of being written. At the limit, applying waits.
pub const UNWRITTEN_KEYS_MAX: usize = 393_216;
/// Bytes of such changes, including overhead; one call may exceed it.
pub const UNWRITTEN_BYTES_MAX: usize = 16 << 20;
/// The same for small entries, if the memory budget and the disk allow. The more of them are collected, the more are
/// overwritten before they are stored, and the more share a page.
pub const UNWRITTEN_SMALL_BYTES_MAX: usize = 96 << 20;
/// Bytes of blocks that fjall keeps in its cache.
pub const FJALL_CACHE_BYTES: u64 = 64 << 20;
/// Bytes of changes that fjall collects in memory before it writes them as a table.
pub const FJALL_MEMTABLE_BYTES: u64 = 16 << 20;
/// Table files that fjall keeps open.
pub const FJALL_OPEN_FILES_MAX: usize = 512;
/// Requests that wait for the next compaction of a store.
pub const COMPACTION_REQUESTS_MAX: usize = 64;
/// Has no effect; it remains for programs that name it.
pub const UNFLUSHED_BATCHES_MAX: u64 = 256;
/// Damaged key-value directories that are kept for inspection; older ones are deleted.
pub const SET_ASIDE_MAX: usize = 2;
/// Questions of this node's host to other hosts that wait for their answer; the same limit applies to incoming ones.
pub const ASKS_MAX: usize = 64;
/// Largest question of a host to another, in bytes.
pub const ASK_QUESTION_BYTES_MAX: usize = ENTRY_BYTES_MAX - 1024;
/// Largest answer to it, in bytes: a frame minus its own fields.
pub const ASK_ANSWER_BYTES_MAX: usize = FRAME_BYTES_MAX - 1024;
/// Leader events that wait for room in the event queue; at the limit the oldest are dropped, and the log reports it.
pub const LEADER_EVENTS_MAX: usize = 1_024;
/// Past problems that a node's status shows.
pub const PROBLEMS_KEPT_MAX: usize = 16;
/// Largest datagram for the host's transport, in bytes.
pub const CARRIED_DATAGRAM_BYTES_MAX: usize = 64 << 10;
/// Bytes that one connection over the host's transport buffers in each direction: sent and unacknowledged, received
/// and unread.
pub const CARRIED_WINDOW_BYTES: usize = 1 << 20;
/// Datagrams of one such connection that are in flight or arrived out of order, whatever their size.
pub const CARRIED_SEGMENTS_MAX: usize = 1_024;
/// Connections over the host's transport, in both directions.
pub const CARRIED_CONNECTIONS_MAX: usize = 1_024;
/// Of these, connections opened by others and not yet served.
pub const CARRIED_BACKLOG: usize = 64;
/// Datagrams that wait for the host's next poll; further ones are dropped and sent again later.
pub const DATAGRAMS_MAX: usize = 4_096;
/// The same in bytes.
pub const DATAGRAMS_BYTES_MAX: usize = 16 << 20;
/// Largest certificate or key file, in bytes.
pub const TLS_FILE_BYTES_MAX: usize = 1 << 20;
/// Registered clients of one Raft group. They must fit into [`BACKUP_PIECE_BYTES_MAX`]. Members must agree on it.
pub const REGISTRATIONS_MAX: usize = 16_384;
/// Bytes of results that a replica caches for all clients together; then the oldest are dropped. The large results that
/// its own process has yet to take get as much. A memory budget lowers both.
pub const RESULT_BYTES_MAX: usize = 256 << 20;
/// The longest session TTL of a client, in milliseconds. A session must not outlive its registration.
pub const CLIENT_SESSION_MS_MAX: u64 = 300_000;
/// Connections to a client port that are not authenticated yet; then the oldest is closed.
pub const CLIENT_HANDSHAKES_MAX: usize = 1_024;
/// Largest message of a client, in bytes.
pub const CLIENT_REQUEST_BYTES_MAX: usize = ENTRY_BYTES_MAX + (64 << 10);
/// Batches that one client has sent to a partition and that are not answered yet.
pub const CLIENT_BATCHES_IN_FLIGHT_MAX: usize = 32;
/// Reads that one client has sent to its gateway; further ones wait in the client.
pub const CLIENT_READS_MAX: usize = 1_024;
/// Lock keys that one renewal of a client has looked up.
pub const RENEWAL_KEYS_MAX: usize = 256;
/// Their total size. It has room for a key of any size.
pub const RENEWAL_KEY_BYTES_MAX: usize = KEY_BYTES_MAX;
/// Memory for the reads of all clients of a gateway, at 1 KiB plus the size of each.
pub const GATEWAY_READ_BYTES_MAX: usize = 32 << 20;
/// Bytes of the commands that a gateway has received and not yet answered.
pub const GATEWAY_WRITE_BYTES_MAX: usize = 512 << 20;
/// Open cursors of one client.
pub const CLIENT_CURSORS_MAX: usize = 64;
/// The same for all clients of a gateway; the rest of [`WALKS_MAX`] is for the node's own application.
pub const GATEWAY_CURSORS_MAX: usize = WALKS_MAX / 4 * 3;
/// Bytes of one client's commands that wait for one partition.
pub const CLIENT_IN_FLIGHT_BYTES_MAX: usize = 64 << 20;
/// Memory for one client's watches, at 256 bytes plus four times the key for each. The keys must fit into one message.
pub const CLIENT_WATCH_BYTES_MAX: usize = 4 * ENTRY_BYTES_MAX;
/// The same for all clients of a gateway. The keys must fit into one request to a partition.
pub const GATEWAY_WATCH_BYTES_MAX: usize = 224 << 20;
/// Bytes of responses and watch events that wait for one client. Above [`WATCH_HISTORY_BYTES`].
pub const CLIENT_RESPONSE_BYTES_MAX: usize = 128 << 20;
/// The same for all clients of a gateway.
pub const GATEWAY_RESPONSE_BYTES_MAX: usize = 512 << 20;
/// Prepared transactions in one partition; further ones wait. Members must agree on it.
pub const INTENTS_MAX: usize = 1_024;
/// The same in bytes; the last one may exceed it. Members must agree on it.
pub const INTENT_BYTES_MAX: usize = 64 << 20;
/// Commit records in one partition; further decisions wait. Members must agree on it.
pub const COMMIT_RECORDS_MAX: usize = 65_536;
/// Abort records in one partition; then a new abort epoch replaces them. Members must agree on it.
pub const ABORT_RECORDS_MAX: usize = 256;
/// Outcomes that a partition keeps for slow coordinators; then the oldest is dropped. Members must agree on it.
pub const RECEIPTS_MAX: usize = 1_024;
/// Commands that queue for the locked keys of one partition; others only retry. Members must agree on it.
pub const LOCK_WAITERS_MAX: usize = 64;
/// Senders whose retries a partition keeps in order; then the oldest is dropped. Members must agree on it.
pub const FENCES_MAX: usize = REGISTRATIONS_MAX + MEMBERS_MAX;
/// Deletions that a split logs while it copies; then it fails. Members must agree on it.
pub const SPLIT_DELETIONS_MAX: u64 = 1 << 24;

/// How long a server may rely on tokens that a quorum has confirmed, in ms. All releases must agree on it.
pub const TOKEN_LEASE_MS: u64 = 1_000;
