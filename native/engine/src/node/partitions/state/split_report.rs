//! What a server tells the others about sizes and splits.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// One server's part. The keys are partition numbers.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SplitReport {
    /// The live data of its replicas.
    pub bytes: BTreeMap<u16, u64>,
    /// Why partitions that it leads stay above `:split-bytes`.
    pub unsplittable: BTreeMap<u16, String>,
    pub progress: SplitProgress,
}

/// The progress of the split that a server drives.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SplitProgress {
    /// The id of the plan, or 0.
    pub id: u64,
    pub copied_bytes: u64,
    /// Unknown until the parent has measured the range.
    pub total_bytes: Option<u64>,
    /// Why the last step failed.
    pub problem: Option<String>,
}
