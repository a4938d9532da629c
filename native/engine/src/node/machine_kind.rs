//! Ties a data directory to one kind of state machine. Another kind would misread its entries and overwrite its data
//! with the next snapshot.

use quorate_base::datadir::DataDir;
use quorate_base::error::Failure;
use quorate_base::machine::StateMachine;
use quorate_session::config::NodeConfig;
use quorate_store::kv::{KvMachine, KvReader};

use crate::node::apply::bookkeeping::Books;
use crate::node::topology::machine_check::{HOSTED, HOW_TO_SWITCH, KEY_VALUE};

/// Wraps the key-value store that the node has just opened.
pub type Around = Box<dyn FnOnce(KvMachine, KvReader) -> Box<dyn StateMachine> + Send>;

/// What a node applies its log to.
pub enum Machine {
    /// The key-value store.
    KeyValue,
    /// The store behind a delegating wrapper, through which a simulation observes it.
    KeyValueWithin(Around),
    /// A machine behind [`crate::hosted`].
    Hosted,
    /// The caller's own.
    Own(Box<dyn StateMachine>),
}

/// Records the kind of `machine` in `data`. Fails with `Invalid` when the directory belongs to another kind.
pub fn check(data: &mut DataDir, machine: &Machine, config: &NodeConfig) -> Result<(), Failure> {
    if config.machine_version > 0 && matches!(machine, Machine::KeyValue | Machine::KeyValueWithin(_)) {
        return Err(Failure::invalid("The key-value store has no machine version: leave out :machine-version."));
    }
    let kind = match (machine, &config.machine_name) {
        _ if config.partitions.is_some() || config.is_partition() => quorate_session::partitions::MACHINE,
        (Machine::KeyValue | Machine::KeyValueWithin(_), _) => KEY_VALUE,
        (_, Some(name)) => name,
        (Machine::Hosted, None) => HOSTED,
        // Only the caller knows what it is.
        (Machine::Own(_), None) => return Ok(()),
    };
    if kind.chars().any(char::is_control) {
        return Err(Failure::invalid(format!("The state machine's name {kind:?} has control characters.")));
    }
    if data.identity().is_some()
        && let Some(other) = data.machine().or_else(|| by_its_files(data, machine)).filter(|noted| *noted != kind)
        // A server that was rejected for its partition layout may try again.
        && !(other.starts_with(KEY_VALUE) && kind.starts_with(KEY_VALUE) && data.load_forming()?.is_some())
    {
        if (other, kind) == (KEY_VALUE, quorate_session::partitions::MACHINE) {
            return Err(Failure::invalid(format!(
                "The data directory {} holds the data of a key-value store that was created without partitions: leave \
                 out :replicas and :split-at, also after a split. Use kv/split! or `quorate split` to partition it.",
                data.path().display()
            )));
        }
        return Err(Failure::invalid(format!(
            "The data directory {} holds the data of a {other}, which a {kind} would destroy: start the node with \
             a {other}. An unrelated node needs its own directory. {HOW_TO_SWITCH}",
            data.path().display()
        )));
    }
    data.note_machine(kind);
    Ok(())
}

/// Fails with `Invalid` unless `config` has the partition layout of the restored `books`. After bootstrap, the
/// directory's kind could not be corrected.
pub fn check_restored(books: &Books, config: &NodeConfig) -> Result<(), Failure> {
    if config.read_replica {
        return Err(Failure::invalid(
            "A restored or recovered directory bootstraps a new cluster, which a read replica cannot do. Start it \
             without :read-replica? (READ_REPLICA), or give the replica an empty directory.",
        ));
    }
    let layout = books.placed.map.as_ref().and_then(|map| map.configured());
    if books.applied.log_id.is_none() || layout == config.partitions.as_ref() {
        return Ok(());
    }
    Err(Failure::invalid(match layout {
        Some(_) => "This backup has partitions: set :replicas and :split-at as reported when you verify it.",
        None => "This backup has no partitions in its configuration: leave out :replicas and :split-at.",
    }))
}

/// The kind of a directory from a release that did not record it, if it certainly differs from that of `machine`.
fn by_its_files(data: &DataDir, machine: &Machine) -> Option<&'static str> {
    let state = data.state_dir(0);
    // sled's main file, and where a host writes its snapshots. If both exist, two kinds were used, and either is
    // accepted.
    match (machine, state.join("db").exists(), state.join("exchange").exists()) {
        (Machine::Hosted, true, false) => Some(KEY_VALUE),
        (Machine::KeyValue | Machine::KeyValueWithin(_), false, true) => Some(HOSTED),
        _ => None,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::fs;

    use quorate_base::datadir::NodeIdentity;
    use quorate_base::error::Code;

    use super::*;

    fn named(name: Option<&str>) -> NodeConfig {
        let mut config = NodeConfig::new("a", [("a".to_string(), String::new())].into(), "");
        config.machine_name = name.map(str::to_owned);
        config
    }

    #[test]
    fn a_directory_is_of_the_kind_that_it_was_first_used_with() {
        let root = tempfile::tempdir().unwrap();
        let identity = NodeIdentity { cluster: [1; 16], node: 7, name: "a".into(), incarnation: 1 };
        let mut data = DataDir::open(root.path(), "a").unwrap();
        check(&mut data, &Machine::Hosted, &named(Some("reducer"))).unwrap();
        check(&mut data, &Machine::KeyValue, &named(None)).unwrap();
        data.save_identity(&identity).unwrap();
        drop(data);
        let mut data = DataDir::open(root.path(), "a").unwrap();
        let refused = check(&mut data, &Machine::Hosted, &named(Some("reducer"))).unwrap_err();
        assert_eq!(refused.code, Code::Invalid);
        assert!(refused.message.contains("of a key-value store") && refused.message.contains("a reducer would"));
        check(&mut data, &Machine::KeyValue, &named(None)).unwrap();
    }

    #[test]
    fn without_a_note_only_what_is_certainly_another_kind_is_refused() {
        let root = tempfile::tempdir().unwrap();
        let checksum = |content: &str| format!("{content}crc32 {:08x}\n", crc32fast::hash(content.as_bytes()));
        let cluster = "ab".repeat(16);
        let node = "00".repeat(8);
        let old = format!("quorate-node 2\ncluster {cluster}\nnode {node}\nname a\nincarnation 3\n");
        fs::write(root.path().join("node"), checksum(&old)).unwrap();
        let state = root.path().join("group-0/state");
        fs::create_dir_all(&state).unwrap();
        let mut data = DataDir::open(root.path(), "a").unwrap();
        let mut takes = |machine: Machine, name| check(&mut data, &machine, &named(name)).is_ok();
        assert!(takes(Machine::KeyValue, None) && takes(Machine::Hosted, Some("reducer")));
        fs::write(state.join("db"), "").unwrap();
        assert!(takes(Machine::KeyValue, None) && !takes(Machine::Hosted, Some("reducer")));
        fs::create_dir(state.join("exchange")).unwrap();
        assert!(takes(Machine::KeyValue, None) && takes(Machine::Hosted, Some("reducer")));
        fs::remove_file(state.join("db")).unwrap();
        assert!(!takes(Machine::KeyValue, None) && takes(Machine::Hosted, Some("state machine")));
    }
}
