//! Decides whether to admit a client. `Unavailable` tells it to try again; `Denied` and `Refused` are final.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use quorate_base::cluster_version::BASELINE;
use quorate_base::error::{Code, Failure};
use quorate_session::access::{Rights, Tokens, client_id};
use quorate_session::partitions::{GROUP_PREFIX, Routes};
use quorate_session::protocol::{Hello, Options, Welcome};

use super::audit::Trail;
use super::context::{Caller, Gateway};
use super::lease;
use super::operations::Target;
use crate::node::core::Core;

/// A client's credentials, which are checked again whenever the tokens change.
pub struct Credentials {
    hello: Hello,
    loopback: bool,
    /// The tokens against which they were last checked.
    tokens: Arc<Tokens>,
}

impl Credentials {
    fn authenticate(&self) -> Result<Arc<Rights>, Failure> {
        self.tokens.authenticate(self.hello.token.as_deref(), self.loopback)
    }

    /// The rights that `token` gives in the client's group. Logs a refusal.
    fn rights(&self, token: Result<Arc<Rights>, Failure>, trail: &Trail) -> Result<Rights, Failure> {
        let rights = token.and_then(|token| token.for_target(self.hello.group.as_deref(), self.hello.hosted));
        rights.inspect_err(|failure| trail.refused("connect", Target::None, failure))
    }

    /// Fails unless the client still has exactly the rights of `caller`.
    pub async fn confirm(&mut self, core: &Core, caller: &Caller) -> Result<(), Failure> {
        let tokens = lease::current(core).await?;
        if !Arc::ptr_eq(&tokens, &self.tokens) {
            self.tokens = tokens;
            if self.rights(self.authenticate(), &caller.trail)? != *caller.rights {
                return Err(unavailable("The token's rights have changed."));
            }
        }
        Ok(())
    }
}

/// Authenticates the client at `remote`. The barrier also ensures that this server has all that the client has seen.
pub async fn admit(
    gateway: &Gateway,
    hello: Hello,
    options: Options,
    remote: &str,
) -> Result<(Caller, Credentials, Welcome), Failure> {
    let tokens = lease::fresh(&gateway.core).await?;
    let loopback = remote.parse::<SocketAddr>().is_ok_and(|remote| remote.ip().to_canonical().is_loopback());
    let credentials = Credentials { hello, loopback, tokens };
    let token = credentials.authenticate();
    let hello = &credentials.hello;
    let mut trail = Trail::new(&gateway.core, hello, remote);
    if let Ok(token) = &token {
        trail.authenticated(token.token_name());
    }
    let rights = credentials.rights(token, &trail)?;
    let target = target(gateway, hello).await?;
    let cluster = check(&target, hello)?;
    let id = client_id(hello.token.as_deref().filter(|_| !options.changes_token), &hello.nonce);
    let caller = Caller { id, target, rights: Arc::new(rights), options, trail };
    let target = &caller.target;
    let mut revisions = vec![target.applier.progress.borrow().index];
    let routes = Routes::clone(&target.routes());
    revisions
        .extend(target.all_links().take(routes.partitions().into()).map(|link| link.heard.load(Ordering::Acquire)));
    let welcome = Welcome {
        server: target.config.name.clone(),
        cluster,
        routes,
        rights: caller.rights.for_client(),
        machine: target.config.machine_name.clone(),
        registration_ttl_ms: target.config.client_ttl_ms,
        revisions,
        description: caller.describe(gateway),
    };
    Ok((caller, credentials, welcome))
}

async fn target(gateway: &Gateway, hello: &Hello) -> Result<Arc<Core>, Failure> {
    let Some(name) = &hello.group else { return Ok(gateway.core.clone()) };
    let group = gateway.core.groups.get(name).filter(|_| !name.starts_with(GROUP_PREFIX));
    let missing =
        || unavailable(format!("The group {name:?} does not run on this server. Start it, or correct :group."));
    let group = group.ok_or_else(missing)?;
    lease::catch_up(gateway, &group).await?;
    Ok(group)
}

/// Checks that `target` is what the client expects and is ready for it. Returns its cluster id.
fn check(target: &Core, hello: &Hello) -> Result<[u8; 16], Failure> {
    let cluster = target.identity.read().cluster;
    let cluster = cluster.ok_or_else(|| target.not_ready())?;
    if hello.cluster.is_some_and(|known| known != cluster) {
        // Not `Refused`, which a client that was connected before takes for a passing misconfiguration.
        return Err(Failure::new(
            Code::Membership,
            "The cluster id has changed, as it does after a restore or a recovery, so this client's locks, watches and \
             caches are invalid. Close it and connect again.",
        ));
    }
    if hello.hosted == target.is_store() {
        let message = match hello.hosted {
            true => "This is a key-value store. Use kv/connect, or name a state machine with :group.",
            false => "This is an application's state machine, not a key-value store. Use raft/connect.",
        };
        return Err(Failure::new(Code::Refused, message));
    }
    target.check_serving()?;
    target.require(BASELINE, "A client")?;
    target.check_layout().map_err(|failure| unavailable(failure.message))?;
    if target.links().is_some() && target.map().is_none() {
        return Err(unavailable("The partitions have not been bootstrapped yet."));
    }
    Ok(cluster)
}

fn unavailable(message: impl Into<String>) -> Failure {
    Failure::new(Code::Unavailable, message)
}
