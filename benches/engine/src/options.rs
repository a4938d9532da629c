//! The command line.

use std::collections::BTreeMap;
use std::env::temp_dir;
use std::path::PathBuf;

use clap::builder::RangedU64ValueParser;
use clap::{Args, Parser, ValueEnum, value_parser};
use quorate_engine::NodeConfig;
use quorate_engine::limits::{IN_FLIGHT_MAX, PARTITIONS_MAX};

use crate::partitions;

/// The default directory for rows and report.
const OUT: &str = "target/bench";
/// Most repetitions of a part.
const ROUNDS_MAX: u64 = 100;

/// Longest measurement, in seconds.
const SECONDS_MAX: u64 = 3_600;
/// Largest command body, in bytes.
const BYTES_MAX: u64 = 1 << 20;
/// Largest value in `partitions`, which prepares a put for each key.
const PUT_BYTES_MAX: u64 = 64 << 10;

/// Which state machine the nodes run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum MachineName {
    /// Counts commands in memory, which measures the engine alone.
    #[default]
    Counter,
    /// The key-value store on sled; each command is a put.
    Kv,
    /// A state machine in a host that never acknowledges. Only for a node's process.
    #[value(hide = true)]
    Stuck,
}

impl MachineName {
    /// Its name on the command line.
    pub fn text(self) -> &'static str {
        match self {
            MachineName::Counter => "counter",
            MachineName::Kv => "kv",
            MachineName::Stuck => "stuck",
        }
    }
}

/// Benchmarks the engine with real processes, TCP and fsync.
#[derive(Debug, PartialEq, Eq, Parser)]
#[command(name = "quorate-bench")]
pub enum Task {
    /// Measure the limits of this machine: syncs, round trips and copies.
    Floor(Part),
    /// Measure writes by size and number in flight.
    Engine(Part),
    /// Count the syncs per command with strace.
    Durability(Part),
    /// Measure reads by consistency and node.
    Reads(Part),
    /// Measure restarts, catching up and failover.
    Recovery(Part),
    /// Measure more nodes, more keys, a long log and stalled nodes.
    Growth(Part),
    /// Measure the overhead of partitioning.
    Partitions(CostOptions),
    /// Run a closed loop of writes against three nodes.
    Writers(Writers),
    /// Load this build and another one alternately.
    Compare(Compare),
    /// Record a description of this machine.
    Facts {
        /// The results directory.
        #[arg(long, default_value = OUT)]
        out: PathBuf,
        /// A directory on the disk under test.
        #[arg(long, default_value_os_t = temp_dir())]
        dir: PathBuf,
    },
    /// Generate tables and plots from saved results.
    Report {
        /// The results directory.
        #[arg(long, default_value = OUT)]
        out: PathBuf,
        /// Also update the summary in this document.
        #[arg(long, value_name = "FILE")]
        into: Option<PathBuf>,
    },
    /// Sync a file, as a child process of the part `floor`.
    #[command(hide = true)]
    Syncs(Syncs),
    /// Run a node, as a child process of a benchmark.
    #[command(hide = true)]
    Node(NodeOptions),
}

/// Options of every part.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct Part {
    /// Run one short round, as a smoke test.
    #[arg(long, conflicts_with = "long")]
    pub quick: bool,
    /// Use large sizes, which take many minutes.
    #[arg(long)]
    pub long: bool,
    /// The number of rounds, if it is not the default.
    #[arg(long, value_parser = one_to::<usize>(ROUNDS_MAX))]
    pub rounds: Option<usize>,
    /// Measure only the rows whose name contains this text.
    #[arg(long)]
    pub only: Option<String>,
    /// The parent directory for temporary data.
    #[arg(long, default_value_os_t = temp_dir())]
    pub dir: PathBuf,
    /// The results directory.
    #[arg(long, default_value = OUT)]
    pub out: PathBuf,
}

