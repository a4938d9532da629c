//! The API of 0.5.0: partitions.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::fmt::Display;
use std::path::PathBuf;

use quorate_engine::{Failure, partitions};
use serde::Serialize;

fn partitions_layout_type() {
    constructible!(partitions::Layout {
        replicas: usize,
        borders: Vec<Vec<u8>>,
        everywhere: Vec<Vec<u8>>,
    });
    let _: fn(&partitions::Layout) -> u16 = partitions::Layout::partitions;
    let _: fn(&partitions::Layout) -> Result<(), Failure> = partitions::Layout::validate;
    implements!(partitions::Layout: Clone, Debug, Eq, Display, Send, Sync, Serialize);
}

fn partitions_recover_from_type() {
    exhaustive!(partitions::RecoverFrom {
        BestSurvivor, Survivor(String), Backup(PathBuf), Empty,
    });
    implements!(partitions::RecoverFrom: Clone, Debug, Eq, Send, Sync);
}

fn partitions_survivor_type() {
    constructible!(partitions::Survivor {
        server: String,
        term: u64,
        last_entry: u64,
        revision: u64,
        keys: u64,
        outdated: bool,
    });
    implements!(partitions::Survivor: Clone, Debug, Default, Eq, Send, Sync, Serialize);
}

fn partitions_survivors_type() {
    constructible!(partitions::Survivors {
        leader: Option<String>,
        replicas: Vec<partitions::Survivor>,
        unreachable: Vec<String>,
    });
    implements!(partitions::Survivors: Clone, Debug, Default, Eq, Send, Sync, Serialize);
}

fn partitions_zone_status_type() {
    readable!(partitions::ZoneStatus {
        survives: bool,
        voters: BTreeMap<String, Option<String>>,
        critical: Vec<String>,
        advice: Option<String>,
    });
    implements!(partitions::ZoneStatus: Clone, Debug, Eq, Send, Sync);
}

fn partitions_partition_status_type() {
    constructible!(partitions::PartitionStatus {
        number: u16,
        servers: Vec<String>,
        joining: Vec<String>,
        leaving: Vec<String>,
        pinned: bool,
        leader: Option<String>,
        revision: u64,
        keys: u64,
        problems: Vec<(String, String)>,
    });
    implements!(partitions::PartitionStatus: Clone, Debug, Default, Eq, Send, Sync);
}

fn partitions_split_options_type() {
    constructible!(partitions::SplitOptions {
        force: bool,
        replicas: usize,
        everywhere: Vec<Vec<u8>>,
    });
    implements!(partitions::SplitOptions: Clone, Debug, Default, Eq, Send, Sync);
}

fn partitions_split_status_type() {
    readable!(partitions::SplitStatus {
        partition: u16,
        child: u16,
        key: Vec<u8>,
        phase: &'static str,
        copied_bytes: u64,
        total_bytes: u64,
        problem: Option<String>,
    });
    implements!(partitions::SplitStatus: Clone, Debug, Eq, Send, Sync);
}
