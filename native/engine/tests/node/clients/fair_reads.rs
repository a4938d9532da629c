//! One user's reads do not hold up those of others, however slow the disk is.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use quorate_engine::NodeConfig;
use quorate_engine::kv::op::{CountAnswer, Read, Txn, Write};
use quorate_engine::session::Consistency::Linearizable;
use quorate_engine::surroundings::{Delays, Stage};
use tokio::time::Instant;

use super::support::{LAYOUTS, LONG, accept_clients};
use crate::support::fleet::{Fleet, pass, pause, simulate};

/// What a read, or a chunk of a count, takes.
const READ_MS: u64 = 20;

struct SlowReads;

impl Delays for SlowReads {
    fn pass(&self, stage: Stage) -> BoxFuture<'static, ()> {
        Box::pin(pause(if stage == Stage::Read { READ_MS } else { 0 }))
    }
}

fn with_slow_reads(layout: fn(&mut NodeConfig), test: impl AsyncFnOnce(&Fleet)) {
    simulate(async {
        let mut fleet = Fleet::new("abc", accept_clients);
        fleet.tune = layout;
        for name in ["a", "b", "c"] {
            fleet.start_delayed(fleet.config(name), Arc::new(SlowReads)).await;
        }
        fleet.put("row", "").await;
        pass(3).await;
        test(&fleet).await;
    });
}

fn get() -> Bytes {
    Read::Get { key: "row".into() }.encode().into()
}

async fn assert_prompt<T, E: std::fmt::Debug>(read: impl Future<Output = Result<T, E>>) {
    let begun = Instant::now();
    read.await.unwrap();
    assert!(begun.elapsed() < Duration::from_millis(10 * READ_MS), "{:?}", begun.elapsed());
}

#[test]
fn a_burst_of_reads_delays_only_its_sender() {
    for layout in LAYOUTS {
        with_slow_reads(layout, async |fleet| {
            let greedy = fleet.connect(&["a"]).await;
            let modest = fleet.connect(&["a"]).await;
            let of_client = (0..200).map(|_| greedy.read(Linearizable, get(), LONG));
            let burst = Vec::from_iter(of_client.chain((0..200).map(|_| fleet.a().read(Linearizable, get(), LONG))));
            let begun = Instant::now();
            pause(200).await;
            assert_prompt(modest.read(Linearizable, get(), LONG)).await;
            assert!(join_all(burst).await.iter().all(Result::is_ok));
            assert!(begun.elapsed() >= Duration::from_millis(400 * READ_MS), "the disk was not slow");
        });
    }
}

#[test]
fn long_counts_let_other_reads_pass_and_all_finish() {
    const ROWS: u64 = 10_000;
    with_slow_reads(LAYOUTS[0], async |fleet| {
        let put = |row| Write::Put { key: format!("rows/{row}").into(), value: Bytes::new() };
        fleet.write(Txn { guards: Vec::new(), writes: (0..ROWS).map(put).collect(), else_writes: Vec::new() }).await;
        // More than may run at a time.
        let clients = join_all((0..6).map(|_| fleet.connect(&["a"]))).await;
        let count = || Bytes::from(Read::Count { prefix: "rows/".into() }.encode());
        let counts = Vec::from_iter(clients.iter().map(|client| client.read(Linearizable, count(), LONG)));
        let begun = Instant::now();
        pause(100).await;
        assert_prompt(clients[0].read(Linearizable, get(), LONG)).await;
        fleet.put("rows/late", "").await;
        let found = join_all(counts).await.into_iter().map(|answer| CountAnswer::decode(answer.unwrap()).unwrap());
        let mut found = Vec::from_iter(found.map(|answer| answer.count));
        found.sort();
        assert_eq!((found[0], found[5]), (ROWS, ROWS + 1), "each count shows the store as of its start");
        assert!(begun.elapsed() >= Duration::from_millis(100 * READ_MS), "the counts were not long");
    });
}
