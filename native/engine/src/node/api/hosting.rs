//! What the host of an application's state machine asks of its node, and reports to it.

use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use quorate_base::command::CommandId;
use quorate_base::error::Failure;
use quorate_base::machine::Outcome;
use quorate_session::pending::{Reply, later};
use quorate_session::requests::Effect;
use quorate_session::session::Polled;

use super::Node;
use crate::hosted::Host;
use crate::node::machine::readers;
use crate::node::machine::visibility::Visibility;

impl Node {
    fn host(&self) -> Result<&Host, Failure> {
        let host = self.core.host.as_deref();
        host.ok_or_else(|| Failure::invalid("This node's state machine does not run in the host."))
    }

    /// For the host of a hosted machine: polls its records and reports how far it has applied, see [`Session::poll`].
    /// Returns `Closed` if the machine is not hosted.
    ///
    /// [`Session::poll`]: quorate_session::session::Session::poll
    pub fn poll_host(&self, out: &mut [u8], acknowledged: u64, wait: Duration) -> Polled {
        let Some(host) = &self.core.host else { return Polled::Closed };
        let _clock = self.clock();
        host.acknowledge(acknowledged);
        let moved = self.core.host_applied.send_if_modified(|applied| {
            let moved = acknowledged > *applied;
            *applied = acknowledged.max(*applied);
            moved
        });
        if moved {
            self.core.pending.acknowledge(acknowledged);
        }
        host.poll(out, wait)
    }

    /// The host of a hosted machine finished the snapshot, installation or migration `ticket`; an error says why it
    /// failed. Fails with `Invalid` when nobody waits for it.
    pub fn host_finished(&self, ticket: u64, outcome: Result<(), Failure>) -> Result<(), Failure> {
        self.host()?.finished(ticket, outcome)
    }

    /// The host of a hosted machine computed the digest of its state at `index`, which took `took` of processor time.
    /// Fails with `Invalid` when nobody waits for it.
    pub fn host_digested(&self, index: u64, digest: u64, took: Duration) -> Result<(), Failure> {
        self.host()?.digested(index, digest, took)
    }

    /// Passes on a hosted machine's `outcome` for a command that [is a client's](CommandId::is_client).
    pub fn host_result(&self, id: CommandId, outcome: Outcome) {
        self.core.applier.clients.fill(vec![(id, outcome)]);
    }

    /// As [`Node::host_digested`], for a digest that depends on the application's code. An upgrade may change it for
    /// the same state, so it is compared only with those of the same code.
    pub fn host_digested_with_code(&self, index: u64, digest: u64, took: Duration) -> Result<(), Failure> {
        self.core.applier.divergence.own.mark_code_dependent(index);
        self.host_digested(index, digest, took)
    }

    /// What the host may do with its state after the command `applied`.
    pub fn visibility(&self, applied: u64) -> Visibility {
        Visibility::of(&self.core, applied)
    }

    /// Takes this replica out of service while its host recovers from a failure of its own, or with `None` puts it
    /// back. `cause` is as for [`Node::stop_applying`].
    pub fn set_failing(&self, cause: Option<&str>) {
        self.core.applier.service.set_failing(cause);
    }

    /// The host has applied the command `index`. Unlike [`Node::poll_host`], this is for a thread that never runs the
    /// state machine, and so can tell at which command that is stuck.
    pub fn host_reached(&self, index: u64) {
        let _clock = self.clock();
        self.core.host.iter().for_each(|host| host.note_progress(index));
    }

    /// Takes this replica out of service until it is restarted, because its state machine cannot apply the next command
    /// as the other members do. `cause` appears in the status and in errors: it should name the remedy, and must not
    /// quote the state.
    pub fn stop_applying(&self, cause: &str) {
        self.core.applier.stop_applying(cause);
    }

    /// Whether a majority of the voters is known to have `tag` in [`crate::NodeConfig::machine_readers`]. Takes a few
    /// election timeouts if some do not answer. Fails with `Closed`, `Overloaded`.
    pub fn majority_reads(&self, tag: &str) -> BoxFuture<'static, Result<bool, Failure>> {
        later(|reply| self.begin_majority_reads(tag.into(), reply)).map(|answer| Ok(answer?[..] == [1])).boxed()
    }

    /// As [`Node::majority_reads`]; `reply` gets one byte.
    pub(crate) fn begin_majority_reads(&self, tag: String, reply: Reply) -> Result<u64, Failure> {
        let ticket = self.open_request(readers::time_limit(&self.core) * 2, reply, Effect::Report)?;
        let core = self.core.clone();
        self.spawn(async move {
            let known = readers::majority_reads(&core, &tag).await;
            core.answer(ticket, Ok(Bytes::from(vec![u8::from(known)])));
        });
        Ok(ticket)
    }
}
