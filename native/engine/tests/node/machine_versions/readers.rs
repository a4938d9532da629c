//! Whether a majority of the voters can read a tag.

use tokio::time::Instant;

use super::counter::{run, version};

#[test]
fn a_tag_counts_only_if_a_majority_is_known_to_read_it() {
    run(async |fleet| {
        fleet.tune = |config| {
            let tags: &[&str] = match config.name.as_str() {
                "a" => &["my/money", "my/rare"],
                "b" => &["my/money"],
                _ => &[],
            };
            config.machine_readers = tags.iter().map(|tag| tag.to_string()).collect();
        };
        fleet.deploy("abc", version(0)).await;
        fleet.add("c").await;
        for (tag, expected) in [("my/money", true), ("my/rare", false), ("my/unknown", false)] {
            assert_eq!(fleet.node("c").majority_reads(tag).await, Ok(expected), "{tag}");
        }

        fleet.kill("b").await;
        crate::support::fleet::pass(2).await;
        assert_eq!(fleet.node("c").majority_reads("my/money").await, Ok(true), "as b last reported");
        let asked = Instant::now();
        for _ in 0..1_000 {
            assert_eq!(fleet.node("c").majority_reads("my/rare").await, Ok(false));
        }
        assert!(asked.elapsed().as_secs() < 1, "a silent voter is not waited for each time");

        fleet.deploy("c", version(0)).await;
        fleet.add("c").await;
        assert_eq!(fleet.node("c").majority_reads("my/money").await, Ok(true), "as b reported before the restart");
    });
}
