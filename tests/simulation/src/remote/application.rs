//! An application: one client process after another, each with its own runtime.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_engine::Failure;
use quorate_engine::client::Client;
use quorate_engine::config::{ClientConfig, MachineKind};
use quorate_engine::machine::Outcome;
use quorate_engine::node::{LeaderEvent, Observer};
use quorate_engine::surroundings::enter;
use quorate_linear::rng::Rng;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::records::{Losses, Recorder};
use crate::bank::Teller;
use crate::chance::NodeChance;
use crate::disk::Power;
use crate::driver::Run;
use crate::invariants::Violation;
use crate::network::{Network, SimWire};
use crate::plan::Plan;
use crate::store::locks::Locks;
use crate::world::Shared;

/// After a pause, a client gets this long to notice the deadlines that have passed.
const RESUME_MS: u64 = 50;
const SESSION_MS: u64 = 1_000;

/// Times are in ms since the run began.
pub struct Application {
    /// Its number on the network, after those of the hosts.
    pub(super) endpoint: usize,
    pub(super) process: Option<Process>,
    pub(super) down_until: u64,
    pub(super) paused_until: u64,
    pub(super) idle_until: u64,
    pub(super) flapping_until: u64,
    pub(super) rng: Rng,
}

pub(super) struct Process {
    pub client: Arc<Client>,
    pub locks: Locks,
    pub recorder: Recorder,
    /// The client's id for each open watch, by the place of its record.
    pub watches: BTreeMap<usize, u64>,
    pub closing: Option<JoinHandle<()>>,
    chance: Arc<NodeChance>,
    /// Its start on the run's clock and on its own.
    started: (u64, Instant),
    runtime: Runtime,
}

impl Observer for Recorder {
    fn completed(&self, outcomes: Vec<(u64, Outcome)>) {
        if !outcomes.is_empty() {
            self.record(|_| Err(Violation::new("answered_once", format!("nobody waits for {outcomes:?}"))));
        }
    }

    fn leader(&self, event: &LeaderEvent) {
        self.note(format_args!("{:?}: leader {:?} in term {}", event.cause, event.new_leader, event.term));
    }
}

impl Application {
    pub fn all(plan: &Plan) -> Vec<Application> {
        let one = |number: usize| Application {
            endpoint: plan.hosts.len() + number,
            process: None,
            down_until: 0,
            paused_until: 0,
            // The other clients of the liveness mode do only what their probes do.
            idle_until: if plan.liveness.is_some() && number > 0 { u64::MAX } else { 0 },
            flapping_until: 0,
            rng: Rng::new(plan.seed).split(2_000 + number as u64),
        };
        (0..plan.fleet.map_or(0, |fleet| fleet.applications)).map(one).collect()
    }

