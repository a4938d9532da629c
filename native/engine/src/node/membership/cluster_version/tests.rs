//! Whole clusters are in `tests/node/cluster_versions.rs`.

use super::*;

#[test]
fn a_new_cluster_starts_at_the_lowest_version_of_the_founders_that_answer() {
    let first = |ceiling, versions: &[Option<u16>]| {
        first_version(ceiling, &versions.iter().map(|version| (String::new(), *version)).collect())
    };
    let [next, later] = [BASELINE + 1, BASELINE + 2];
    assert_eq!(first(later, &[Some(later), Some(later), None]), later);
    assert_eq!(first(later, &[Some(later), Some(next), None]), next);
    assert_eq!(first(next, &[Some(later), Some(later)]), next, "a group follows the root group");
    assert_eq!(first(BASELINE, &[]), BASELINE);
}

/// The report used to wait for a moment without any lag, which never came under load.
#[test]
fn a_follower_blames_its_leader_once_it_has_caught_up_even_if_that_stays_ahead() {
    let start = Instant::now();
    let mut patience = Patience::default();
    assert!(!patience.has_run_out(None, 0, start), "it has not heard of any commit");
    assert!(!patience.has_run_out(Some(10), 11, start + RAISE), "the leader gets time to raise the version");
    assert!(patience.has_run_out(Some(500), 499, start + RAISE * 2));

    let mut patience = Patience::default();
    assert!(!patience.has_run_out(Some(900), 5, start));
    assert!(!patience.has_run_out(Some(900), 900, start + RAISE * 9), "the last entry may raise the version");
}
