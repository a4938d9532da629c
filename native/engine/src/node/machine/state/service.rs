//! Whether a replica is out of service: it has stopped applying, cannot load a snapshot, or has a wrong state.
//!
//! Such a replica refuses barriers, submissions and clients, and leads only if no other can. It still votes and stores
//! the log.

use quorate_base::error::{Code, Failure};
use quorate_base::runtime::watch;

/// Why a replica is out of service; none while it serves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Causes {
    /// It applies nothing more until it is restarted.
    stopped: Option<Failure>,
    /// Its machine fails, for example to load a snapshot, or for lack of memory. It returns once an attempt succeeds.
    failing: Option<Failure>,
    /// A majority agrees on another state. It keeps applying, and returns once it agrees too.
    diverged: Option<Failure>,
}

impl Causes {
    /// The error for the requests that it refuses.
    pub fn refusal(&self) -> Option<Failure> {
        self.first().cloned()
    }

    fn first(&self) -> Option<&Failure> {
        self.stopped.as_ref().or(self.failing.as_ref()).or(self.diverged.as_ref())
    }
}

/// See the module.
#[derive(Default)]
pub struct Service(watch::Sender<Causes>);

fn refusal(cause: &str) -> Failure {
    Failure::new(Code::Unavailable, format!("This server is out of service. {cause}"))
}

impl Service {
    /// The error for the requests that this replica refuses; `None` while it serves.
    pub fn refusal(&self) -> Option<Failure> {
        self.0.borrow().refusal()
    }

    /// Fails with the [`Service::refusal`].
    pub fn check(&self) -> Result<(), Failure> {
        self.refusal().map_or(Ok(()), Err)
    }

    /// Whether the replica is out of service.
    pub fn is_out(&self) -> bool {
        self.0.borrow().first().is_some()
    }

    /// Whether the replica's state is known to be wrong.
    pub fn has_diverged(&self) -> bool {
        self.0.borrow().diverged.is_some()
    }

    /// The refusal, if the replica has stopped applying.
    pub fn stopped(&self) -> Option<Failure> {
        self.0.borrow().stopped.clone()
    }

    /// Notes that the replica has stopped applying. Only the first `cause` counts, and `report` gets its refusal before
    /// anyone else sees it.
    pub fn stop(&self, cause: &str, report: impl FnOnce(&Failure)) {
        self.0.send_if_modified(|causes| {
            let is_first = causes.stopped.is_none();
            if is_first {
                report(causes.stopped.insert(refusal(cause)));
            }
            is_first
        });
    }

    /// Notes the `cause` of the machine's last failure, or that it works again.
    pub fn set_failing(&self, cause: Option<&str>) {
        let failing = cause.map(refusal);
        self.0.send_if_modified(|causes| std::mem::replace(&mut causes.failing, failing.clone()) != failing);
    }

    /// Notes the `cause` of a confirmed divergence, or that there is none.
    pub fn set_diverged(&self, cause: Option<&str>) {
        let diverged = cause.map(refusal);
        self.0.send_if_modified(|causes| std::mem::replace(&mut causes.diverged, diverged.clone()) != diverged);
    }

    /// Completes once the replica has stopped applying.
    pub async fn until_stopped(&self) {
        drop(self.subscribe().wait_for(|causes| causes.stopped.is_some()).await);
    }

    /// Follows the changes.
    pub fn subscribe(&self) -> watch::Receiver<Causes> {
        self.0.subscribe()
    }
}
