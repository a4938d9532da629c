//! What a `crash-node` process sends its requests to.

use std::time::Duration;

use bytes::Bytes;
use quorate_engine::Failure;
use quorate_engine::client::Client;
use quorate_engine::machine::Outcome;
use quorate_engine::node::{Node, Reply};
use quorate_engine::session::Consistency;

pub enum Handle {
    Member(Node),
    Client(Client),
}

impl Handle {
    pub fn submit(&self, body: Bytes, timeout: Duration, reply: Reply) -> Result<u64, Failure> {
        match self {
            Handle::Member(node) => node.submit(body, timeout, reply),
            Handle::Client(client) => client.submit(body, timeout, reply),
        }
    }

    pub async fn write(&self, body: Bytes, timeout: Duration) -> Outcome {
        match self {
            Handle::Member(node) => node.write(body, timeout).await,
            Handle::Client(client) => client.write(body, timeout).await,
        }
    }

    pub async fn read(&self, consistency: Consistency, read: Bytes, timeout: Duration) -> Outcome {
        match self {
            Handle::Member(node) => node.read(consistency, read, timeout).await,
            Handle::Client(client) => client.read(consistency, read, timeout).await,
        }
    }

    pub fn status(&self) -> String {
        match self {
            Handle::Member(node) => node.status(),
            Handle::Client(client) => client.status(),
        }
    }

    pub fn close(&self) {
        match self {
            Handle::Member(node) => node.close(),
            Handle::Client(client) => client.close(),
        }
    }

    /// Fails with `Invalid` on a client.
    pub fn member(&self) -> Result<&Node, Failure> {
        match self {
            Handle::Member(node) => Ok(node),
            Handle::Client(_) => Err(Failure::invalid("This process is a client. Send the request to a member.")),
        }
    }
}
