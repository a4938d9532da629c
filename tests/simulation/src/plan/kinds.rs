//! The kinds of faults and administrative requests in a plan.

use super::Procedure;
use crate::bank::{CommitRace, Disruption, Split, SplitRace};
use crate::chance::Slow;
use crate::network::Weather;
use crate::remote::ClientFault;
use crate::upgrades::Build;

/// The target of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Who {
    /// The leader at that time.
    Leader,
    /// A node that is not the leader.
    Follower(u64),
    /// Any node.
    Any(u64),
    /// This host.
    Exactly(usize),
}

/// A partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// One against all others.
    Alone(Who),
    /// One node can send, but receives nothing.
    Deaf(Who),
    /// One node receives, but what it sends is lost.
    Mute(Who),
    /// Two parts; bit i is the part of host i.
    Halves(u64),
    /// Two parts that can both reach one host.
    Bridge(Who, u64),
    /// Blocks directions between two hosts at random.
    Loose(u64),
}

/// A fault of `who`, or a request to it. It lasts for `ms`. A stopped node is started again after `down_ms`.
#[allow(missing_docs)] // the variants document their other fields
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The process is killed; `power`: the machine's power goes.
    Crash { who: Who, power: bool, down_ms: u64 },
    /// All processes, or a majority, are killed at the same time.
    CrashMany { all: bool, power: bool, down_ms: u64 },
    /// The power fails during one of the next changes on the disk.
    CutInside { who: Who, changes: u64, down_ms: u64 },
    /// The node is shut down and started again.
    Close { who: Who, down_ms: u64 },
    /// The process is paused.
    Pause { who: Who, ms: u64 },
    /// The machine is suspended.
    Suspend { who: Who, ms: u64 },
    /// Messages to the leader are delayed by up to `by_ms`, and soon nothing that it sends arrives.
    Belated { by_ms: u64, ms: u64 },
    /// The leader sends an entry and is suspended. The others go on without it. Then it is asked to read, and only then gets their answers.
    Outdated { ms: u64 },
    /// The leader is cut off, and all others are killed and restarted immediately.
    Heirs { ms: u64 },
    /// The leader is paused for a short time, and cut off for `ms`. What it then does as the leader, another leader gets late.
    Doze { for_ms: u64, ms: u64 },
    /// A partition.
    Part { shape: Shape, ms: u64 },
    /// The leader is cut off for a while, or (`at_once`) until another is elected. Soon after its return, it or another is
    /// killed.
    Depose { ms: u64, then_ms: u64, deposed: bool, at_once: bool, other: Who },
    /// Connections between two hosts break.
    Reset { one: Who, other: Who },
    /// Longer delays and more losses on the network.
    Storm { weather: Weather, ms: u64 },
    /// The disk is full.
    Full { who: Who, strict: bool, ms: u64 },
    /// Writes fail with EIO.
    WriteErrors { who: Who, count: u32 },
    /// Syncs fail with EIO. Then the power may fail.
    SyncErrors { who: Who, count: u32, cut_after_ms: Option<u64> },
    /// Writes are short.
    ShortWrites { who: Who, ms: u64 },
    /// Everything on the disk is slow.
    SlowDisk { who: Who, slow: Slow, ms: u64 },
    /// The state machine fails.
    Broken { who: Who, ms: u64 },
    /// The wall clock jumps.
    Jump { who: Who, by_ms: i64 },
    /// The leadership is transferred.
    Transfer { to: Who },
    /// A snapshot is taken.
    Snapshot { who: Who },
    /// A member is removed, and added again.
    Remove { who: Who, ms: u64 },
    /// A follower is removed, and added again. `after_ms` later, the leader is told to rebuild its state, for which it
    /// transfers its leadership without waiting for the removal.
    RemoveSuccessor { after_ms: u64, ms: u64 },
    /// A disk is wiped.
    Wipe { who: Who, down_ms: u64 },
    /// A partition of the store is moved by hand; `choice` says which, and where to.
    Move { via: Who, choice: u64 },
    /// A new host joins.
    Grow { host: usize },
    /// The next winner of an election is cut off immediately, and all its voters lose power.
    Ambush { ms: u64 },
    /// The durable part of a closed node's log is damaged.
    Damage { who: Who, down_ms: u64, place: u64 },
    /// A fault of the remote client of `application`.
    Client { application: usize, fault: ClientFault, ms: u64 },
    /// The bank's store is split, once the earlier splits have ended.
    Split(Split),
    /// The operator stages these races in turn. The bank must have two partitions.
    Races(CommitRace, SplitRace),
    /// A fault of a process that coordinates a transfer of the bank.
    Coordinator { disruption: Disruption, ms: u64 },
    /// The server is shut down or killed, and started again with `build`.
    Deploy { host: usize, build: Build, kill: bool, down_ms: u64 },
    /// The clients begin no operations.
    Idle { ms: u64 },
    /// The operator acts. Later faults are postponed by the time that it takes to prepare.
    Operate(Procedure),
}