impl Part {
    /// Selects one of three values: for a quick, a usual or a long run.
    pub fn of<T>(&self, quick: T, usual: T, long: T) -> T {
        match (self.quick, self.long) {
            (true, _) => quick,
            (_, true) => long,
            _ => usual,
        }
    }

    /// The rounds, from 1: the requested number, or one in a quick run, or `usual`.
    pub fn rounds(&self, usual: usize) -> std::ops::RangeInclusive<usize> {
        1..=self.rounds.unwrap_or(self.of(1, usual, usual))
    }

    /// Whether `name` is wanted.
    pub fn wants(&self, name: &str) -> bool {
        self.only.as_ref().is_none_or(|word| name.contains(word.as_str()))
    }
}

/// Settings of a node that differ from the defaults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Args)]
pub struct Tuning {
    /// Disable snapshots and log compaction.
    #[arg(long)]
    pub no_snapshots: bool,
    /// Commands between snapshots.
    #[arg(long)]
    pub snapshot_commands: Option<u64>,
    /// Raft entries kept before a snapshot.
    #[arg(long)]
    pub log_keep_entries: Option<u64>,
    /// Size of the log, in bytes.
    #[arg(long)]
    pub log_bytes: Option<u64>,
    /// Partitions of the key-value store.
    #[arg(long, hide = true, value_parser = one_to::<u64>(PARTITIONS_MAX as u64))]
    pub partitions: Option<u64>,
}

impl Tuning {
    /// All defaults.
    pub const NONE: Tuning = Tuning {
        no_snapshots: false,
        snapshot_commands: None,
        log_keep_entries: None,
        log_bytes: None,
        partitions: None,
    };

    /// As arguments for a node's process.
    pub fn arguments(&self) -> Vec<String> {
        let numbers = [
            ("--snapshot-commands", self.snapshot_commands),
            ("--log-keep-entries", self.log_keep_entries),
            ("--log-bytes", self.log_bytes),
            ("--partitions", self.partitions),
        ];
        let numbers =
            numbers.iter().filter_map(|(flag, number)| Some([flag.to_string(), number.as_ref()?.to_string()]));
        numbers.flatten().chain(self.no_snapshots.then(|| "--no-snapshots".into())).collect()
    }

    /// `config` with these settings.
    pub fn applied(&self, config: NodeConfig) -> NodeConfig {
        NodeConfig {
            snapshots: !self.no_snapshots,
            snapshot_commands: self.snapshot_commands.unwrap_or(config.snapshot_commands),
            log_keep_entries: self.log_keep_entries.unwrap_or(config.log_keep_entries),
            log_bytes: self.log_bytes.unwrap_or(config.log_bytes),
            partitions: self.partitions.map(partitions::layout),
            ..config
        }
    }
}

/// Options of `writers`.
#[derive(Debug, PartialEq, Eq, Args)]
pub struct Writers {
    #[command(flatten)]
    pub part: Part,
    /// Commands in flight; a comma-separated list gives one run per number.
    #[arg(long, value_delimiter = ',', default_value = "256", value_parser = one_to::<usize>(IN_FLIGHT_MAX as u64))]
    pub writers: Vec<usize>,
    /// How long the new cluster is warmed up, in seconds.
    #[arg(long, default_value_t = 0, value_parser = value_parser!(u64).range(..=SECONDS_MAX))]
    pub warm: u64,
    /// How long each run is measured, in seconds.
    #[arg(long, default_value_t = 10, default_value_if("quick", "true", "1"))]
    #[arg(value_parser = one_to::<u64>(SECONDS_MAX))]
    pub seconds: u64,
    /// Bytes of a command (of a value, for `kv`).
    #[arg(long, default_value_t = 128, value_parser = one_to::<usize>(BYTES_MAX))]
    pub bytes: usize,
    /// The state machine.
    #[arg(long, value_enum, default_value_t)]
    pub machine: MachineName,
    /// What differs from the defaults of a node.
    #[command(flatten)]
    pub tuning: Tuning,
    /// Record the CPU time of each thread per command.
    #[arg(long)]
    pub threads: bool,
}

