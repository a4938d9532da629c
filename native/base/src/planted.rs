//! Deliberate defects, one at a time, to check that the tests find them. Without the cargo feature `planted` none of
//! this is compiled in: [`is`] is always false.

/// A defect that can be switched on; the table in `tests/simulation/README.md` shows which check finds each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Defect {
    /// Entries are acknowledged before they are synced.
    AckBeforeSync = 1,
    /// A vote is answered before it is synced.
    VoteNotDurable = 2,
    /// Entries are stored and acknowledged before the vote with which they came.
    VoteReordered = 3,
    /// The position up to which the log was purged is not stored.
    PurgedNotDurable = 4,
    /// A truncation removes entries in the middle and leaves the later ones.
    HoleAfterTruncate = 5,
    /// A repeated command takes effect again.
    RetryAppliedTwice = 6,
    /// A deposed leader answers linearizable reads from its own state.
    StaleRead = 7,
    /// A snapshot carries the membership before the newest one.
    SnapshotOldMembership = 8,
    /// An entry commits without a quorum.
    CommitWithoutQuorum = 9,
    /// An older snapshot replaces newer state.
    OlderSnapshotInstalled = 10,
    /// The log is purged before the snapshot is durable.
    PurgeBeforeSnapshot = 11,
    /// A node whose disk was wiped votes under its old id.
    WipedKeepsId = 12,
    /// A full disk is treated as success.
    FullDiskSwallowed = 13,
    /// A failed sync is retried, and the retry is trusted.
    SyncErrorRetried = 14,
    /// Damage in the middle of the log is treated as a torn write.
    DamageTakenForTear = 15,
    /// The directory is not synced after a rename.
    RenameNotSynced = 16,
    /// A leader that was paused answers a read with a lease that has expired meanwhile.
    LeaseAfterPause = 17,
    /// A snapshot lacks the table of sessions.
    SnapshotWithoutSessions = 18,
    /// Entries are applied out of order.
    ApplyOutOfOrder = 19,
    /// A command is completed twice.
    CompletedTwice = 20,
    /// A lease continues while the machine is suspended.
    LeaseForgetsSuspension = 22,
    /// The state of one node diverges, which only digests reveal.
    StateAstray = 24,
    /// A tick counts although its leader was deposed before it took effect.
    LateTickCounts = 25,
    /// The store's clock, and so everything that ends after a time, begins anew with each leader.
    ClockBeginsAnew = 26,
    /// A client gives its place in the line for a lock back by its key alone, whatever is there now.
    ReleaseWithoutRevision = 27,
    /// A watch gets `progress` after each change.
    ProgressWithin = 28,
    /// A job that was taken still waits for others.
    TakenStaysReady = 29,
    /// A scan that goes on after a key leaves out the first entry.
    PageSkips = 30,
    /// The journal is not replayed.
    JournalNotReplayed = 31,
    /// A checkpoint does not sync the log files.
    CheckpointWithoutSync = 32,
    /// A partition keeps no outcome for a repeated command.
    OutcomesNotKept = 33,
    /// A command that is sent to a partition again takes effect again.
    ExecutedTwice = 34,
    /// A leaving replica is deleted before the move has ended.
    LeaverDeletedEarly = 35,
    /// A partition's leader reads without a barrier.
    PartitionReadUnconfirmed = 36,
    /// A local read goes back behind what its node has shown.
    LocalReadGoesBack = 37,
    /// A watch of a partition skips a revision.
    WatchAfarSkips = 38,
    /// When all members start on copies, one makes itself the only voter while the others resume.
    CopyContinuesAlone = 39,
    /// A restored or recovered cluster continues at the revision of its data.
    RestoreReusesRevisions = 40,
    /// A claim hands out a job that has used up its attempts.
    ExhaustedJobClaimed = 41,
    /// A job that should become a dead letter is dropped.
    DeadLetterDropped = 42,
    /// A queue admits one job more than its limit.
    LimitOffByOne = 43,
    /// A schedule stays due after it has enqueued a tick.
    TickEnqueuedTwice = 44,
    /// A log is trimmed up to one of its readers instead of the slowest.
    TrimIgnoresSlowReader = 45,
    /// Ticks do not trim logs.
    NeverTrimmed = 46,
    /// A command that a client resends takes effect again.
    ClientRetryAppliedTwice = 47,
    /// A registration accepts the commands of an earlier one that has expired.
    ClientAnyIncarnation = 48,
    /// A client resends commands of an expired registration under a new one.
    ClientRenumbers = 49,
    /// A client resumes its watches one revision late.
    ClientWatchSkips = 50,
    /// A gateway accepts a client without catching up first.
    ClientGatewayLags = 51,
    /// A gateway responds to a write before it sends the watch events of that write.
    ClientReplyBeforeEvents = 52,
    /// A partition applies a write to a range that it has sealed.
    SealedRangeWritten = 53,
    /// A read of a sealed range is answered although its sender does not know of the split.
    SealedRangeRead = 54,
    /// A scan or a count includes keys that have moved and are not yet purged.
    ReadNotClipped = 55,
    /// A split does not copy changes to keys that it has already copied.
    CopyMissesChanges = 56,
    /// Imported keys lose their TTL or their session.
    ImportDropsExpiry = 57,
    /// A new partition does not take over its parent's clock.
    ChildClockRestarts = 58,
    /// Watches see the purge of moved keys as deletions.
    PurgeEmitsEvents = 59,
    /// A range is sealed while a prepared transaction holds keys in it.
    SealIgnoresIntents = 60,
    /// A write or a prepare ignores the intents on its keys.
    IntentDoesNotLock = 61,
    /// A transaction commits after a participant was told that it had aborted.
    LateDecisionCommits = 62,
    /// A snapshot lacks the prepared transactions.
    SnapshotWithoutIntents = 63,
    /// A new partition's revisions do not continue above the seal.
    ChildRevisionsRestart = 64,
    /// A new partition opens without the changes that came just before the seal.
    OpenBeforeLastChanges = 65,
    /// The keys that a cancelled split has copied stay in the new partition.
    CancelledChildKept = 66,
    /// A parent never purges the keys that have moved.
    MovedKeysKept = 67,
    /// A command overtakes an earlier one for the same key that has to be resubmitted.
    ResubmittedOutOfOrder = 68,
    /// A session is not renewed in the partition that its keys have moved to.
    ChildSessionNotRenewed = 69,
    /// A transaction succeeds although a guard failed in a partition that does not decide.
    ParticipantGuardIgnored = 70,
    /// A commit record is deleted before every participant has finished.
    CommitRecordDroppedEarly = 71,
    /// Nobody resolves the intents of a coordinator that has died.
    IntentsNeverResolved = 72,
    /// A linearizable read or a barrier does not wait for prepared transactions.
    ReadIgnoresIntents = 73,
    /// A watch switches to the new partition before it has read the parent up to the seal.
    WatchLeavesParentEarly = 74,
    /// A watch misses the first change in a new partition.
    WatchJoinsChildLate = 75,
    /// Catching up after a lock or a job was acquired leaves local reads of partitions stale.
    CatchUpSkipsPartitions = 76,
    /// A backup does not ensure that the views of all groups were current at one moment.
    BackupUnconfirmed = 77,
    /// A recovered partition continues at the revision of its survivor.
    PartitionReusesRevisions = 78,
    /// A replica from before its partition's recovery stays in use.
    OldReplicaKept = 79,
    /// A sender uses a new partition before its commands to the parent are answered.
    RerouteSkipsDrain = 80,
    /// A coordinator aborts a transaction although the outcome of its decision is unknown.
    UnknownDecisionAborts = 81,
    /// A split can be cancelled after the seal.
    SplitCancelledAfterSeal = 82,
    /// A new partition does not adopt the registrations of the clients that own its sessions.
    SplitDropsRegistrations = 83,
    /// A new partition answers while a progress watch still reads its parent.
    ChildAnswersBeforeWatch = 84,
    /// A watch of moved keys reports a revision of the parent from after the seal.
    PositionPastSeal = 85,
    /// A backup keeps a view although its partition changed before all others had paused.
    StaleViewConfirmed = 86,
    /// The first waiter for a lock gets its turn while the holder's key is still there.
    WaiterOvertakesHolder = 87,
    /// A leader that has lost its quorum keeps renewing the promises of the followers that it reaches.
    LeaderWithoutQuorumPersists = 88,
    /// A leader whose disk or state machine is stalled keeps leading.
    UnfitLeaderPersists = 89,
    /// A session's renewals wait behind its owner's data.
    RenewalWaitsBehindData = 93,
    /// A client's renewal takes a sequence number, and overtakes its earlier writes.
    RenewalNumberedOvertakes = 94,
    /// A TTL counts from the last tick, not from its own stamp, although it has no slack.
    DeadlineFromLastTick = 96,
    /// A tick counts all the time that its leader was without a quorum.
    OutageCounts = 97,
    /// Sessions expire right after an election or an outage.
    NoGracePeriod = 98,
    /// No server relays around a broken link.
    NoRelay = 100,
    /// A leader with a slow disk or slow links keeps leading.
    SlowLeaderPersists = 101,
    /// No server reports a congested link to a leader.
    CongestionUnreported = 102,
    /// A leader accepts writes although no majority has room for them.
    FullDisksTakeWrites = 103,
    /// A leader refuses writes as soon as any voter has no room.
    SmallestDiskDecides = 104,
    /// Schedules enqueue their jobs although there is no room.
    SchedulesIgnoreRoom = 130,
    /// A split's temporary copy counts towards the quota.
    SplitCountsTwice = 131,
    /// A partition returns to its preferred leader after a time, whether or not that server has recovered.
    FailbackWithoutEvidence = 132,
    /// A leader whose transfer has failed waits for another server to stand for election.
    FailedTransferPersists = 133,
    /// A job is ready although an earlier one with its ordering key is unfinished.
    KeyRunsTwice = 105,
    /// The end of a job does not unblock the next one with its ordering key.
    KeyStaysBlocked = 106,
    /// A job that is unblocked overtakes those of other keys that were ready before.
    BusyKeyStaysInFront = 107,
    /// A successor is lost when its job ends.
    SuccessorDropped = 108,
    /// A paused queue delivers jobs.
    PauseIgnored = 109,
    /// A concurrency limit ignores the jobs that are already held.
    ConcurrencyPerClaim = 110,
    /// No event tells consumers that a queue delivers jobs again.
    ConsumersNotWoken = 111,
    /// Postponing a job uses an attempt.
    PostponingUsesAttempt = 112,
    /// Each skip of an undecodable job extends its deadline.
    SkippedForever = 113,
    /// The backoff ignores its cap.
    BackoffUncapped = 114,
    /// An exclusive schedule enqueues a job beside an unfinished one.
    ExclusiveTicksOverlap = 115,
    /// Replicas apply a client's pipelined batch although its predecessor is missing.
    PipelineIgnoresGap = 116,
    /// A pipelined batch evicts the results of its predecessors.
    PipelineEvictsResults = 117,
    /// A client does not start over from its oldest command after a gap.
    PipelineSkipsResend = 118,
    /// A server applies entries and snapshots of a higher machine version than its code has.
    OldCodeAppliesNewVersion = 119,
    /// Digests from before and after a migration are compared.
    DigestsSurviveMigration = 120,
    /// An empty cluster with a machine version takes no snapshot of its initial state.
    InitialStateNotKept = 121,
    /// Submissions do not wait for an empty cluster's first machine version.
    SubmissionsPrecedeVersion = 122,
    /// The machine version rises without a dry run of the migration.
    MigrationNotTried = 123,
    /// A reducer that joins replays the log from its own initial state.
    NewcomerReplaysLog = 124,
    /// A server's own replica of a partition answers a linearizable get without a barrier.
    ReplicaGetUnconfirmed = 125,
    /// Founders start from their own initial states, although these differ.
    FoundersDisagree = 126,
    /// Code without a migration applies a raise that had one.
    MigrationSkipped = 127,
}

#[cfg(feature = "planted")]
static SWITCHED_ON: std::sync::atomic::AtomicU8 = std::sync::atomic::AtomicU8::new(0);

/// Switches on the defect with this number, for the whole process; 0 switches off.
#[cfg(feature = "planted")]
pub fn plant(number: u8) {
    SWITCHED_ON.store(number, std::sync::atomic::Ordering::Relaxed);
}

/// True when `defect` is switched on.
#[cfg(feature = "planted")]
pub fn is(defect: Defect) -> bool {
    SWITCHED_ON.load(std::sync::atomic::Ordering::Relaxed) == defect as u8
}

/// True when `defect` is switched on, which it never is in a normal build.
#[cfg(not(feature = "planted"))]
#[inline(always)]
pub const fn is(_defect: Defect) -> bool {
    false
}
