//! The size of a store on this server.

use quorate_base::storage::Storage;
use quorate_store::kv::Usage;

use crate::node::core::Core;

/// From this size on, fjall is clearly faster than sled in `make bench PARTS=sizes`.
const FJALL_WINS_KEYS: u64 = 300_000;

/// The sum over the store's local replicas. `None` for other machines, and for a partition, which its root includes.
pub fn usage(core: &Core) -> Option<Usage> {
    let own = core.reader.as_ref().filter(|_| !core.config.is_partition())?.usage();
    let groups = if core.links().is_some() { core.groups.all() } else { Vec::new() };
    let partitions = groups.iter().filter(|group| group.config.is_partition());
    Some(partitions.filter_map(|replica| Some(replica.reader.as_ref()?.usage())).fold(own, add))
}

/// What to tell the operator of a store that has outgrown its storage engine. It is no problem, and raises no alert.
pub fn storage_advice(usage: &Usage) -> Option<&'static str> {
    (usage.storage == Storage::Sled && usage.keys >= FJALL_WINS_KEYS).then_some(
        "With this many keys, the fjall storage engine is faster than sled. To switch, restart one server at a time \
         with QUORATE_STORAGE=fjall or :storage :fjall; see docs/storage.md.",
    )
}

fn add(mut sum: Usage, more: Usage) -> Usage {
    sum.keys += more.keys;
    sum.data_bytes += more.data_bytes;
    sum.disk_bytes += more.disk_bytes;
    sum.compactions += more.compactions;
    if let Some(more) = more.compaction {
        let progress = sum.compaction.get_or_insert_default();
        progress.done += more.done;
        progress.total += more.total;
    }
    sum
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_store_on_sled_gets_advice() {
        let advised = |storage, keys| {
            let usage = Usage { storage, keys, data_bytes: 0, disk_bytes: 0, compactions: 0, compaction: None };
            storage_advice(&usage).is_some()
        };
        assert!(advised(Storage::Sled, FJALL_WINS_KEYS));
        assert!(!advised(Storage::Sled, FJALL_WINS_KEYS - 1));
        assert!(!advised(Storage::Fjall, FJALL_WINS_KEYS));
    }
}
