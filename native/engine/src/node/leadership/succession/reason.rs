//! Why a leader gives up its leadership, and what each reason requires of a successor.

use super::choice::Demand;
use crate::node::leadership::state::health::{Bottleneck, Grade};
use crate::node::peers::messages::Trial;

/// Why a leader gives up its leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The server is closing.
    Closing,
    /// An operator has named a successor.
    Requested,
    /// It has been demoted or removed.
    NoVote,
    /// Its replica of a partition moves to another server.
    Moving,
    /// Another server is the partition's preferred leader.
    Rebalancing,
    /// Its state is about to be replaced.
    Rebuilding,
    /// It is about to stop its consensus core to free disk space.
    Reclaiming,
    /// Its state is known to be wrong.
    Diverged,
    /// See [`crate::node::machine::state::service`].
    OutOfService,
    /// Its state machine in the host applies nothing.
    StuckHost,
    /// Its disk is stalled or failing.
    Unfit,
    /// It works, but slows the others down. A successor must pass the trial.
    Slow(Bottleneck, Trial),
}

impl Reason {
    /// A transfer cannot be cancelled. So a leader that could stay asks more of a successor than one that has to go.
    pub(super) fn demand(self) -> Demand {
        match self {
            Reason::Closing => Demand { least: Grade::Impaired, quorum: Some(Grade::Unfit) },
            Reason::Requested
            | Reason::NoVote
            | Reason::Moving
            | Reason::Rebuilding
            | Reason::Reclaiming
            | Reason::Diverged => Demand { least: Grade::Impaired, quorum: None },
            // It still votes and stores the log, so its quorum will work for its successor too.
            Reason::OutOfService | Reason::StuckHost => Demand { least: Grade::OnProbation, quorum: None },
            Reason::Unfit => Demand { least: Grade::OnProbation, quorum: Some(Grade::OnProbation) },
            // The trial includes a quorum.
            Reason::Slow(..) => Demand { least: Grade::OnProbation, quorum: None },
            Reason::Rebalancing => Demand { least: Grade::Fit, quorum: None },
        }
    }

    /// Whether something is wrong with the leader.
    pub(super) fn is_fault(self) -> bool {
        use Reason::{Diverged, OutOfService, Reclaiming, Slow, StuckHost, Unfit};
        matches!(self, Reclaiming | Diverged | OutOfService | StuckHost | Unfit | Slow(..))
    }

    /// Completes "A transfers its leadership to B, because". `name` gives the name of a member.
    pub(super) fn describe(self, name: impl Fn(u64) -> String) -> String {
        let text = match self {
            Reason::Closing => "it is closing",
            Reason::Requested => "an operator asked for that",
            Reason::NoVote => "it is no longer a voter",
            Reason::Moving => "its replica moves to another server",
            Reason::Rebalancing => "that is the partition's preferred leader",
            Reason::Rebuilding => "its state is being rebuilt",
            Reason::Reclaiming => "it must pause to free disk space",
            Reason::Diverged => "its state differs from the majority's",
            Reason::OutOfService => "it is out of service",
            Reason::StuckHost => "its state machine is stuck",
            Reason::Unfit => "its disk is stalled or failing",
            Reason::Slow(Bottleneck::Disk, _) => "it is slowed down by its disk",
            Reason::Slow(Bottleneck::Network, _) => "it is slowed down by its network",
            Reason::Slow(Bottleneck::Link(member), _) => return format!("its link to {} is congested", name(member)),
        };
        text.into()
    }
}
