//! What a command waits for in the submission window.

/// What a cluster must have before a command is sent; also what it is known to have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Needs {
    /// The active cluster version.
    pub cluster_version: u16,
    /// The partition map.
    pub map: bool,
    /// An empty cluster has its first machine version, or is known to start without one.
    pub machine_started: bool,
}

impl Needs {
    /// Nothing but the baseline, for which every command waits.
    pub const NOTHING: Needs = Needs { cluster_version: 0, map: false, machine_started: false };
    /// Only [`Needs::map`].
    pub const MAP: Needs = Needs { map: true, ..Needs::NOTHING };
    /// Only [`Needs::machine_started`].
    pub const MACHINE_STARTED: Needs = Needs { machine_started: true, ..Needs::NOTHING };

    /// Only this cluster version.
    pub const fn version(cluster_version: u16) -> Needs {
        Needs { cluster_version, ..Needs::NOTHING }
    }

    pub(super) fn and(self, other: Needs) -> Needs {
        Needs {
            cluster_version: self.cluster_version.max(other.cluster_version),
            map: self.map || other.map,
            machine_started: self.machine_started || other.machine_started,
        }
    }

    pub(super) fn covers(self, other: Needs) -> bool {
        self.and(other) == self
    }
}
