//! Who leads: when this node stands for election, when a leader steps down, and who succeeds it.
//!
//! Invariants:
//! - **A restarted node honours its last leader's lease**: openraft votes for no other candidate for one election
//!   timeout.
//! - **A restarted leader must be elected again** (`raft_config`). It may lack entries that the others committed.
//! - **A heartbeat may take half an election timeout**, whatever its interval (`heartbeats`).
//! - **Elections start 1.05 to 1.45 timeouts after the last heartbeat**, or 1.2 to 1.8 on the host's transport, and 1
//!   to 2 timeouts after a lost round (`elections`). openraft's own timer is off, except after a failed transfer.
//! - **A leader that cannot reach a quorum is considered lost after one election timeout**, unless three round trips
//!   exceed it: then only an election decides. openraft never steps down (`tracker`).
//! - **A partition returns to its preferred leader on evidence**: that server has stored test entries as fast as a
//!   quorum (`succession::evidence`). Each time that it loses the leadership again, the wait doubles
//!   (`partitions::failback`).
//! - **Followers acknowledge heartbeats without their disks**, so an acknowledgement does not show that a follower
//!   works.
//! - **A leader that cannot do its job steps down** (`step_down`). Without a quorum it falls silent: every path that
//!   renews a follower's promise must check `Silence`. With a stalled disk it transfers, if a quorum of the others is
//!   fit (`fitness`). The `watchdog` judges that outside openraft's core, which blocks on such a disk.
//! - **A slow leader hands over only after another voter has passed a trial** of disks and links (`bottleneck`,
//!   `trial`). It then fails the trials of others until it has recovered, so leadership does not go round. A leader
//!   cannot see that one server's link to it is congested, so that server tells it (`connectivity::congestion`), unless
//!   its log falls behind (`replication_lag`).
//! - **A closing leader hands over first**, for a bounded time, unless no quorum would remain (`graceful_shutdown`).
//! - **A leader whose successor does not take over stands for election itself** (`succession::overdue`).
//! - **Leadership is never transferred to the leader itself**: openraft would give up its lease (`succession`).

pub mod bottleneck;
pub mod check_quorum;
pub mod elections;
pub mod fitness;
pub mod graceful_shutdown;
pub mod heartbeats;
pub mod quorum;
pub mod replication_lag;
pub mod state;
pub mod step_down;
pub mod succession;
pub mod tracker;
pub mod trial;
pub mod unresponsive;
pub mod watchdog;
