//! The API of 0.5.0: clients and sessions.

use std::fmt::Debug;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use quorate_engine::{Code, Failure, NodeConfig, client, config, kv, machine, node, session};

fn client_client_type() {
    let _: fn(config::ClientConfig, Arc<dyn node::Observer>) -> Result<client::Client, Failure> = client::Client::start;
    let _: fn(config::ClientConfig, Arc<dyn node::Observer>, _) -> Result<client::Client, Failure> =
        client::Client::start_inline;
    let _: fn(&client::Client, Bytes, Duration, node::Reply) -> Result<u64, Failure> = client::Client::submit;
    let _: fn(&client::Client, Bytes, Duration) -> BoxFuture<'static, machine::Outcome> = client::Client::write;
    let _: fn(&client::Client, session::Consistency, Bytes, Duration) -> BoxFuture<'static, machine::Outcome> =
        client::Client::read;
    let _: fn(&client::Client, session::Consistency, Duration) -> BoxFuture<'static, Result<u64, Failure>> =
        client::Client::barrier;
    let _: fn(&client::Client, u64, bool, &[u8], Arc<dyn kv::WatchSink>) -> Result<u64, Failure> =
        client::Client::watch;
    let _: fn(&client::Client, u64) = client::Client::unwatch;
    let _: fn(&client::Client, u64) -> node::Fate = client::Client::outcome;
    let _: fn(&client::Client, Result<&str, &str>) = client::Client::supply_token;
    let _: fn(&client::Client) -> u64 = client::Client::id;
    let _: fn(&client::Client) -> String = client::Client::status;
    let _: fn(&client::Client) -> client::Status = client::Client::report;
    let _: fn(&client::Client) -> Option<String> = client::Client::gateway;
    let _: fn(&client::Client) -> Option<Failure> = client::Client::failure;
    let _: fn(&client::Client) -> (Duration, u64) = client::Client::session_left;
    let _: fn(&client::Client) = client::Client::close;
    async fn close_inline(this: &client::Client) {
        let _: () = client::Client::close_inline(this).await;
    }
    implements!(client::Client: Send, Sync);
}

fn client_status_type() {
    readable!(client::Status {
        name: String,
        id: u64,
        group: Option<String>,
        closed: bool,
        connected: bool,
        gateway: Option<String>,
        leader: Option<String>,
        term: u64,
        cluster_id: Option<String>,
        index: u64,
        level: u16,
        machine: Option<String>,
        members: Vec<(String, String, bool)>,
        in_flight: usize,
        reconnects: u64,
        problem: Option<String>,
        discovered: Option<Vec<String>>,
        failed: Option<Code>,
    });
    implements!(client::Status: Clone, Debug, Default, Display, Send, Sync);
}

fn session_kind_type() {
    exhaustive!(session::Kind {
        Command,
        Read,
        Barrier,
        Membership,
        Snapshot,
        Ask,
        Rebuild,
        Move,
        Backup,
        MemberReports,
        Compact,
        RecoverPartition,
        Split,
        ConfirmTokens,
    });
    let _ = session::Kind::ALL;
    implements!(session::Kind: Copy, Debug, Eq, Send, Sync);
}

fn session_consistency_type() {
    exhaustive!(session::Consistency { Linearizable, Lease, Local });
    let _ = session::Consistency::ALL;
    implements!(session::Consistency: Copy, Debug, Eq, Send, Sync);
}

fn session_queue_type() {
    exhaustive!(session::Queue { Events, Apply });
    let _ = session::Queue::ALL;
    implements!(session::Queue: Copy, Debug, Eq, Send, Sync);
}

fn session_op_type() {
    // Every release has added operations, so a program that matches on them needs a wildcard.
    variants!(session::Op {
        Status,
        Outcome,
        SnapshotDone,
        InstallDone,
        Watch,
        Unwatch,
        Metrics,
        Identity,
        Answered,
        Deliver,
        Gather,
        Digested,
        History,
        StateBefore,
        SnapshotPath,
        Explain,
        SubmitAll,
        HandOver,
        Advertise,
        Progress,
        RecordBackup,
        ReadBackup,
        Verify,
        Describe,
        Recover,
        Restore,
        ConfirmCopy,
        Export,
        ExportAt,
        Parameters,
        Results,
        TryRead,
        CatchUp,
        Tokens,
        Authorize,
        TrackLock,
        ClaimLock,
        ObserveLock,
        ForgetLock,
        SessionAlive,
        Written,
        Probe,
        Contact,
        CoordinationUsage,
        SupplyToken,
        WatchFrom,
        TakeChanges,
    });
    let _ = session::Op::ALL;
    implements!(session::Op: Copy, Debug, Eq, Send, Sync);
}

fn session_polled_type() {
    exhaustive!(session::Polled {
        Bytes(usize), NeedsBytes(usize), Closed,
    });
    implements!(session::Polled: Copy, Debug, Eq, Send, Sync);
}

fn session_session_type() {
    implemented!(session::Session {
        fn submit(&self, _: session::Kind, _: Bytes, _: Duration) -> Result<u64, Failure>;
        fn poll(&self, _: session::Queue, _: &mut [u8], _: u64, _: Duration) -> session::Polled;
        fn control(&self, _: session::Op, _: Bytes) -> Result<Vec<u8>, Failure>;
        fn close(&self);
    } provided {
        fn start_group(&self, _: NodeConfig) -> Result<Arc<dyn session::Session>, Failure>;
    });
}
