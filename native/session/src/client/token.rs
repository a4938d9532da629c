//! The client's token: a fixed one, or the latest from a file or from the host.
//!
//! The source is read beside the attempts to connect, so one that hangs delays no failover.

use std::fs::{self, File};
use std::future::pending;
use std::io::{self, Read};
use std::path::Path;
use std::time::Duration;

use futures_util::FutureExt;
use quorate_base::error::Failure;
use quorate_base::runtime::durable::blocking;
use quorate_base::runtime::watch;
use quorate_raft::transport::RECONNECT;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use crate::config::{ClientConfig, TOKEN_BYTES_MAX, TokenSource};
use crate::delivery::contain;
use crate::observer::Observer;

/// How long connecting waits for the source before it uses the previous token.
const FRESH_WAIT: Duration = Duration::from_millis(100);
/// A source that takes longer is reported, and the host is asked again. Well below the default session TTL.
const READ_MAX: Duration = Duration::from_secs(3);
/// This long without a need for a token resets the backoff.
const QUIET: Duration = Duration::from_secs(10);

#[derive(Default)]
struct Known {
    /// The source's latest token, and whether a server has denied it.
    latest: Option<String>,
    denied: bool,
    /// The last one that a server accepted, until one denies it. It stands in for a latest one that is denied.
    accepted: Option<String>,
    /// Why the last read failed.
    problem: Option<String>,
    reads: u64,
}

/// See the module's documentation.
pub struct Token {
    source: Option<TokenSource>,
    known: watch::Sender<Known>,
    wanted: Notify,
    insufficient: Notify,
}

impl Token {
    pub fn new(config: &ClientConfig) -> Token {
        let known = watch::channel(Known { latest: config.token.clone(), ..Known::default() }).0;
        Token { source: config.token_source.clone(), known, wanted: Notify::new(), insufficient: Notify::new() }
    }

    /// The token to present next.
    pub fn current(&self) -> Option<String> {
        let known = self.known.borrow();
        known.accepted.clone().filter(|_| known.denied).or_else(|| known.latest.clone())
    }

    /// Why the source gave no token the last time.
    pub fn problem(&self) -> Option<String> {
        self.known.borrow().problem.clone()
    }

    /// Has the source read again, and waits briefly for that. False if it has never given a token.
    pub async fn refresh(&self) -> bool {
        if self.source.is_none() {
            return true;
        }
        let read = self.next_read();
        self.wanted.notify_one();
        timeout(FRESH_WAIT, read).map(drop).await;
        self.current().is_some()
    }

    fn next_read(&self) -> impl Future<Output = ()> + use<> {
        let mut known = self.known.subscribe();
        let reads = self.known.borrow().reads;
        async move { drop(known.wait_for(|known| known.reads > reads).await) }
    }

    /// A server has accepted `token`.
    pub fn accepted(&self, token: Option<String>) {
        self.known.send_modify(|known| known.accepted = token);
    }

    /// A server has denied `token`.
    pub fn denied(&self, token: Option<&str>) {
        self.known.send_modify(|known| {
            known.denied |= known.latest.as_deref() == token;
            known.accepted.take_if(|accepted| Some(accepted.as_str()) == token);
        });
        self.wanted.notify_one();
    }

    /// The token in use lacks a right that the client needs.
    pub fn lacks_right(&self) {
        self.insufficient.notify_one();
    }

    /// Waits until the token that was accepted last has proved insufficient, and the source has another.
    pub async fn replaced(&self) {
        let presented = self.known.borrow().accepted.clone();
        loop {
            self.insufficient.notified().await;
            let read = self.next_read();
            self.wanted.notify_one();
            read.await;
            if self.current() != presented {
                return;
            }
        }
    }

    /// Takes the source's text, or the reason why it has none. Without a usable token, the previous one stays.
    pub fn supply(&self, supplied: Result<&[u8], &str>) {
        let name = match &self.source {
            Some(TokenSource::File(path)) => format!("The token file {}", path.display()),
            Some(TokenSource::Host) => "The token supplier".to_owned(),
            None => return,
        };
        let token = supplied.map_err(str::to_owned).and_then(parse).map_err(|why| format!("{name} {why}."));
        self.known.send_modify(|known| {
            known.reads += 1;
            match token {
                Ok(token) => {
                    known.denied &= known.latest.as_ref() == Some(&token);
                    (known.latest, known.problem) = (Some(token), None);
                }
                Err(problem) if known.problem.as_ref() == Some(&problem) => {}
                Err(problem) => {
                    tracing::warn!("{problem} The client tries again when it needs a token.");
                    known.problem = Some(problem);
                }
            }
        });
    }

    /// Reads the source whenever a token is wanted, at most about every two seconds in the long run. Never returns.
    pub async fn run(&self, observer: &dyn Observer) {
        let Some(source) = &self.source else { return pending().await };
        let mut reads = 0u32;
        let late = format!("did not answer within {} ms", READ_MAX.as_millis());
        loop {
            let idle_since = Instant::now();
            self.wanted.notified().await;
            reads = if idle_since.elapsed() < QUIET { reads.saturating_add(1) } else { 1 };
            if let TokenSource::File(path) = source {
                let path = path.clone();
                let mut reading = blocking(move || read(&path).map_err(|error| Failure::invalid(error.to_string())));
                let text = match timeout(READ_MAX, &mut reading).await {
                    Ok(text) => text,
                    // A second read would only block another thread.
                    Err(_) => {
                        self.supply(Err(&late));
                        reading.await
                    }
                };
                let text = text.map_err(|failure| format!("cannot be read: {}", failure.message));
                self.supply(text.as_deref().map_err(String::as_str));
            } else {
                let answered = self.next_read();
                contain("The observer", || observer.token_wanted());
                if timeout(READ_MAX, answered).await.is_err() {
                    self.supply(Err(&late));
                }
            }
            sleep(RECONNECT.jittered(reads) * 2).await;
        }
    }
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    // Opening a pipe could block forever.
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let mut text = Vec::new();
    File::open(path)?.take(4 * TOKEN_BYTES_MAX as u64).read_to_end(&mut text)?;
    Ok(text)
}

/// The error never quotes `text`.
fn parse(text: &[u8]) -> Result<String, String> {
    let token = std::str::from_utf8(text).map(str::trim).ok();
    let token = token.filter(|token| (1..=TOKEN_BYTES_MAX).contains(&token.len()) && !token.contains(char::is_control));
    token.map(str::to_owned).ok_or_else(|| format!("gave no token, which is one line of 1 to {TOKEN_BYTES_MAX} bytes"))
}
