//! An export from a backup file has the keys that a restore of it would serve.

use std::collections::BTreeSet;
use std::path::Path;

use bytes::Bytes;
use quorate_engine::codec::{Reader, put_bytes};
use quorate_engine::kv::op::{Lifetime, Txn};
use quorate_engine::session::Op;
use quorate_engine::{Code, Failure, archive};

use super::support::{ACCOUNTS, LONG, assert_refused, layout, running};
use crate::support::fleet::{Fleet, pause, simulate};

#[derive(Debug, Default)]
struct Exported {
    /// Key, value and expiry.
    entries: Vec<[String; 3]>,
    pages: usize,
    /// It had to finish a transaction.
    replayed: bool,
}

fn export(file: &Path, prefix: &str) -> Result<Exported, Failure> {
    let session = archive::open(file);
    let scratch = tempfile::tempdir().unwrap();
    let mut request = Vec::new();
    put_bytes(&mut request, scratch.path().to_str().unwrap().as_bytes());
    put_bytes(&mut request, prefix.as_bytes());
    let mut exported = Exported::default();
    let mut more = true;
    while more {
        let mut page = Reader::new(session.control(Op::Export, Bytes::from(std::mem::take(&mut request)))?.into());
        (more, exported.pages) = (page.u8()? == 1, exported.pages + 1);
        while page.remaining() > 0 {
            exported.entries.push([page.text()?, page.text()?, page.text()?]);
        }
    }
    exported.replayed = scratch.path().read_dir().unwrap().next().is_some();
    Ok(exported)
}

fn keys(file: &Path, prefix: &str) -> Vec<String> {
    export(file, prefix).unwrap().entries.into_iter().map(|[key, ..]| key).collect()
}

/// Returns whether the export had to finish a transaction.
async fn assert_same_as_restored(fleet: &Fleet, file: &Path) -> bool {
    let Exported { entries, replayed, .. } = export(file, "").unwrap();
    let mut restored = fleet.restored(file).await;
    let mut served = Vec::new();
    assert_eq!(restored.total().await, 0);
    for key in ACCOUNTS {
        served.push([key.to_owned(), restored.get(key).await.unwrap(), "\u{1}{}".to_owned()]);
    }
    restored.close_each("a").await;
    assert_eq!(entries, served);
    replayed
}

#[test]
fn transactions_in_progress_are_whole_or_absent() {
    simulate(async {
        let mut fleet = running("a", layout(&["g", "n"])).await;
        fleet.total().await;
        let mut files = Vec::new();
        let backups = async {
            for delay in 0..12 {
                pause(delay).await;
                files.push(fleet.backup().await);
            }
        };
        fleet.under_load(backups).await;
        fleet.close_each("a").await;
        let mut replayed = BTreeSet::new();
        for file in files {
            replayed.insert(assert_same_as_restored(&fleet, &file).await);
        }
        assert!(replayed.contains(&true), "no backup had a decided but unfinished transaction");
    });
}

#[test]
fn every_key_appears_once_in_any_phase_of_a_split() {
    simulate(async {
        let mut fleet = running("a", None).await;
        fleet.total().await;
        let mut files = Vec::new();
        let mut phases = BTreeSet::new();
        let backups = async {
            while fleet.a().split_status().is_some() || fleet.a().partitions().len() < 2 {
                match fleet.a().split_status().filter(|split| phases.insert((split.partition, split.phase))) {
                    Some(_) => files.push(fleet.backup().await),
                    None => pause(1).await,
                }
            }
        };
        fleet.under_load(async { tokio::join!(biased; fleet.split("n"), backups) }).await;
        // Partition 3 lies between the other two.
        fleet.split("g").await;
        files.push(fleet.backup().await);
        fleet.close_each("a").await;
        assert!(phases.contains(&(0, "purging")) && phases.contains(&(1, "purging")), "{phases:?}");
        for file in files {
            assert_same_as_restored(&fleet, &file).await;
        }
    });
}

#[test]
fn a_prefix_comes_in_pages_with_its_expiries_and_damage_yields_nothing() {
    simulate(async {
        let mut fleet = running("a", layout(&["p/c"])).await;
        for key in ["p", "p/a", "p/b", "p/c", "p0"] {
            fleet.write(Txn::put(key, "v".repeat(600_000))).await;
        }
        for (key, life) in
            [("t/1", Lifetime::Ttl(60_000)), ("t/2", Lifetime::Until(1 << 50)), ("t/3", Lifetime::Session)]
        {
            fleet.write(Txn::put_for(key, "", life)).await;
        }
        pause(10_000).await;
        let file = fleet.backup().await;
        fleet.close_each("a").await;

        assert_eq!(keys(&file, "p/"), ["p/a", "p/b", "p/c"]);
        assert!(keys(&file, "q").is_empty() && export(&file, "p").unwrap().pages > 2);
        let expiries = Vec::from_iter(export(&file, "t/").unwrap().entries.into_iter().map(|[.., expiry]| expiry));
        let ttl: u64 = expiries[0].trim_start_matches("\u{1}{:ttl-ms ").trim_end_matches('}').parse().unwrap();
        assert!((48_000..=52_000).contains(&ttl), "{ttl}");
        assert_eq!(expiries[1..], [format!("\u{1}{{:expires-at {}}}", 1_u64 << 50), "\u{1}{:ephemeral? true}".into()]);

        let whole = std::fs::read(&file).unwrap();
        let mut flipped = whole.clone();
        flipped[whole.len() - 100] ^= 1;
        for damaged in [&flipped[..], &whole[..whole.len() - 1], &whole[..whole.len() / 2], &[]] {
            std::fs::write(&file, damaged).unwrap();
            assert_eq!(export(&file, "p/a").unwrap_err().code, Code::Corrupt);
        }
    });
}

#[test]
fn a_snapshot_is_read_unless_it_lacks_partitions() {
    simulate(async {
        let mut fleet = running("a", None).await;
        let newest = |fleet: &Fleet| {
            let files = fleet.dir("a").join("group-0/snapshots").read_dir().unwrap().map(|file| file.unwrap().path());
            files.filter(|file| file.extension().is_some_and(|ending| ending == "snap")).max().unwrap()
        };
        fleet.total().await;
        fleet.a().snapshot(LONG).await.unwrap();
        assert_eq!(keys(&newest(&fleet), ""), ACCOUNTS);

        fleet.split("n").await;
        let file = fleet.backup().await;
        fleet.close_each("a").await;
        let mut restored = fleet.restored(&file).await;
        restored.total().await;
        restored.close_each("a").await;
        assert_refused(export(&newest(&restored), ""), "lacks the partitions");
    });
}
