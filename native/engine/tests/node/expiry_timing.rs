//! Keys expire eventually and never early, in virtual time, across leader changes and restarts.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use crate::support::inline::{Dice, Memory, NAMES, SlowSync, TIMEOUT, config};
use quorate_engine::disk::OsDisk;
use quorate_engine::hosted::Bounds;
use quorate_engine::kv::op::{Lifetime, Read, ScanAnswer, Txn};
use quorate_engine::node::{Machine, Node};
use quorate_engine::session::Consistency;
use quorate_engine::surroundings::{Surroundings, enter};
use tokio::time::{Instant, sleep};

/// A key's expected lifetime.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Term {
    /// At least until then.
    Until(Instant),
    /// As long as this start of this node.
    With(usize, u64),
    ForEver,
}

struct Story<'a> {
    root: &'a Path,
    wire: Memory,
    dice: Arc<Dice>,
    /// Each node, while it runs, and how often it was started.
    nodes: Vec<(Option<Node>, u64)>,
    keys: BTreeMap<String, Term>,
    written: usize,
}

impl Story<'_> {
    fn below(&self, bound: u64) -> u64 {
        (self.dice.roll() >> 20) % bound
    }

    async fn start(&mut self, index: usize) {
        let around = Surroundings {
            wire: Arc::new(self.wire.clone()),
            disk: Arc::new(OsDisk),
            delays: Arc::new(SlowSync),
            host_bounds: Bounds::default(),
        };
        let observer = Arc::new(crate::support::Events::default());
        let node = Node::start_inline(config(self.root, NAMES[index]), Machine::KeyValue, observer, around).await;
        self.nodes[index] = (Some(node.unwrap()), self.nodes[index].1 + 1);
    }

    fn running(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|index| self.nodes[*index].0.is_some()).collect()
    }

    fn node(&self, index: usize) -> &Node {
        self.nodes[index].0.as_ref().unwrap()
    }

    async fn write(&mut self, index: usize, key: String, term: Term, txn: Txn) {
        match self.node(index).write(txn.encode().unwrap().into(), TIMEOUT).await {
            Ok(_) => drop(self.keys.insert(key, term)),
            // It may have taken effect or not.
            Err(_) => drop(self.keys.remove(&key)),
        }
    }

    async fn act(&mut self) {
        let running = self.running();
        let index = running[self.below(running.len() as u64) as usize];
        self.written += 1;
        let key = format!("{:04}", self.written);
        match self.below(20) {
            0..9 => {
                let ms = self.below(6_000);
                let until = Instant::now() + Duration::from_millis(ms);
                let txn = Txn::put_for(key.clone(), "v", Lifetime::Ttl(ms));
                self.write(index, key, Term::Until(until), txn).await;
            }
            9..13 => {
                let txn = Txn::put_for(key.clone(), "v", Lifetime::Session);
                self.write(index, key, Term::With(index, self.nodes[index].1), txn).await;
            }
            13..15 => {
                let Some(key) = self.keys.keys().nth(self.below(9) as usize).cloned() else { return };
                self.write(index, key.clone(), Term::ForEver, Txn::put(key, "v")).await;
            }
            15..18 => drop(self.node(index).transfer_leader(NAMES[index], Duration::from_secs(5)).await),
            _ if running.len() < NAMES.len() => {
                let stopped = (0..NAMES.len()).find(|index| !running.contains(index)).unwrap();
                self.start(stopped).await;
            }
            _ => {
                let node = self.nodes[index].0.take().unwrap();
                node.close_inline().await;
            }
        }
    }

    /// The keys that are there. Checks that the others may be gone.
    async fn poll(&mut self) -> BTreeSet<String> {
        let read = Read::Scan { prefix: "".into(), after: None, limit: 0, keys_only: true };
        let node = self.node(self.running()[0]);
        let answer = node.read(Consistency::Linearizable, read.encode().into(), TIMEOUT).await.unwrap();
        let entries = ScanAnswer::decode(answer).unwrap().entries;
        let found: BTreeSet<String> =
            entries.into_iter().map(|entry| String::from_utf8(entry.key.to_vec()).unwrap()).collect();
        let gone: Vec<String> = self.keys.keys().filter(|key| !found.contains(*key)).cloned().collect();
        for key in gone {
            let term = self.keys.remove(&key).unwrap();
            let over = match term {
                Term::Until(until) => until <= Instant::now(),
                Term::With(index, start) => self.nodes[index].0.is_none() || self.nodes[index].1 != start,
                Term::ForEver => false,
            };
            assert!(over, "{key} ended early: {term:?} at {:?}", Instant::now());
        }
        // Of a write without an answer it is not known whether its key is there.
        found.into_iter().filter(|key| self.keys.contains_key(key)).collect()
    }

    /// What must be there when nothing has happened for long.
    fn lasting(&self) -> BTreeSet<String> {
        let lasts = |term: &Term| match term {
            Term::Until(_) => false,
            Term::With(index, start) => self.nodes[*index].0.is_some() && self.nodes[*index].1 == *start,
            Term::ForEver => true,
        };
        self.keys.iter().filter(|(_, term)| lasts(term)).map(|(key, _)| key.clone()).collect()
    }
}

fn run(seed: u64) {
    let root = tempfile::tempdir().unwrap();
    let dice = Arc::new(Dice(AtomicU64::new(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1)));
    let _chance = enter(dice.clone());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let nodes = NAMES.iter().map(|_| (None, 0)).collect();
        let wire = Memory::default();
        let keys = BTreeMap::new();
        let mut story = Story { root: root.path(), wire, dice, nodes, keys, written: 0 };
        for index in 0..NAMES.len() {
            story.start(index).await;
        }
        for _ in 0..150 {
            sleep(Duration::from_millis(story.below(600))).await;
            story.act().await;
            story.poll().await;
        }
        sleep(Duration::from_secs(30)).await;
        let found = story.poll().await;
        assert_eq!(found, story.lasting(), "seed {seed}");
    });
}

#[test]
fn nothing_ends_early_and_everything_in_the_end() {
    (1..=2).for_each(run);
}
