//! Resolves host names. Nothing is cached, so every connection attempt sees the current address.
//!
//! A lookup cannot be cancelled, and an unresponsive DNS server makes it take many seconds. On tokio's blocking pool,
//! retries would pile up ahead of the node's disk work. So each address has at most one lookup, on its own thread.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};

use futures_util::FutureExt;
use futures_util::future::Shared;
use parking_lot::Mutex;
use quorate_base::limits::PEERS_MAX;
use tokio::sync::oneshot;

type Resolved = Result<Vec<SocketAddr>, String>;
type Lookup = Shared<oneshot::Receiver<Resolved>>;

static IN_PROGRESS: Mutex<BTreeMap<String, Lookup>> = Mutex::new(BTreeMap::new());

/// The socket addresses of `host:port`.
pub(super) async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(literal) = address.parse() {
        return Ok(vec![literal]);
    }
    let system = |address: &str| address.to_socket_addrs().map(Iterator::collect).map_err(|error| error.to_string());
    let resolved = lookup(address, system)?.await.map_err(io::Error::other)?;
    resolved.map_err(|why| io::Error::other(format!("the host name does not resolve ({why})")))
}

/// Joins the lookup of `address` that is in progress, or starts one.
fn lookup(address: &str, resolver: impl FnOnce(&str) -> Resolved + Send + 'static) -> io::Result<Lookup> {
    let mut in_progress = IN_PROGRESS.lock();
    if let Some(lookup) = in_progress.get(address) {
        return Ok(lookup.clone());
    }
    if in_progress.len() >= PEERS_MAX {
        return Err(io::Error::other(format!("{PEERS_MAX} host names are waiting for DNS; check the name servers")));
    }
    let (sender, receiver) = oneshot::channel();
    let owned = address.to_owned();
    std::thread::Builder::new().name("quorate-dns".into()).spawn(move || {
        let resolved = resolver(&owned);
        IN_PROGRESS.lock().remove(&owned);
        // All callers may have timed out.
        drop(sender.send(resolved));
    })?;
    Ok(in_progress.entry(address.to_owned()).or_insert(receiver.shared()).clone())
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn retries_share_a_slow_lookup_and_no_result_is_cached() {
        let (answer, slow) = mpsc::channel();
        drop(lookup("db_1:1", move |_| slow.recv().unwrap()).unwrap());
        let retry = lookup("db_1:1", |_| Err("a second lookup".into())).unwrap();
        answer.send(Err("unknown".into())).unwrap();
        assert_eq!(retry.await.unwrap(), Err("unknown".into()));
        for host in [1, 2] {
            let address = SocketAddr::from(([127, 0, 0, host], 1));
            assert_eq!(lookup("db_1:1", move |_| Ok(vec![address])).unwrap().await.unwrap(), Ok(vec![address]));
        }
    }

    #[test]
    fn lookups_do_not_use_the_blocking_pool() {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_time().max_blocking_threads(1).build().unwrap();
        let (_release, blocked) = mpsc::channel::<()>();
        runtime.spawn_blocking(move || blocked.recv());
        let found =
            runtime.block_on(async { tokio::time::timeout(Duration::from_secs(30), resolve("localhost:1")).await });
        assert!(found.unwrap().unwrap()[0].ip().is_loopback());
    }
}