impl Kind {
    /// Whether it changes who is a member, or costs one its disk. The agenda allows one such change at a time, and looks at the
    /// cluster of the nodes only.
    pub fn is_of_members(&self) -> bool {
        matches!(
            self,
            Kind::Remove { .. }
                | Kind::RemoveSuccessor { .. }
                | Kind::Wipe { .. }
                | Kind::Grow { .. }
                | Kind::Damage { .. }
        )
    }

    /// Its name in the summary.
    pub fn name(&self) -> &'static str {
        match self {
            Kind::Crash { power: true, .. } => "power cut",
            Kind::Crash { .. } => "kill",
            Kind::CrashMany { all: true, power: true, .. } => "power cut of all",
            Kind::CrashMany { all: true, .. } => "kill of all",
            Kind::CrashMany { power: true, .. } => "power cut of a majority",
            Kind::CrashMany { .. } => "kill of a majority",
            Kind::CutInside { .. } => "power cut inside a write",
            Kind::Close { .. } => "restart",
            Kind::Pause { .. } => "pause",
            Kind::Suspend { .. } => "machine suspended",
            Kind::Belated { .. } => "leader receives late, sends nothing",
            Kind::Outdated { .. } => "leader suspended, then gets old answers",
            Kind::Heirs { .. } => "leader cut off, all others restarted",
            Kind::Doze { .. } => "leader paused, then cut off",
            Kind::Part { shape, .. } => match shape {
                Shape::Alone(_) => "partition: alone",
                Shape::Deaf(_) => "partition: deaf",
                Shape::Mute(_) => "partition: mute",
                Shape::Halves(_) => "partition: halves",
                Shape::Bridge(..) => "partition: bridge",
                Shape::Loose(_) => "partition: loose",
            },
            Kind::Depose { .. } => "leader cut off, then a kill",
            Kind::Reset { .. } => "connections broken",
            Kind::Storm { .. } => "storm",
            Kind::Full { .. } => "disk full",
            Kind::WriteErrors { .. } => "EIO on write",
            Kind::SyncErrors { .. } => "EIO on sync",
            Kind::ShortWrites { .. } => "short writes",
            Kind::SlowDisk { slow, .. } if slow.hung => "disk hangs",
            Kind::SlowDisk { slow, .. } if slow.stuck => "state machine stuck",
            Kind::SlowDisk { .. } => "slow disk",
            Kind::Broken { .. } => "state machine fails",
            Kind::Jump { .. } => "clock jump",
            Kind::Transfer { .. } => "leadership transferred",
            Kind::Snapshot { .. } => "snapshot requested",
            Kind::Remove { .. } => "member removed",
            Kind::RemoveSuccessor { .. } => "successor removed",
            Kind::Wipe { .. } => "disk wiped",
            Kind::Grow { .. } => "member added",
            Kind::Move { .. } => "move requested",
            Kind::Ambush { .. } => "power cut of all voters",
            Kind::Damage { .. } => "log damaged",
            Kind::Client { fault, .. } => fault.name(),
            Kind::Split(_) => "split requested",
            Kind::Races(..) => "races staged",
            Kind::Coordinator { .. } => "coordinator fails",
            Kind::Deploy { .. } => "code deployed",
            Kind::Idle { .. } => "clients idle",
            Kind::Operate(procedure) => procedure.name(),
        }
    }
}

/// A fault with its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fault {
    /// When, in ms.
    pub at: u64,
    /// What.
    pub kind: Kind,
}
