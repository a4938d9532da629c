//! Finds out whether a majority of the voters can read a tag that this server cannot.
//!
//! If it can, an entry with that tag fails on this server alone, which must stop rather than diverge. Otherwise the
//! entry just fails, so that no entry can stop the whole cluster. A server that stops saves the answers, because it
//! meets the entry again after a restart, when some of those voters may be down.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quorate_base::error::Failure;
use quorate_base::runtime::durable::blocking;
use quorate_raft::raft_types::Member;
use tokio::time::{Instant, sleep, timeout};

use super::{Question, ask};
use crate::node::core::Core;
use crate::node::machine::state::upgrade::Readers;
use crate::node::peers::messages::{decode, encode};

/// How long an answer counts. A voter's readers change when it is restarted.
const ANSWER_TTL: Duration = Duration::from_secs(1);
/// A silent voter is not asked again for this many times as long as it was waited for, because applying waits too.
const SILENCE_TTL_WAITS: u32 = 10;
const WAIT_MIN: Duration = Duration::from_secs(2);
const RETRY: Duration = Duration::from_millis(100);

/// The longest that [`majority_reads`] takes.
pub fn time_limit(core: &Core) -> Duration {
    core.call_timeout().max(WAIT_MIN)
}

/// Whether a majority of the voters is known to have a reader for `tag`.
pub async fn majority_reads(core: &Arc<Core>, tag: &str) -> bool {
    // Not the consensus core's, which may not run yet while the log is replayed.
    let membership = core.applier.membership();
    let voters: Vec<(u64, &Member)> =
        membership.voter_ids().filter_map(|id| Some((id, membership.get_node(&id)?))).collect();
    if let Err(failure) = recall(core).await {
        tracing::warn!("{}Cannot read which tags the voters had: {failure}", core.config.of_group());
    }
    core.upgrade.readers.lock().retain(|id, _| voters.iter().any(|(voter, _)| voter == id));
    let mut answers: FuturesUnordered<_> = voters.iter().map(|(id, member)| reads(core, *id, member, tag)).collect();
    let majority = voters.len() / 2 + 1;
    let mut reading = 0;
    while reading < majority && reading + answers.len() >= majority {
        reading += usize::from(answers.next().await == Some(true));
    }
    if reading >= majority
        && let Err(failure) = save(core).await
    {
        tracing::warn!("{}Cannot record which tags the voters have: {failure}", core.config.of_group());
    }
    reading >= majority
}

/// Each voter's Raft id and tags.
type Saved = Vec<(u64, Vec<String>)>;

/// Starts from the saved answers, as expired ones, unless there are newer.
async fn recall(core: &Arc<Core>) -> Result<(), Failure> {
    if !core.upgrade.readers.lock().is_empty() {
        return Ok(());
    }
    let owner = core.clone();
    let Some(encoded) = blocking(move || owner.data.lock().load_readers()).await? else { return Ok(()) };
    let saved: Saved = decode(&encoded)?;
    let expired = saved.into_iter().map(|(id, tags)| (id, Readers { tags, expires: Instant::now() }));
    core.upgrade.readers.lock().extend(expired);
    Ok(())
}

async fn save(core: &Arc<Core>) -> Result<(), Failure> {
    let saved: Saved = core.upgrade.readers.lock().iter().map(|(id, known)| (*id, known.tags.clone())).collect();
    let encoded = encode(&saved)?;
    let owner = core.clone();
    blocking(move || owner.data.lock().save_readers(&encoded)).await
}

/// Whether the voter `id` has a reader for `tag`, or had one when it last answered.
async fn reads(core: &Arc<Core>, id: u64, member: &Member, tag: &str) -> bool {
    let is_fresh = core.upgrade.readers.lock().get(&id).is_some_and(|known| Instant::now() < known.expires);
    if !is_fresh {
        let answer = timeout(time_limit(core), fetch(core, id, member)).await.ok();
        let ttl = if answer.is_some() { ANSWER_TTL } else { time_limit(core) * SILENCE_TTL_WAITS };
        let mut readers = core.upgrade.readers.lock();
        let tags = answer.or_else(|| readers.remove(&id).map(|known| known.tags)).unwrap_or_default();
        readers.insert(id, Readers { tags, expires: Instant::now() + ttl });
    }
    core.upgrade.readers.lock().get(&id).is_some_and(|known| known.tags.iter().any(|known| known == tag))
}

async fn fetch(core: &Arc<Core>, id: u64, member: &Member) -> Vec<String> {
    loop {
        match ask(core, id, member, Question::Readers).await {
            Ok(tags) => return tags,
            Err(failure) => tracing::debug!("Asking {} for its readers again: {failure}", member.name),
        }
        sleep(RETRY).await;
    }
}
