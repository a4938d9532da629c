//! The router with a window that the test answers.

use quorate_base::command::BatchBuilder;
use quorate_base::error::Code;

use super::*;

/// An undivided store whose window takes only 250 bytes.
#[derive(Default)]
struct Narrow(Pending);

impl Sender for Narrow {
    fn id(&self) -> u64 {
        1
    }

    fn routes(&self) -> Arc<Routes> {
        Arc::default()
    }

    fn window(&self, _: u16) -> &Pending {
        &self.0
    }

    fn admit(&self, _: u16, body: &Bytes) -> Result<Needs, Failure> {
        if self.0.in_flight().1 + body.len() <= 250 {
            Ok(Needs::NOTHING)
        } else {
            Err(Failure::new(Code::Overloaded, "full"))
        }
    }

    fn can_reach(&self, _: u16) -> bool {
        true
    }

    fn has_session(&self, _: u16) -> bool {
        false
    }

    fn keep_session(&self, _: u16) {}
}

#[tokio::test(start_paused = true)]
async fn held_requests_keep_their_order_if_they_overflow_the_window() {
    let router = Router::default();
    let sender = Narrow::default();
    let mut sent = Vec::new();
    sender.0.identify(1, 1);
    sender.0.reach(Needs::version(quorate_base::cluster_version::BASELINE));
    router.state.lock().holds.insert(0, Hold::default());
    let bodies = [("a", 150), ("b", 150), ("ready", 0)]
        .map(|(key, size)| Bytes::from(Txn::put(key, vec![0; size]).encode().unwrap()));
    for body in &bodies {
        router.submit(&sender, (body.clone(), None), Duration::from_secs(600), Reply::Observer).unwrap();
    }
    for _ in 0..2 {
        Dispatch { state: &mut router.state.lock(), sender: &sender, wake: &router.wake }.turn();
        let mut batch = BatchBuilder::default();
        sender.0.take(10, 1_000, Instant::now(), &mut batch).unwrap();
        let commands = batch.finish(0, 0).decode().unwrap().commands;
        sender.0.resolve(commands.iter().map(|command| (command.id.sequence, 1, Ok(Bytes::new()))));
        sent.extend(commands.into_iter().map(|command| command.body));
        tokio::time::advance(Duration::from_secs(1)).await;
    }
    assert_eq!(sent, bodies);
}
