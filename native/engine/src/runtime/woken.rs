//! A branch of `select!` that is polled only when it was woken.
//!
//! `select!` polls all its branches whenever one is woken. A node has more than a dozen, of which one is woken for each batch.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::task::AtomicWaker;

struct Bell {
    rung: AtomicBool,
    task: AtomicWaker,
}

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.rung.store(true, Ordering::Release);
        self.task.wake();
    }
}

/// The output of `future`, which is polled at first and then once after each time that it was woken.
pub async fn when_woken<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    let bell = Arc::new(Bell { rung: AtomicBool::new(true), task: AtomicWaker::new() });
    let waker = Waker::from(bell.clone());
    std::future::poll_fn(|context| {
        // First, as `AtomicWaker` demands: a ring after the check must find the task.
        bell.task.register(context.waker());
        if !bell.rung.swap(false, Ordering::AcqRel) {
            return Poll::Pending;
        }
        future.as_mut().poll(&mut Context::from_waker(&waker))
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt;
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_branch_is_polled_when_it_is_woken_and_not_when_another_is() {
        let (began, mut polls) = (Instant::now(), 0);
        let mut hour = pin!(sleep(Duration::from_secs(3600)));
        let quiet = std::future::poll_fn(|context| {
            polls += 1;
            hour.poll_unpin(context)
        });
        let busy = async {
            for _ in 0..100 {
                sleep(Duration::from_secs(60)).await;
            }
        };
        tokio::select! {
            biased;
            () = when_woken(quiet) => {}
            () = when_woken(busy) => {}
        }
        assert_eq!((began.elapsed().as_secs(), polls), (3600, 2));
    }
}
