//! The size of a store on this server.

use quorate_store::kv::Usage;

use crate::node::core::Core;

/// The sum over the store's local replicas. `None` for other machines, and for a partition, which its root includes.
pub fn usage(core: &Core) -> Option<Usage> {
    let own = core.reader.as_ref().filter(|_| !core.config.is_partition())?.usage();
    let groups = if core.links().is_some() { core.groups.all() } else { Vec::new() };
    let partitions = groups.iter().filter(|group| group.config.is_partition());
    Some(partitions.filter_map(|replica| Some(replica.reader.as_ref()?.usage())).fold(own, add))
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
