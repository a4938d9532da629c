//! A partition that is down, or that one server cannot reach. Partition 1 is on c alone, and partition 2 on a.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use quorate_engine::client::Client;
use quorate_engine::kv::op::Read;
use quorate_engine::limits::CLIENT_READS_MAX;
use quorate_engine::machine::Outcome;
use quorate_engine::session::Consistency;

use super::support::{LAYOUTS, LONG, run};
use crate::support::fleet::{Fleet, pass};

const SOON: Duration = Duration::from_millis(500);

fn run_apart(test: impl AsyncFnOnce(&mut Fleet)) {
    run(
        |config| {
            LAYOUTS[1](config);
            config.partitions.as_mut().unwrap().replicas = 1;
        },
        async |fleet| {
            fleet.lead("a").await;
            for (partition, server) in [(1, "c"), (2, "a")] {
                fleet.a().move_partition(partition, vec![server.into()], LONG).await.unwrap();
            }
            pass(2).await;
            test(fleet).await;
        },
    );
}

fn read(client: &Client, read: Read, timeout: Duration) -> impl Future<Output = Outcome> + use<> {
    client.read(Consistency::Linearizable, read.encode().into(), timeout)
}

fn get(key: &'static str) -> Read {
    Read::Get { key: key.into() }
}

fn scan(prefix: &'static str) -> Read {
    Read::Scan { prefix: prefix.into(), after: None, limit: 0, keys_only: false }
}

#[test]
fn reads_that_wait_for_a_dead_partition_do_not_hold_up_others() {
    run_apart(async |fleet| {
        let client = fleet.connect(&["a"]).await;
        fleet.kill("c").await;
        let scans = (0..40).map(|_| scan("b")).chain((0..40).map(|_| Read::Count { prefix: "".into() }));
        let all = scans.chain((0..CLIENT_READS_MAX).map(|_| get("b")));
        let mut waiting = join_all(all.map(|one| read(&client, one, LONG)));
        pass(1).await;
        for other in [get("x"), scan("x"), get("lock")] {
            let answers = join_all((0..20).map(|_| read(&client, other.clone(), SOON))).await;
            assert!(answers.iter().all(Result::is_ok), "{other:?}: {answers:?}");
        }
        assert!((&mut waiting).now_or_never().is_none());
        fleet.start_each("c").await;
        assert!(waiting.await.iter().all(Result::is_ok));
        assert_eq!(client.report().reconnects, 0);
    });
}
