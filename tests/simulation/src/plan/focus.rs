//! The focus of a plan.

use quorate_linear::rng::Rng;

use super::Plan;

/// A topic to which most faults of a plan belong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Focus {
    /// Power cuts of one node or several, also inside writes.
    PowerCuts,
    /// Elections, and power cuts during elections.
    Elections,
    /// Snapshots and purges all the time.
    Snapshots,
    /// Leaders that are cut off or paused, and still consider themselves leaders.
    Deposed,
    /// Leaders that might rely on answers that are too old.
    Leases,
    /// Changes of the membership.
    Members,
    /// Wiped disks.
    Wipes,
    /// Full, slow and failing disks.
    Disks,
    /// Damage to durable data.
    Damage,
    /// Leaders that change while much in the key-value store ends by itself.
    Expiry,
    /// A store in partitions that move, under the faults of any other focus.
    Partitions,
    /// The procedures of an operator, under any faults.
    Operator,
    /// The engine's queues and logs, under crashes, clock jumps and the faults of any other focus.
    Queues,
    /// Remote clients, under their own faults and those of any other focus.
    Clients,
    /// Splits and transactions across partitions.
    Splits,
    /// Permanent faults outside a healthy majority.
    Liveness,
    /// Runaway writers that fill the disks or the quota.
    Space,
    /// Rolling upgrades of a reducer, under any faults.
    Upgrades,
}

impl Focus {
    /// Those of every kind of state machine.
    pub const FAULTS: [Focus; 9] = [
        Focus::PowerCuts,
        Focus::Elections,
        Focus::Snapshots,
        Focus::Deposed,
        Focus::Leases,
        Focus::Members,
        Focus::Wipes,
        Focus::Disks,
        Focus::Damage,
    ];

    /// All of them.
    pub fn all() -> impl Iterator<Item = Focus> {
        Focus::FAULTS.into_iter().chain([
            Focus::Expiry,
            Focus::Partitions,
            Focus::Operator,
            Focus::Queues,
            Focus::Clients,
            Focus::Splits,
            Focus::Liveness,
            Focus::Space,
            Focus::Upgrades,
        ])
    }

    /// The numbers of its faults in `kind`.
    pub(super) fn kinds(self) -> &'static [u64] {
        match self {
            Focus::PowerCuts => &[1, 2, 2, 3, 4, 4, 5, 19],
            Focus::Elections => &[0, 1, 4, 18, 22, 22, 23, 25, 25, 25],
            Focus::Snapshots => &[0, 1, 5, 8, 19, 21, 3, 26, 26, 26],
            Focus::Deposed => &[0, 1, 6, 6, 9, 23, 23, 23, 26, 26],
            Focus::Leases => &[0, 6, 18, 23, 27, 27, 28, 28, 29, 29],
            Focus::Members => &[0, 1, 5, 5, 8, 19, 20, 20, 21, 18],
            Focus::Wipes => &[0, 1, 7, 21, 21, 23],
            Focus::Disks => &[1, 11, 12, 13, 13, 14, 15, 11],
            Focus::Damage => &[1, 2, 24, 24, 23],
            Focus::Expiry => &[0, 5, 6, 18, 18, 19, 23, 30, 30, 30, 30],
            Focus::Partitions => &[2, 21],
            Focus::Operator | Focus::Clients | Focus::Splits | Focus::Liveness | Focus::Space | Focus::Upgrades => &[],
            Focus::Queues => &[0, 0, 5, 17, 23],
        }
    }

    /// Changes other settings of the plan to match the focus.
    pub(super) fn shape(self, plan: &mut Plan, rng: &mut Rng) {
        plan.think_ms = *rng.pick(&[0, 5, 20]).unwrap_or(&0);
        plan.clients = rng.range(4, 12) as usize;
        match self {
            Focus::PowerCuts => {
                plan.survive = 0;
                // A server that is slower than the majority always has entries that it has not synced yet.
                if rng.chance(50) {
                    plan.hosts[plan.founders - 1].slow.log_ms = rng.range(20, 60);
                }
            }
            Focus::Damage => plan.survive = 0,
            Focus::Elections => plan.weather.jitter_ms = rng.below(40),
            Focus::Snapshots | Focus::Members | Focus::Wipes => {
                plan.snapshot_commands = rng.range(5, 25);
                plan.keep_entries = rng.below(3);
                plan.padding = 500;
            }
            Focus::Deposed => {
                plan.patience_ms = plan.election_ms * 6 + 500;
                (plan.snapshot_commands, plan.keep_entries) = (300, 100);
            }
            Focus::Leases => {
                plan.weather.jitter_ms = rng.below(4);
                plan.leased = *rng.pick(&[0, 10, 30]).unwrap_or(&10);
            }
            Focus::Partitions
            | Focus::Operator
            | Focus::Queues
            | Focus::Clients
            | Focus::Splits
            | Focus::Liveness
            | Focus::Space
            | Focus::Upgrades => {}
            Focus::Disks => plan.padding = 2_000,
            Focus::Expiry => {
                plan.duration_ms += 4_000;
                // So that a leader may pause for as long as a tick can count.
                (plan.heartbeat_ms, plan.election_ms) = (100, rng.range(1_100, 1_600));
                (plan.clients, plan.think_ms) = (2, 50);
                plan.patience_ms = 3_000;
            }
        }
    }
}
