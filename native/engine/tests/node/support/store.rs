//! Shorthands for using the store of a [`Fleet`]. Requests go through "a" unless they name a server.

use std::time::Duration;

use quorate_engine::kv::op::{CountAnswer, GetAnswer, Read, Txn, TxnOutcome, Written};
use quorate_engine::machine::Outcome;
use quorate_engine::node::Node;
use quorate_engine::session::Consistency;

use super::fleet::Fleet;

const LONG: Duration = Duration::from_secs(120);

pub fn command(txn: &Txn) -> bytes::Bytes {
    txn.encode().unwrap().into()
}

pub fn outcome(answer: Outcome) -> TxnOutcome {
    TxnOutcome::decode(answer.unwrap()).unwrap()
}

pub fn number(answer: Outcome) -> i64 {
    let [Written::Number(number)] = outcome(answer).results[..] else { panic!("not the result of an add") };
    number
}

impl Fleet {
    pub fn a(&self) -> &Node {
        self.node("a")
    }

    pub async fn write(&self, txn: Txn) -> TxnOutcome {
        outcome(self.a().write(command(&txn), LONG).await)
    }

    pub async fn put(&self, key: &'static str, value: &'static str) -> u64 {
        self.write(Txn::put(key, value)).await.revision
    }

    pub async fn put_at(&self, server: &str, key: &str) -> u64 {
        outcome(self.node(server).write(command(&Txn::put(key.to_owned(), "")), LONG).await).revision
    }

    pub async fn get(&self, key: &'static str) -> Option<String> {
        let answer = self.a().read(Consistency::Linearizable, Read::Get { key: key.into() }.encode().into(), LONG);
        let entry = GetAnswer::decode(answer.await.unwrap()).unwrap().found?;
        Some(String::from_utf8(entry.value.into()).unwrap())
    }

    pub async fn count(&self) -> u64 {
        self.count_at("a", "").await
    }

    pub async fn count_at(&self, server: &str, prefix: &'static str) -> u64 {
        let read = Read::Count { prefix: prefix.into() }.encode().into();
        CountAnswer::decode(self.node(server).read(Consistency::Linearizable, read, LONG).await.unwrap()).unwrap().count
    }
}
