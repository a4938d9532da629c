//! Under load, a leader confirms reads with the voters that answered first. Time is simulated.

use std::time::Duration;

use quorate_engine::session::Consistency;
use tokio::time::Instant;

use crate::support::fleet::run;

#[test]
fn reads_hardly_wait_when_the_voter_that_answered_first_falls_silent() {
    run(async |fleet| {
        fleet.start_voters().await;
        let [leader, one, other] = fleet.roles();
        for silent in [one, other] {
            let read = || fleet.node(leader).barrier(Consistency::Linearizable, Duration::from_secs(9));
            for _ in 0..3 {
                read().await.unwrap();
            }
            fleet.network.hold(silent, leader);
            let began = Instant::now();
            for _ in 0..100 {
                read().await.unwrap();
            }
            assert!(began.elapsed() <= Duration::from_millis(5), "{:?}", began.elapsed());
            fleet.network.heal();
        }
    });
}
