//! The choice of a protocol version. The requests of `raw` are those of a client that knows only version 1.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use quorate_engine::client::Client;
use quorate_engine::config::ClientConfig;
use quorate_engine::limits::FRAME_BYTES_MAX;
use quorate_engine::protocol::{self, VERSION, Welcome};
use quorate_engine::session::Consistency;
use quorate_engine::transport::wire::{Duplex, Listener, Wire};
use quorate_engine::{Code, Failure};
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex, split};

use super::pipelining::{ROUND_TRIP, far_client, slowest_of_staggered_writes};
use super::support::{LAYOUTS, LONG, TOKEN, client_config, increment, lock, run};
use crate::support::Events;
use crate::support::fleet::{client_address, pass};
use crate::support::network::APP;

/// Refuses other versions than 1 as release 0.4.0 does, until it is upgraded.
#[derive(Clone)]
struct OldServer {
    wire: Arc<dyn Wire>,
    upgraded: Arc<AtomicBool>,
    /// The version of each connection's first frame.
    offered: Arc<Mutex<Vec<u8>>>,
}

impl OldServer {
    async fn serve(self, mut client: Duplex, mut server: Duplex) -> io::Result<()> {
        let mut header = [0; 7];
        client.reader.read_exact(&mut header).await?;
        self.offered.lock().push(header[5]);
        if header[5] != 1 && !self.upgraded.load(Ordering::Relaxed) {
            let message = "Client protocol version 2 is not supported, only 1. Upgrade Quorate.";
            let (_inbound, mut outbound) = protocol::open(client, FRAME_BYTES_MAX);
            return Ok(outbound.goodbye(&Failure::new(Code::Refused, message)).await?);
        }
        server.writer.write_all(&header).await?;
        tokio::select! {
            copied = tokio::io::copy(&mut client.reader, &mut server.writer) => copied.map(drop),
            copied = tokio::io::copy(&mut server.reader, &mut client.writer) => copied.map(drop),
        }
    }
}

impl Wire for OldServer {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Duplex>> {
        let old = self.clone();
        let server = self.wire.connect(address);
        let (near, far) = duplex(64 << 10);
        let side = |(reader, writer)| Duplex { reader: Box::new(reader), writer: Box::new(writer), remote: "a".into() };
        Box::pin(async move {
            tokio::spawn(old.serve(side(split(far)), server.await?));
            Ok(side(split(near)))
        })
    }

    fn listen(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        self.wire.listen(address)
    }
}

#[test]
fn a_client_falls_back_to_version_1_and_tries_2_again_with_its_next_connection() {
    run(LAYOUTS[0], async |fleet| {
        let old = OldServer { wire: fleet.network.wire(APP), upgraded: Arc::default(), offered: Arc::default() };
        let mut config = ClientConfig::new(APP, vec![client_address("a")]);
        config.token = Some(TOKEN.into());
        let client = Client::start_inline(config, Arc::new(Events::default()), Arc::new(old.clone())).unwrap();
        client.barrier(Consistency::Linearizable, LONG).await.unwrap();
        lock(&client).await;
        pass(15).await;
        assert_eq!(fleet.count_at("a", "lock").await, 1);
        old.upgraded.store(true, Ordering::Relaxed);
        fleet.network.cut(APP);
        increment(&client).await.unwrap();
        assert_eq!(*old.offered.lock(), [2, 1, 2]);
    });
}

#[test]
fn in_version_1_a_client_keeps_one_batch_in_flight() {
    run(LAYOUTS[0], async |fleet| {
        fleet.network.set_latency(far_client);
        let old = OldServer { wire: fleet.network.wire(APP), upgraded: Arc::default(), offered: Arc::default() };
        let client = Client::start_inline(client_config(&["a"]), Arc::new(Events::default()), Arc::new(old)).unwrap();
        client.barrier(Consistency::Linearizable, LONG).await.unwrap();
        assert!(slowest_of_staggered_writes(&client, "n").await > ROUND_TRIP * 3 / 2);
    });
}

#[test]
fn a_server_refuses_a_future_version_in_its_own_newest() {
    run(LAYOUTS[0], async |fleet| {
        let connection = fleet.network.wire(APP).connect(&client_address("a")).await.unwrap();
        let (mut inbound, mut outbound) = protocol::open(connection, FRAME_BYTES_MAX);
        outbound.speak(VERSION + 1);
        outbound.push(&"a future hello").unwrap();
        outbound.flush().await.unwrap();
        assert_eq!(inbound.next::<Welcome>().await.unwrap_err().code, Code::Refused);
        assert_eq!(inbound.version(), Some(VERSION));
    });
}
