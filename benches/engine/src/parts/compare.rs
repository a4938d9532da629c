//! The part `compare`: this build and another one each run three nodes, and the two clusters take turns under load.

use quorate_engine::Failure;

use super::{ENGINE, OTHER_BUILD, rotated};
use crate::cluster::{Cluster, NAMES, Plan};
use crate::disk;
use crate::options::Compare;
use crate::row::Sink;
use crate::writers::{measure, warm};

const BYTES: usize = 128;
/// A cluster keeps its luck, such as the place of its files on the disk, so it serves only so many rounds.
const ROUNDS_PER_CLUSTER: usize = 4;

/// Fails when a node or a command fails.
pub fn run(Compare { part, against, machine, writers }: &Compare, sink: &mut Sink) -> Result<(), Failure> {
    let start = |system, program| {
        let dir = disk::temporary(&part.dir)?;
        let mut cluster = Cluster::start(Plan { machine: *machine, program, ..Plan::default() }, dir.path(), &NAMES)?;
        warm(&mut cluster, part.of(1, 4, 4), BYTES)?;
        Ok::<_, Failure>((system, cluster, dir))
    };
    for rounds in Vec::from_iter(part.rounds(20)).chunks(ROUNDS_PER_CLUSTER) {
        let mut builds = [start(OTHER_BUILD, Some(against.clone()))?, start(ENGINE, None)?];
        for (round, n) in rounds.iter().flat_map(|round| writers.iter().map(move |n| (*round, *n))) {
            for at in rotated(&[0, 1], round) {
                let (system, cluster, _) = &mut builds[at];
                let row = measure(cluster, n, 1, BYTES)?.row(system, machine.text());
                sink.write(row.round(round).versus_system(OTHER_BUILD))?;
            }
        }
    }
    Ok(())
}
