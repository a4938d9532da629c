//! Slow and lossy links. In 0.4.0, retransmissions filled a slow link of the host transport, so that a follower did not
//! catch up and one large entry left the cluster unavailable.

use quorate_simulation::links::{self, Scenario, Transfer};
use quorate_simulation::network::Bandwidth;
use quorate_simulation::plan::{Fault, Kind, Plan, Shape, Who};
use quorate_simulation::runner;

fn host(scenario: Scenario, values: usize, value_bytes: usize) -> Transfer {
    Transfer { scenario, datagrams: true, bandwidth: Bandwidth::lossless(1_000_000), delay_ms: 1, values, value_bytes }
}

fn holds(name: &str, transfer: Transfer, speed: f64, sent: f64) {
    let run = transfer.measure(name).unwrap_or_else(|error| panic!("{transfer:?}: {error}"));
    assert!(run.speed >= speed && run.sent <= sent && run.elections == 0, "{transfer:?}: {run:?}");
}

#[test]
fn a_follower_catches_up_at_the_speed_of_its_link() {
    for transfer in [
        host(Scenario::Live, 30, 100_000),
        host(Scenario::Log, 5_000, 400),
        host(Scenario::Log, 1, 2_000_000),
        host(Scenario::Snapshot, 20, 100_000),
    ] {
        holds("catch-up", transfer, 0.7, 1.3);
    }
}

#[test]
fn a_large_entry_commits_without_an_election_while_all_links_are_slow() {
    holds("large", host(Scenario::AllSlow, 1, 2_000_000), 0.7, 1.3);
}

/// The ping of the connection waited behind the entry, and the connection was closed after 3 s without an answer.
#[test]
fn an_entry_that_takes_seconds_to_forward_arrives() {
    let bandwidth = Bandwidth::lossless(200_000);
    holds("forwarded", Transfer { bandwidth, ..host(Scenario::Forwarded, 1, 1_200_000) }, 0.35, 1.3);
}

/// Append streams timed out on any link slower than 512 KiB/s, and began again with the same entries. The link's queue
/// overflows, so one transfer's figures depend on which datagrams are dropped; this takes the median of several.
#[test]
fn an_append_stream_waits_for_a_slow_link_with_either_transport() {
    for datagrams in [true, false] {
        let bandwidth = Bandwidth { bytes_per_second: 100_000, queue_bytes: 10_000 };
        let transfer = |bytes| Transfer { datagrams, bandwidth, ..host(Scenario::AllSlow, 1, bytes) };
        let sizes = (484_000..=516_000).step_by(4_000);
        let mut runs: Vec<_> = sizes.map(|bytes| transfer(bytes).measure("append").unwrap()).collect();
        runs.sort_by(|one, other| one.sent.total_cmp(&other.sent));
        let median = runs[runs.len() / 2];
        assert!(median.speed >= 0.6 && median.sent <= 1.5, "{datagrams}: {runs:?}");
        assert!(runs.iter().all(|run| run.elections == 0), "{datagrams}: {runs:?}");
    }
}

/// The buffer of the stream holds seconds of data, during which the leader sees no progress.
#[test]
fn a_follower_catches_up_behind_a_large_socket_buffer() {
    let bandwidth = Bandwidth::lossless(100_000);
    holds("buffered", Transfer { datagrams: false, bandwidth, ..host(Scenario::Live, 4, 250_000) }, 0.3, 3.0);
}

#[test]
fn the_invariants_hold_under_faults_on_links_that_overflow() {
    for seed in 1..=4 {
        let plan = Plan {
            datagrams: seed % 2 == 0,
            bandwidth: Some(Bandwidth { bytes_per_second: 200_000, queue_bytes: 20_000 }),
            padding: 8_000,
            duration_ms: 4_000,
            faults: vec![
                Fault { at: 1_200, kind: Kind::Part { shape: Shape::Alone(Who::Leader), ms: 800 } },
                Fault { at: 2_800, kind: Kind::Crash { who: Who::Follower(0), power: true, down_ms: 500 } },
            ],
            ..Plan::calm(seed)
        };
        let report = runner::run_one(&plan, &runner::base(), "overflow").unwrap();
        assert_eq!(report.violation, None, "{plan}");
        assert!(report.counts.acknowledged > 0, "{plan}");
    }
}

#[test]
fn heavy_loss_causes_no_repeated_elections() {
    let (elections, writes) = links::elections(30, 2).unwrap();
    assert!(elections <= 1 && writes > 100, "{elections} elections, {writes} writes");
}