    fn start(&mut self, plan: &Plan, network: &Network, shared: &Shared) -> Result<(), Failure> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.map_err(|error| Failure::io("Starting a runtime", &error))?;
        let chance = NodeChance::new(Rng::new(self.rng.next_u64()), 0);
        let power = Power::new();
        let wire = Arc::new(SimWire { network: network.clone(), node: self.endpoint, power: power.clone() });
        let recorder = Recorder::new(shared.clone(), power);
        recorder.note(format_args!("starts as application {}", self.endpoint - plan.hosts.len()));
        let servers: Vec<String> = (0..plan.hosts.len()).map(super::address).collect();
        let mut config = ClientConfig::new(format!("c{}", recorder.process), servers);
        (config.token, config.insecure) = (Some(super::TOKEN.into()), true);
        // The promise of the liveness mode is about the default sessions.
        if plan.liveness.is_none() {
            config.session_ms = SESSION_MS;
        }
        if plan.hosting.is_some() {
            config.machine = MachineKind::Hosted;
        }
        let (client, begun) = {
            let _entered = (enter(chance.clone()), runtime.enter());
            (Arc::new(Client::start_inline(config, Arc::new(recorder.clone()), wire)?), Instant::now())
        };
        recorder.caller(|caller| caller.id = client.id());
        shared.lock().remote.losses = Losses::of(plan);
        let started = (shared.lock().now, begun);
        let watches = BTreeMap::new();
        let locks = Locks::new(|notices| client.coordinator(notices));
        self.process = Some(Process { client, locks, recorder, watches, closing: None, chance, started, runtime });
        Ok(())
    }

    /// A new teller for its process, if that runs.
    pub fn teller(&self, plan: &Plan) -> Option<Teller> {
        let Process { client, recorder, .. } = self.process.as_ref()?;
        Teller::new(plan, self.endpoint, client, recorder.shared.clone(), recorder.power.clone())
    }

    /// The client of its process, if that runs.
    pub fn client(&self) -> Option<Arc<Client>> {
        Some(self.process.as_ref()?.client.clone())
    }

    /// Starts `work` in its process, if that runs.
    pub fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) -> Option<JoinHandle<()>> {
        Some(self.process.as_ref()?.runtime.spawn(work))
    }

    /// Ends the process. After a `power_cut` the servers are slow to notice.
    pub fn kill(&mut self, network: &Network, power_cut: bool) {
        let Some(process) = self.process.take() else { return };
        process.ask_outcomes();
        process.recorder.note("ends");
        process.recorder.power.set(false);
        network.kill(self.endpoint, power_cut);
        let _entered = enter(process.chance.clone());
        drop(process);
    }
}

impl Process {
    /// Runs `work` on the process's clock.
    pub fn with<T>(&self, work: impl FnOnce(&Client) -> T) -> T {
        let _entered = (enter(self.chance.clone()), self.runtime.enter());
        work(&self.client)
    }

    /// Begins a clean shutdown.
    pub fn close(&mut self) {
        let client = self.client.clone();
        self.closing.get_or_insert_with(|| self.runtime.spawn(async move { client.close_inline().await }));
    }

    /// Runs the tasks that are due in a step of `ms` that ends at `now`.
    fn step(&self, now: u64, ms: u64, drift: u64) {
        let at =
            |time: u64| self.started.1 + Duration::from_millis(time.saturating_sub(self.started.0) * drift / 1_000);
        let _entered = enter(self.chance.clone());
        self.runtime.block_on(async {
            // After a pause, all missed timers fire together.
            tokio::time::advance(at(now - ms).saturating_duration_since(Instant::now())).await;
            tokio::time::sleep_until(at(now)).await;
        });
    }
}

impl Run<'_> {
    /// Runs the applications for a step of `ms`. With `busy`, they start new operations.
    pub(crate) fn step_applications(&mut self, ms: u64, busy: bool) {
        // A lease is safe only on a clock that is no slower than the leader's.
        let drift = self.plan.hosts.iter().map(|host| host.drift).fold(1_000, u64::max);
        let now = self.now;
        for application in self.applications.iter_mut().filter(|one| one.paused_until <= now) {
            if application.process.is_none() && application.down_until <= now {
                let started = application.start(self.plan, &self.network, &self.shared);
                self.shared.lock().judge.note(started.map_err(|failure| Violation::new("progress", failure.message)));
            }
            if application.flapping_until > now && application.rng.below(150) < ms {
                (0..self.hosts.len()).for_each(|host| self.network.reset(application.endpoint, host));
            }
            let Some(process) = &mut application.process else { continue };
            crate::engine_log::enter(now, application.endpoint);
            process.step(now, ms, drift);
            match process.closing.as_ref().map(JoinHandle::is_finished) {
                Some(true) => {
                    process.recorder.expect_responses(u64::MAX);
                    application.kill(&self.network, false);
                }
                Some(false) => {}
                None => {
                    if now > application.paused_until + RESUME_MS {
                        process.recorder.expect_responses(now);
                    }
                    process.check();
                    if busy && application.idle_until <= now {
                        process.act(self.plan, ms, &mut application.rng);
                    }
                }
            }
        }
    }
}