/// Options of `compare`.
#[derive(Debug, PartialEq, Eq, Args)]
pub struct Compare {
    #[command(flatten)]
    pub part: Part,
    /// Another build of this program.
    #[arg(long, value_name = "PROGRAM")]
    pub against: PathBuf,
    /// The state machine.
    #[arg(long, value_enum, default_value_t)]
    pub machine: MachineName,
    /// Commands in flight.
    #[arg(long, value_delimiter = ',', default_value = "1,16,64,256,1024")]
    #[arg(value_parser = one_to::<usize>(IN_FLIGHT_MAX as u64))]
    pub writers: Vec<usize>,
}

/// Options of `syncs`.
#[derive(Debug, PartialEq, Eq, Args)]
pub struct Syncs {
    /// The duration.
    #[arg(long)]
    pub seconds: u64,
    /// Size of each write.
    #[arg(long)]
    pub bytes: usize,
    /// The directory for the file.
    #[arg(long)]
    pub dir: PathBuf,
    /// Bypass the page cache.
    #[arg(long)]
    pub direct: bool,
}

/// Options of `partitions`. Its `--only` is a list of names.
#[derive(Debug, PartialEq, Eq, Args)]
pub struct CostOptions {
    #[command(flatten)]
    pub part: Part,
    /// The maximum number of partitions.
    #[arg(long, default_value_t = 64, default_value_if("quick", "true", "4"))]
    #[arg(value_parser = one_to::<u16>(PARTITIONS_MAX as u64))]
    pub partitions: u16,
    /// The partition counts of `idle` and `puts`; 0 is an unpartitioned store.
    #[arg(long, value_delimiter = ',', default_value = "0,1,4,16,32,64")]
    pub counts: Vec<u16>,
    /// Another build of this program, which takes turns with this one in `idle` and `puts`.
    #[arg(long, value_name = "PROGRAM")]
    pub against: Option<PathBuf>,
    /// Requests in flight.
    #[arg(long, default_value_t = 256, value_parser = one_to::<usize>(IN_FLIGHT_MAX as u64))]
    pub writers: usize,
    /// The keys in the store that `split` splits.
    #[arg(long, default_value_t = 150_000, default_value_if("quick", "true", "3000"))]
    #[arg(value_parser = one_to::<u64>(1_000_000_000))]
    pub keys: u64,
    /// The duration of each round.
    #[arg(long, default_value_t = 2, value_parser = one_to::<u64>(SECONDS_MAX))]
    pub seconds: u64,
    /// The value size.
    #[arg(long, default_value_t = 128, value_parser = one_to::<usize>(PUT_BYTES_MAX))]
    pub bytes: usize,
}

/// Options of `node`.
#[derive(Debug, PartialEq, Eq, Args)]
pub struct NodeOptions {
    /// This node's name.
    #[arg(long)]
    pub name: String,
    /// Addresses of all nodes by name.
    #[arg(long, value_parser = servers)]
    pub servers: BTreeMap<String, String>,
    /// The node's own data directory.
    #[arg(long)]
    pub dir: PathBuf,
    /// The state machine.
    #[arg(long, value_enum, default_value_t)]
    pub machine: MachineName,
    /// What differs from the defaults.
    #[command(flatten)]
    pub tuning: Tuning,
}

/// Accepts a number from 1 to `max`. `T` must be the field's type, which clap checks only at run time.
fn one_to<T: TryFrom<u64>>(max: u64) -> RangedU64ValueParser<T> {
    RangedU64ValueParser::new().range(1..=max)
}

