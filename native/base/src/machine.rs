//! The interface between the engine and a state machine.
//!
//! The engine calls a machine from one thread only (`node::applier`), in log order, each command once. With the
//! commands it passes *bookkeeping*: small key-value pairs (applied position, membership, session table) that a
//! durable machine must store atomically with the effects of the same call, and return at the next start.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt, ready};
use serde::{Deserialize, Serialize};

use crate::command::CommandId;
use crate::error::{Code, Failure};
use crate::rope::Rope;

/// A committed command; each is passed once, in log order.
#[derive(Clone, Debug)]
pub struct Committed {
    /// Its identity.
    pub id: CommandId,
    /// True when this process submitted it: a local caller waits for the result.
    pub local: bool,
    /// The user-visible index: counts commands from 1, the same on every node.
    pub index: u64,
    /// Raft term of the entry that carried it.
    pub term: u64,
    /// The leader's wall-clock time for its batch, in milliseconds since 1970.
    pub time_ms: u64,
    /// The leader's monotonic time for its batch, in milliseconds; only in a store, and not in old logs.
    pub stamp_ms: Option<u64>,
    /// The cluster version at its place in the log, by whose rules it is applied.
    pub cluster_version: u16,
    /// The leader's random number for its batch.
    pub seed: u64,
    /// The caller's bytes.
    pub body: Bytes,
}

/// Called when a machine fails between two calls; from any thread, must not block.
pub type Alarm = Box<dyn Fn() + Send + Sync>;

/// Receives the 64-bit digest of a state and the processor time it took; called from any thread, must not block.
pub type Digested = Box<dyn FnOnce(u64, Duration) + Send>;

/// A change of the effective machine version, see `NodeConfig::machine_version`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionChange {
    /// The version so far.
    pub from: u32,
    /// The version from now on.
    pub to: u32,
    /// Whether the state must be migrated. It must not be when an empty cluster starts at `to`, or when it came from a
    /// snapshot of that version.
    pub migrate: bool,
}

/// Receives the outcome of [`StateMachine::try_migration`]; called from any thread, must not block.
pub type Tried = Box<dyn FnOnce(Result<(), Failure>) + Send>;

/// A bookkeeping key and its new value (`None` removes it).
pub type Note = (Vec<u8>, Option<Vec<u8>>);

/// All bookkeeping of a machine, keys and values.
pub type Notes = Vec<(Vec<u8>, Vec<u8>)>;

/// The outcome of one command in the machine's own encoding, or why the machine refused it. A refusal is a normal
/// outcome: deterministic, and the same on every replica.
pub type Outcome = Result<Bytes, Failure>;

/// Takes a large outcome as soon as it is made, and returns what stands for it in [`Applied::Now`].
pub type Keeper<'a> = &'a mut dyn FnMut(&Committed, Rope) -> Outcome;

/// Stands for an outcome that there was no memory to keep.
pub fn no_result() -> Failure {
    let message = "The command was executed, but its result was dropped, because too many large results were waiting. \
                   Its conditions may not have held. Read the data to see its effect, and keep fewer commands with \
                   large results in flight.";
    Failure::new(Code::NoResult, message)
}

/// The result of [`StateMachine::apply`].
#[derive(Debug)]
pub enum Applied {
    /// Done: one outcome for each command, in order.
    Now(Vec<Outcome>),
    /// Accepted: the host applies them later and acknowledges by index (see `hosted`).
    Later,
    /// Only part was accepted, for lack of room: repeat the same call once the machine has
    /// [settled](StateMachine::settled).
    Full,
}

/// A consistent view of the machine's state at one index, which can be written while the machine continues.
pub trait Frozen: Send {
    /// Completes when the state can be written; fails when that is impossible. Awaited once, before
    /// [`Frozen::write_to`].
    fn ready(&mut self) -> BoxFuture<'_, Result<(), Failure>> {
        ready(Ok(())).boxed()
    }

    /// Writes the whole state to `out`. Called once, on a separate thread; may take long.
    fn write_to(self: Box<Self>, out: &mut dyn io::Write) -> Result<(), Failure>;
}

