//! The faults of applications and their connections.

use super::calls::Action;
use crate::driver::Run;
use crate::plan::{Kind, Shape, Who};

/// What happens to an application for a while.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientFault {
    /// Its process is killed.
    Kill,
    /// Its machine loses power.
    PowerCut,
    /// It shuts down cleanly.
    Close,
    /// Its process is paused.
    Pause,
    /// It starts no operations.
    Idle,
    /// It submits a write with a timeout that lets it register, but not send the write.
    Impatient,
    /// Its connections keep breaking.
    Flap,
    /// Its requests arrive, but no responses.
    Deaf,
    /// Its requests are held back.
    Mute,
    /// Its gateway is killed.
    GatewayKilled,
    /// Its gateway is cut off from the other servers.
    GatewayIsolated,
    /// Its gateway is suspended, and then handles old requests.
    GatewaySuspended,
}

impl ClientFault {
    /// Its name in the summary.
    pub fn name(self) -> &'static str {
        match self {
            ClientFault::Kill => "client: kill",
            ClientFault::PowerCut => "client: power cut",
            ClientFault::Close => "client: restart",
            ClientFault::Pause => "client: pause",
            ClientFault::Idle => "client: idle",
            ClientFault::Impatient => "client: short timeout",
            ClientFault::Flap => "client: connections broken",
            ClientFault::Deaf => "client: deaf",
            ClientFault::Mute => "client: mute",
            ClientFault::GatewayKilled => "client: gateway killed",
            ClientFault::GatewayIsolated => "client: gateway isolated",
            ClientFault::GatewaySuspended => "client: gateway suspended",
        }
    }
}

impl Run<'_> {
    /// Causes `fault` for `ms`. Returns false if the application is down, or lacks the gateway that the fault needs.
    pub(crate) fn disturb(&mut self, application: usize, fault: ClientFault, ms: u64) -> std::io::Result<bool> {
        let application = &mut self.applications[application];
        let Some(process) = &mut application.process else { return Ok(false) };
        let name = process.with(|client| client.gateway());
        let gateway = self.hosts.iter().position(|host| Some(&host.name) == name.as_ref()).map(Who::Exactly);
        let endpoint = application.endpoint;
        let hosts = 0..self.hosts.len();
        let until = self.now + ms;
        match (fault, gateway) {
            (ClientFault::Kill | ClientFault::PowerCut, _) => {
                application.kill(&self.network, fault == ClientFault::PowerCut);
                application.down_until = until;
            }
            (ClientFault::Close, _) => {
                process.close();
                application.down_until = until;
            }
            (ClientFault::Pause, _) => application.paused_until = until,
            (ClientFault::Idle, _) => application.idle_until = until,
            (ClientFault::Impatient, _) => {
                process.call(0, if self.plan.hosting.is_some() { Action::Reduce } else { Action::Add }, ms)
            }
            (ClientFault::Flap, _) => application.flapping_until = until,
            (ClientFault::Deaf, _) => self.block_for(hosts.map(|host| (host, endpoint)).collect(), ms),
            (ClientFault::Mute, _) => self.block_for(hosts.map(|host| (endpoint, host)).collect(), ms),
            (ClientFault::GatewayKilled, Some(who)) => self.crash(self.who(who), false, ms)?,
            (ClientFault::GatewayIsolated, Some(who)) => self.part(Shape::Alone(who), ms),
            (ClientFault::GatewaySuspended, Some(who)) => return self.inflict(Kind::Suspend { who, ms }),
            (_, None) => return Ok(false),
        }
        Ok(true)
    }
}
