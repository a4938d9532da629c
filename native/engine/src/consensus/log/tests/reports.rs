//! Who learns that entries are durable, and when. The tests play the writer.

use std::sync::Arc;

use parking_lot::Mutex;

use super::super::Answerer;
use super::super::state::{Operation, Shared};
use super::*;
use crate::base::error::Failure;

/// The entries for which a leader waits.
struct Waiting(Mutex<Vec<Entry>>);

impl Answerer for Waiting {
    fn answer(&self, durable: &dyn Fn(&Entry) -> bool) -> bool {
        self.0.lock().extract_if(.., |entry| durable(entry)).count() > 0
    }

    fn is_awaited(&self) -> bool {
        !self.0.lock().is_empty()
    }
}

fn awaited(entries: &[Entry]) -> (Shared, Arc<Waiting>) {
    let (shared, waiting) = (Shared::new(Default::default(), 1 << 20), Arc::new(Waiting(entries.to_vec().into())));
    shared.reports.begin_with(Arc::<Waiting>::downgrade(&waiting));
    (shared, waiting)
}

/// Queues `entry`, and returns what openraft would hear.
async fn queue(shared: &Shared, entry: &Entry) -> OneshotReceiverOf<TypeConfig, std::io::Result<()>> {
    let (done, report) = TypeConfig::oneshot();
    let operation = Operation::Append { records: Vec::new(), tail: entry.log_id, done: IOFlushed::signal(done) };
    shared.submit(|state| state.append(vec![entry.clone()]).map(|()| operation)).await.unwrap();
    report
}

async fn batch(shared: &Shared) -> Vec<Operation> {
    shared.take(1, Duration::from_millis(20)).await
}

#[tokio::test]
async fn an_entry_that_arrives_during_a_sync_is_not_answered_after_it() {
    let sent = entries(1, 0..=1);
    let (shared, waiting) = awaited(&sent);
    let mut report = queue(&shared, &sent[0]).await;
    let written = batch(&shared).await;
    drop(queue(&shared, &sent[1]).await);
    shared.complete(written, &Ok(()));
    assert_eq!(*waiting.0.lock(), sent[1..]);
    report.try_recv().expect("not postponed, since somebody waits").unwrap();
}

#[tokio::test]
async fn nothing_is_answered_after_a_failed_sync() {
    let sent = entries(1, 0..=0);
    let (shared, waiting) = awaited(&sent);
    let mut report = queue(&shared, &sent[0]).await;
    shared.complete(batch(&shared).await, &Err(Failure::internal("on fire")));
    assert_eq!(*waiting.0.lock(), sent);
    report.try_recv().unwrap().unwrap_err();
}

#[tokio::test]
async fn an_equal_entry_from_another_request_is_not_answered() {
    let (shared, waiting) = awaited(&[entry(1, 0, 10)]);
    drop(queue(&shared, &entry(1, 0, 10)).await);
    shared.complete(batch(&shared).await, &Ok(()));
    assert!(waiting.is_awaited());
}

#[tokio::test(start_paused = true)]
async fn a_postponed_report_is_made_when_the_writer_is_idle() {
    let sent = entries(1, 0..=0);
    let (shared, _waiting) = awaited(&sent);
    let mut report = queue(&shared, &sent[0]).await;
    shared.complete(batch(&shared).await, &Ok(()));
    report.try_recv().expect_err("postponed");
    assert!(tokio::time::timeout(Duration::from_secs(1), batch(&shared)).await.is_err());
    report.try_recv().unwrap().unwrap();
}