/// A replicated state machine. `Err` from any method means that the *machine* is broken (its disk, its host), never
/// that a command was refused. The node then stops applying and reports it in its status, but keeps voting.
pub trait StateMachine: Send + 'static {
    /// The bookkeeping stored with the current state; empty for a machine without state.
    fn load_notes(&mut self) -> Result<Notes, Failure>;

    /// Applies `commands` (possibly none) and stores `notes`, atomically.
    fn apply(&mut self, commands: &[Committed], notes: &[Note]) -> Result<Applied, Failure>;

    /// [`StateMachine::apply`] for a caller that bounds the memory for outcomes. A machine whose outcomes can be much
    /// larger than its commands passes the large ones to `keep`.
    fn apply_keeping(&mut self, commands: &[Committed], notes: &[Note], _keep: Keeper) -> Result<Applied, Failure> {
        self.apply(commands, notes)
    }

    /// A view of the current state. Must be cheap: it must not delay applies.
    fn freeze(&mut self) -> Result<Box<dyn Frozen>, Failure>;

    /// Replaces the whole state by what [`Frozen::write_to`] wrote elsewhere, and the bookkeeping by `notes`. A crash
    /// must leave the old state, the new one, or a machine that knows that it is empty. `index` is the user-visible
    /// index of the snapshot. Durable on return if [`StateMachine::checkpoint`] makes this machine durable.
    fn install(&mut self, index: u64, payload: &mut dyn io::Read, notes: &[(Vec<u8>, Vec<u8>)]) -> Result<(), Failure>;

    /// Passes `done` a digest of the current state, immediately or later. Equal states must give equal digests on
    /// every replica, however they came about (also through a snapshot), and different states different ones.
    /// Replicas compare digests to detect differences. A machine without digests drops `done` and is not compared.
    fn digest(&mut self, done: Digested) {
        drop(done);
    }

    /// Makes `change.to` the effective version, and migrates the state if `change` says so. A machine that stores its
    /// state must store the result atomically with the notes of the next [`StateMachine::apply`]. After a failure the
    /// node is out of service until it is restarted.
    fn change_version(&mut self, _change: VersionChange) -> Result<(), Failure> {
        Ok(())
    }

    /// The commands from here on were logged under `cluster_version`. It is 0 until the first call.
    fn set_cluster_version(&mut self, _cluster_version: u16) {}

    /// Returns to the initial state of the machine's code. Called before an empty cluster gets its first version, if
    /// the state came from a snapshot, which code without a version took of its own initial state.
    fn reset(&mut self) {}

    /// Tells `done`, immediately or later, whether the current state could be migrated as `change` says and then
    /// written to a snapshot. Must neither change the state nor delay applies.
    fn try_migration(&mut self, _change: VersionChange, done: Tried) {
        done(Ok(()));
    }

    /// Completes when the work that the last [`StateMachine::apply`], [`StateMachine::install`] or
    /// [`StateMachine::change_version`] left to others is done: a host has made room, has installed, or has migrated.
    /// Awaited after each such successful call, on the applying thread, whose only timers are those of
    /// [`crate::runtime::worker`]. Fails as the call would have.
    fn settled(&mut self) -> BoxFuture<'_, Result<(), Failure>> {
        ready(Ok(())).boxed()
    }

    /// The size of the state in bytes, which is about that of a snapshot, if the machine knows it at no cost.
    fn data_bytes(&self) -> Option<u64> {
        None
    }

    /// Sets an `alarm` to be called when the machine fails between two calls; the next call, even an empty
    /// [`StateMachine::apply`], then returns the reason. Machines that fail only during calls need not implement it.
    fn on_failure(&mut self, alarm: Alarm) {
        drop(alarm);
    }

    /// How to reopen this machine after a failure. `None` when the failed call can simply be repeated.
    fn reviver(&self) -> Option<Box<dyn Reviver>> {
        None
    }

    /// Makes everything applied so far durable. Does nothing when the machine stores nothing durably and is rebuilt
    /// from snapshot and log.
    fn checkpoint(&mut self) -> Result<(), Failure>;
}

/// Reopens a machine that failed (because of a full disk, say) and was dropped.
pub trait Reviver: Send {
    /// The machine as stored on disk, possibly in an older state: [`StateMachine::load_notes`] tells, and the engine
    /// applies again what is missing. Readers see nothing until it has caught up. Fails as opening it does.
    fn revive(&mut self) -> Result<Box<dyn StateMachine>, Failure>;
}
