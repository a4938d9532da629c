//! Expires the registrations of clients that went away without closing.

use std::time::Duration;

use quorate_base::registrations::{Control, IDLE_EPOCHS};
use tokio::time::timeout;

use crate::node::core::Core;
use crate::node::writes::client_commands;

/// Ends an epoch whenever this node has led for its whole length, so outages do not count. Runs until dropped.
pub async fn run(core: &Core) {
    let length = Duration::from_millis((core.config.client_ttl_ms / IDLE_EPOCHS).max(1));
    let mut leadership = core.leadership.subscribe();
    let clients = &core.applier.clients;
    loop {
        drop(leadership.borrow_and_update());
        let epoch = clients.epoch();
        let undisturbed = timeout(length, leadership.changed()).await.is_err();
        if undisturbed && core.leads() && clients.registered() > 0 {
            let command = [Control::EndEpoch(epoch).command(core.identity.read().node)];
            let ended = async {
                client_commands::commit(core, &command).await;
                drop(core.applier.progress.subscribe().wait_for(|_| clients.epoch() > epoch).await);
            };
            if timeout(core.call_timeout(), ended).await.is_err() {
                tracing::debug!("The expiry of idle client registrations is delayed: no quorum answered.");
            }
        }
    }
}
