//! Which split keys are refused, and which need the operator's confirmation.

use std::sync::Arc;

use futures_util::future::join_all;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::PARTITIONS_MAX;
use quorate_session::partitions::map::Map;
use quorate_session::partitions::placement::{Health, Servers};
use quorate_session::partitions::{Routes, hex, split_keys};
use quorate_store::kv::op::SplitQuery;

use super::groups::{Group, span};
use crate::node::core::Core;
use crate::node::partition_service::Request;
use crate::node::partitions::calls;
use crate::node::peers::messages::decode;

/// Every server and client holds all split keys.
pub const KEY_BYTES_MAX: usize = 256;

const DIVIDING: [&str; 8] = [
    "A split cannot be undone.",
    "History, replay and raft/snapshot! stop working. Backups keep working.",
    "Each partition counts its own revisions, so revisions of keys in different partitions cannot be compared.",
    "Scans, counts and watches are consistent and ordered only within each partition. A watch across partitions \
     cannot start from a revision, and a prefix across partitions cannot be declared or guarded. Such a watch \
     resumes from a cursor, and the next field of /_changes becomes a string.",
    "Transactions across partitions, including writes with :while, stay atomic but take three commits instead of \
     one. Watches and local reads see each partition's part separately.",
    "A process's pipelined writes keep their order only within a partition. While transactions across partitions \
     use that partition, only writes that share a key do.",
    "A process has a session in each partition, so it can lose its ephemeral keys in one and keep them in another.",
    "raft/outcome returns :unknown for a write that timed out.",
];

/// What will differ after a split at `key`.
pub fn differences(map: &Map, key: &[u8]) -> Vec<String> {
    let routes = map.routes();
    let mut lines = Vec::new();
    if routes.partitions() == 0 {
        lines.extend(DIVIDING.map(String::from));
        lines.push(format!(
            "Each key is stored on at most {} of the servers, and needs a majority of those. Other servers and read \
             replicas read it over the network. Locks, queues and logs stay on every server.",
            map.layout.replicas
        ));
    }
    let prefix = split_keys::permitted(&routes, key);
    if prefix != key {
        lines.push(format!(
            "The keys that start with #x{} will span partitions. A distributed map or set that the split key cuts can \
             no longer be opened, and later splits at this depth need no confirmation.",
            hex(prefix)
        ));
    }
    lines
}

/// Fails with `Invalid` unless `key` can be a split key, whatever the store holds.
pub fn check_key(map: &Map, key: &[u8]) -> Result<(), Failure> {
    if !(1..=KEY_BYTES_MAX).contains(&key.len()) {
        return Err(Failure::invalid(format!("A split key must have 1 to {KEY_BYTES_MAX} bytes, not {}.", key.len())));
    }
    if map.layout.everywhere.iter().any(|prefix| key.starts_with(prefix)) {
        return Err(Failure::invalid(format!(
            "The key #x{} is replicated to every server, like locks and queues: choose another split key.",
            hex(key)
        )));
    }
    check_room(&map.routes())
}

/// Fails with `Invalid` if there can be no more partitions.
pub fn check_room(routes: &Routes) -> Result<(), Failure> {
    if usize::from(routes.partitions()) < PARTITIONS_MAX {
        return Ok(());
    }
    Err(Failure::invalid(format!(
        "The store has {PARTITIONS_MAX} partitions, which is the limit. Add servers to spread them further."
    )))
}

/// Fails with `Invalid` if a split at `key` would cut something that is in use. Returns the voters.
pub async fn check_use(core: &Arc<Core>, map: &Map, key: &[u8]) -> Result<Servers, Failure> {
    let parent = Group { core, number: map.routes().owner(key) };
    let cut = |prefix: &[u8], what: &str, remedy: &str| {
        let key = hex(key);
        let prefix = hex(prefix);
        Failure::invalid(format!("The key #x{key} is inside #x{prefix}, {what}: split at that prefix, or {remedy}."))
    };
    let poll = poll_members(core, key).await?;
    if let Some((prefix, server)) = poll.open {
        let what = format!("a distributed map or set that is open on {server:?} or one of its clients");
        return Err(cut(&prefix, &what, "at a key after it"));
    }
    if let Some(prefix) = declared_around(parent, key).await? {
        return Err(cut(&prefix, "a declared prefix", "undeclare it"));
    }
    let obstacle: Option<String> = parent.query(&SplitQuery::Obstacle { span: span(map.moved_by(key)) }).await?;
    obstacle.map_or(Ok(poll.voters), |reason| Err(Failure::invalid(reason)))
}

/// The longest prefix of `key` that cuts nothing and needs no confirmation.
pub async fn shorten(parent: Group<'_>, routes: &Routes, key: &[u8]) -> Result<Vec<u8>, Failure> {
    let key = split_keys::permitted(routes, &key[..key.len().min(KEY_BYTES_MAX)]);
    let key = declared_around(parent, key).await?.unwrap_or_else(|| key.to_vec());
    Ok(poll_members(parent.core, &key).await?.open.map_or(key, |(prefix, _)| prefix))
}

async fn declared_around(parent: Group<'_>, key: &[u8]) -> Result<Option<Vec<u8>>, Failure> {
    parent.query(&SplitQuery::DeclaredAround { key: key.to_vec() }).await
}

#[derive(Default)]
struct Poll {
    voters: Servers,
    /// The shortest open prefix around the key, and a server that has it open.
    open: Option<(Vec<u8>, String)>,
}

/// A member that is down does not prevent a split: its watches continue in both partitions.
async fn poll_members(core: &Arc<Core>, key: &[u8]) -> Result<Poll, Failure> {
    let members = core.applier.membership();
    let mut asked = Vec::new();
    for (_, member) in members.nodes() {
        asked.push(calls::call(core, &member.name, Request::OpenAround(key.to_vec()), core.call_timeout()));
    }
    let answers = join_all(asked).await;
    let mut poll = Poll::default();
    for ((id, member), answer) in members.nodes().zip(answers) {
        if members.voter_ids().any(|voter| voter == *id) {
            poll.voters.insert(member.name.clone(), if answer.is_ok() { Health::Up } else { Health::Down });
        }
        match answer {
            Ok(answer) => {
                let open = decode::<Option<Vec<u8>>>(&answer)?.map(|prefix| (prefix, member.name.clone()));
                poll.open = poll.open.into_iter().chain(open).min();
            }
            Err(failure) if failure.code == Code::Invalid => return Err(failure),
            Err(failure) => tracing::debug!("{} did not say what it has open: {failure}", member.name),
        }
    }
    Ok(poll)
}
