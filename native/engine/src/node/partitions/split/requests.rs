//! Requests to split, to check a split, and to cancel one. A recorded plan proceeds even if its caller stops waiting.

use std::sync::Arc;

use bytes::Bytes;
use quorate_base::codec::Reader;
use quorate_base::error::{Code, Failure};
use quorate_base::machine::Outcome;
use quorate_base::planted::{self, Defect};
use quorate_base::runtime::chance::wall_ms;
use quorate_session::access::TOKENS_PREFIX;
use quorate_session::partitions::map::{Control, Map};
use quorate_session::partitions::placement::{self, Servers};
use quorate_session::partitions::splits::{Begin, Phase, Step};
use quorate_session::partitions::{SplitOptions, hex};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::rules;
use crate::node::core::Core;
use crate::node::partitions::calls;
use crate::node::topology::zones;

/// See [`crate::node::Node::split`] and the methods after it.
pub enum SplitRequest {
    Split(Vec<u8>, SplitOptions),
    Check(Vec<u8>, SplitOptions),
    Cancel,
}

impl SplitRequest {
    /// From the body of [`quorate_session::session::Kind::Split`].
    pub fn decode(body: Bytes) -> Result<SplitRequest, Failure> {
        let mut reader = Reader::new(body);
        let request = match reader.u8()? {
            0 => SplitRequest::Split,
            1 => SplitRequest::Check,
            2 => return Ok(SplitRequest::Cancel),
            other => return Err(Failure::invalid(format!("There is no split operation {other}."))),
        };
        let force = reader.u8()? == 1;
        let replicas = reader.u8()?.into();
        let key = reader.bytes()?;
        let mut everywhere = Vec::new();
        while reader.remaining() > 0 {
            everywhere.push(reader.bytes()?.to_vec());
        }
        Ok(request(key.to_vec(), SplitOptions { force, replicas, everywhere }))
    }
}

/// Carries `request` out, retrying until `deadline`.
pub async fn serve(core: &Arc<Core>, request: SplitRequest, deadline: Instant) -> Outcome {
    if !core.is_store() || core.config.group.is_some() {
        return Err(Failure::invalid("Only a node's key-value store can be split, not a group or a state machine."));
    }
    let mut call =
        Call { core, plan: None, waiting: core.catching_up().unwrap_or_else(|| "No majority answered.".into()) };
    // Just before the request's own deadline, whose failure would not give the reason.
    let outcome = timeout_at(deadline - calls::RETRY, call.run(&request)).await;
    outcome.unwrap_or_else(|_| {
        Err(match call.plan {
            Some(_) => Failure::new(Code::Timeout, format!("{} See :split in the status.", call.waiting)),
            None => Failure::new(Code::Unavailable, format!("Nothing was changed. {}", call.waiting)),
        })
    })
}

/// Proposes a split at `key`, which takes effect unless `map` has changed.
pub(super) async fn begin(core: &Arc<Core>, map: &Map, key: &[u8], voters: &Servers) -> Result<Arc<Map>, Failure> {
    let layout = map.layout.clone();
    let servers = placement::for_child(map, voters, &zones::known(core));
    let begin = Begin { epoch: map.epoch, time_ms: wall_ms(), key: key.to_vec(), layout, servers };
    calls::control(core, Control::BeginSplit(begin)).await
}

struct Call<'a> {
    core: &'a Arc<Core>,
    /// Once the request may have had an effect: the lowest id that its plan can have.
    plan: Option<u64>,
    /// What to say at the deadline.
    waiting: String,
}

/// `None` while the map has to change first.
type Attempt = Result<Option<Outcome>, Failure>;

