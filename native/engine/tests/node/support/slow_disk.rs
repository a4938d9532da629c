//! A disk on which one stage of work takes as long as the test says.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use quorate_engine::surroundings::{Delays, Stage};
use tokio::time::Instant;

use super::fleet::pause;

#[derive(Clone, Default)]
pub struct Disk(Arc<Mutex<Option<(Stage, Duration)>>>);

impl Disk {
    pub fn set(&self, delay: Option<(Stage, Duration)>) {
        *self.0.lock() = delay;
    }
}

impl Delays for Disk {
    fn pass(&self, stage: Stage) -> BoxFuture<'static, ()> {
        let disk = self.clone();
        let begun = Instant::now();
        let is_held = move || disk.0.lock().is_some_and(|(slow, takes)| slow == stage && begun.elapsed() < takes);
        Box::pin(async move {
            while is_held() {
                pause(50).await;
            }
        })
    }
}
