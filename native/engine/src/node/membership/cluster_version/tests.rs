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