fn servers(list: &str) -> Result<BTreeMap<String, String>, &'static str> {
    let pairs = list.split(',').map(|one| one.split_once('=').map(|(name, address)| (name.into(), address.into())));
    pairs.collect::<Option<_>>().ok_or("expected NAME=ADDRESS,...")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> Result<Task, String> {
        Task::try_parse_from(format!("quorate-bench {line}").split_whitespace()).map_err(|error| error.to_string())
    }

    #[test]
    fn what_is_written_is_what_is_meant() {
        let line = "writers --writers 1,256 --threads --warm 2 --seconds 60 --bytes 9 --machine kv --dir d";
        let Ok(Task::Writers(read)) = read(line) else { panic!("it is right") };
        assert_eq!((read.writers, read.warm, read.seconds, read.bytes), (vec![1, 256], 2, 60, 9));
        assert_eq!((read.machine, read.tuning, read.threads), (MachineName::Kv, Tuning::NONE, true));
        assert_eq!(read.part.dir, PathBuf::from("d"));
    }

    #[test]
    fn omitted_options_have_defaults() {
        assert_eq!(read("facts"), Ok(Task::Facts { out: OUT.into(), dir: temp_dir() }));
        for (line, defaults) in [
            ("writers", "--writers 256 --warm 0 --seconds 10 --bytes 128 --machine counter"),
            ("partitions", "--partitions 64 --counts 0,1,4,16,32,64 --writers 256 --keys 150000 --seconds 2"),
            ("partitions --quick", "--partitions 4 --keys 3000 --bytes 128"),
        ] {
            assert_eq!(read(line).unwrap(), read(&format!("{line} {defaults}")).unwrap());
        }
    }

    #[test]
    fn nonsense_is_refused_by_name() {
        assert!(read("").unwrap_err().contains("Usage:"));
        assert!(read("peers").unwrap_err().contains("'peers'"));
        assert!(read("writers --writers 1,x").unwrap_err().contains("'x'"));
        assert!(read("writers --writers 0").unwrap_err().contains("1..=65536"));
        assert!(read("writers --writers").unwrap_err().contains("a value is required"));
        assert!(read("writers --second 5").unwrap_err().contains("'--second'"));
        assert!(read("writers --machine sql").unwrap_err().contains("sql"));
        assert!(read("floor --strace").unwrap_err().contains("--strace"));
        assert!(read("node --name a").unwrap_err().contains("--servers"));
        assert!(read("floor --quick --long").unwrap_err().contains("cannot be used with"));
        assert!(read("floor --rounds 0").unwrap_err().contains("1..=100"));
    }

    #[test]
    fn a_part_knows_how_much_and_what_is_wanted() {
        let Ok(Task::Recovery(part)) = read("recovery --quick --only leader --out o") else { panic!("it is right") };
        assert_eq!(part.out.to_str(), Some("o"));
        assert_eq!((part.of(1, 2, 3), part.rounds(5)), (1, 1..=1));
        assert!(part.wants("the leader dies") && !part.wants("restart"));
        let report = Task::Report { out: OUT.into(), into: Some("README.md".into()) };
        assert_eq!(read("report --into README.md"), Ok(report));
        let Ok(Task::Engine(part)) = read("engine --long --rounds 7") else { panic!("it is right") };
        assert_eq!((part.of(1, 2, 3), part.rounds(5)), (3, 1..=7));
        assert!(part.wants("anything"));
    }

    #[test]
    fn tuning_reaches_the_node_as_it_was_meant() {
        let tuning = Tuning { no_snapshots: true, snapshot_commands: Some(5), log_bytes: Some(9), ..Tuning::NONE };
        let line = format!("node --name a --servers a=x --dir d {}", tuning.arguments().join(" "));
        let Ok(Task::Node(options)) = read(&line) else { panic!("it is right: {line}") };
        assert_eq!(options.tuning, tuning);
        let config = tuning.applied(NodeConfig::new("a", options.servers, "d"));
        assert_eq!((config.snapshots, config.snapshot_commands, config.log_bytes), (false, 5, 9));
        assert_eq!(config.log_keep_entries, quorate_engine::config::LOG_KEEP_ENTRIES);
    }
}