impl Call<'_> {
    async fn run(&mut self, request: &SplitRequest) -> Outcome {
        let core = self.core;
        let mut placed = core.applier.placed.subscribe();
        loop {
            drop(placed.borrow_and_update());
            match self.attempt(request).await {
                Ok(Some(outcome)) => return outcome,
                Ok(None) => drop(timeout(core.call_timeout(), placed.changed()).await),
                Err(failure) if calls::is_retryable(&failure) || failure.code == Code::Overloaded => {
                    self.waiting = failure.message;
                    sleep(core.partition_poll_interval()).await;
                }
                Err(failure) => return Err(failure),
            }
        }
    }

    async fn attempt(&mut self, request: &SplitRequest) -> Attempt {
        calls::catch_up(self.core).await?;
        self.core.check_layout()?;
        match request {
            SplitRequest::Split(key, options) => self.split(&self.map(options)?, key, options.force).await,
            SplitRequest::Check(key, options) => self.check(&self.map(options)?, key).await,
            SplitRequest::Cancel => self.cancel().await,
        }
    }

    /// The map, with the layout of `options` if this is the store's first split.
    fn map(&self, options: &SplitOptions) -> Result<Map, Failure> {
        let mut layout = options.layout();
        // The client port reads the access tokens from the root group.
        if !layout.everywhere.iter().any(|prefix| TOKENS_PREFIX.starts_with(prefix)) {
            layout.everywhere.push(TOKENS_PREFIX.to_vec());
        }
        layout.validate()?;
        match self.core.map().map(Arc::unwrap_or_clone) {
            Some(map) if map.routes().partitions() > 0 => Ok(map),
            Some(map) => Ok(Map { layout, ..map }),
            None if self.core.config.partitions.is_none() => Ok(Map::undivided(layout)),
            None => Err(Failure::new(Code::Unavailable, "The partitions have not been bootstrapped yet.")),
        }
    }

    async fn check(&self, map: &Map, key: &[u8]) -> Attempt {
        if starting_at(map, key).is_some() || map.splits.running_at(key).is_some() {
            return Ok(Some(Ok(Bytes::new())));
        }
        rules::check_key(map, key)?;
        rules::check_use(self.core, map, key).await?;
        Ok(Some(Ok(rules::differences(map, key).join("\n").into())))
    }

    async fn split(&mut self, map: &Map, key: &[u8], force: bool) -> Attempt {
        if let Some(plan) = map.splits.running_at(key) {
            (self.plan, self.waiting) = (Some(plan.id), "The split has not finished yet, and continues.".into());
            return Ok(None);
        }
        if let Some(number) = starting_at(map, key) {
            return Ok(Some(Ok(Bytes::copy_from_slice(&number.to_le_bytes()))));
        }
        if let Some((cancelled, id)) = map.splits.cancelled.as_ref().zip(self.plan)
            && cancelled.key == key
            && cancelled.id >= id
        {
            return Ok(Some(Err(Failure::new(Code::Unavailable, cancelled.to_string()))));
        }
        rules::check_key(map, key)?;
        if let Some(other) = &map.splits.current {
            self.waiting = format!("The split at #x{} must finish first.", hex(&other.key));
            return Ok(None);
        }
        let voters = rules::check_use(self.core, map, key).await?;
        let differences = rules::differences(map, key);
        if !force && !differences.is_empty() {
            return Err(Failure::invalid(format!(
                "Nothing was changed. Confirm this split with :force? true (--force) if you accept the \
                 following:\n- {}",
                differences.join("\n- ")
            )));
        }
        (self.plan, self.waiting) = (Some(map.splits.last_id + 1), "The split may have begun.".into());
        begin(self.core, map, key, &voters).await.map(|_| None)
    }

    async fn cancel(&mut self) -> Attempt {
        let splits = self.core.map().map(|map| map.splits.clone()).unwrap_or_default();
        let too_late = || Failure::invalid("The split has reached its cutover and cannot be cancelled: let it finish.");
        let Some(plan) = splits.current.filter(|plan| self.plan.is_none_or(|id| id == plan.id)) else {
            if self.plan.is_some() && self.plan != splits.cancelled.map(|cancelled| cancelled.id) {
                return Err(too_late());
            }
            return Ok(Some(Ok(vec![self.plan.is_some().into()].into())));
        };
        self.plan = Some(plan.id);
        let ignored = plan.phase == Phase::Sealing && planted::is(Defect::SplitCancelledAfterSeal);
        match if ignored { Phase::Copying } else { plan.phase } {
            Phase::Copying => drop(calls::control(self.core, Control::Split(plan.id, Step::Cancel)).await?),
            Phase::Clearing => self.waiting = "The split is cancelled, and its copy is still being deleted.".into(),
            Phase::Sealing | Phase::Purging => return Err(too_late()),
        }
        Ok(None)
    }
}

/// The partition whose split key is `key`.
fn starting_at(map: &Map, key: &[u8]) -> Option<u16> {
    map.routes().in_key_order().into_iter().skip(1).find_map(|(number, start)| (start == key).then_some(number))
}
