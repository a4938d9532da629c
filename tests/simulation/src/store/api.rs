//! What members and remote clients have in common, so that one workload runs on both.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use quorate_engine::Failure;
use quorate_engine::client::Client;
use quorate_engine::kv::WatchSink;
use quorate_engine::machine::Outcome;
use quorate_engine::node::{Node, Reply};
use quorate_engine::session::Consistency;
use tokio::sync::oneshot;

use super::locks::Locks;

/// See the module.
pub trait Store: Send + Sync {
    fn write(&self, body: Bytes, timeout: Duration) -> BoxFuture<'static, Outcome>;
    fn read(&self, consistency: Consistency, body: Bytes, timeout: Duration) -> BoxFuture<'static, Outcome>;
    fn watch(&self, from: u64, key: &[u8], sink: Arc<dyn WatchSink>) -> Result<(), Failure>;
    fn locks(&self) -> Locks;
    /// A linearizable barrier.
    fn barrier(&self, timeout: Duration) -> BoxFuture<'static, Result<u64, Failure>>;
    /// Submits a command to a state machine that may be hosted. The result may be empty.
    fn reduce(&self, body: Bytes, timeout: Duration) -> BoxFuture<'static, Outcome> {
        self.write(body, timeout)
    }
    /// What the JVM does after it has acquired a lock or a job.
    fn catch_up(&self) {}
}

impl Store for Node {
    fn write(&self, body: Bytes, timeout: Duration) -> BoxFuture<'static, Outcome> {
        Node::write(self, body, timeout)
    }

    fn read(&self, consistency: Consistency, body: Bytes, timeout: Duration) -> BoxFuture<'static, Outcome> {
        Node::read(self, consistency, body, timeout)
    }

    fn watch(&self, from: u64, key: &[u8], sink: Arc<dyn WatchSink>) -> Result<(), Failure> {
        Node::watch(self, from, false, key, sink).map(drop)
    }

    fn locks(&self) -> Locks {
        Locks::new(|notices| self.coordinator(notices))
    }

    fn barrier(&self, timeout: Duration) -> BoxFuture<'static, Result<u64, Failure>> {
        Node::barrier(self, Consistency::Linearizable, timeout)
    }

    fn reduce(&self, body: Bytes, timeout: Duration) -> BoxFuture<'static, Outcome> {
        let (reply, answer) = oneshot::channel();
        let submitted = self.submit(body, timeout, Reply::Call(Box::new(|outcome| drop(reply.send(outcome)))));
        // A host answers its callers itself. The engine drops the reply when the host has applied the command.
        Box::pin(async move {
            submitted?;
            answer.await.unwrap_or(Ok(Bytes::new()))
        })
    }

    fn catch_up(&self) {
        Node::catch_up(self);
    }
}

impl Store for Client {
    fn write(&self, body: Bytes, timeout: Duration) -> BoxFuture<'static, Outcome> {
        Client::write(self, body, timeout)
    }

    fn read(&self, consistency: Consistency, body: Bytes, timeout: Duration) -> BoxFuture<'static, Outcome> {
        Client::read(self, consistency, body, timeout)
    }

    fn watch(&self, from: u64, key: &[u8], sink: Arc<dyn WatchSink>) -> Result<(), Failure> {
        Client::watch(self, from, false, key, sink).map(drop)
    }

    fn locks(&self) -> Locks {
        Locks::new(|notices| self.coordinator(notices))
    }

    fn barrier(&self, timeout: Duration) -> BoxFuture<'static, Result<u64, Failure>> {
        Client::barrier(self, Consistency::Linearizable, timeout)
    }
}
