//! Sends and receives messages as frames.
//!
//! The layout is that of `transport::frame`, with the protocol version in place of the group. The frame kinds differ
//! from those of the Raft port, so each side can tell when it has reached the wrong one.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures_util::FutureExt;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::FRAME_BYTES_MAX;
use quorate_raft::transport::frame::{FrameReader, FrameSink, kind};
use quorate_raft::transport::wire::Duplex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;
use tokio_util::io::InspectReader;

use super::{Opening, Options, VERSION, VERSION_MIN};

const MESSAGE: u8 = 64;
/// The reason why the sender closes the connection. The same in all versions.
const GOODBYE: u8 = 65;

/// The receiving half of a connection.
pub struct Inbound {
    frames: FrameReader,
    /// Set by the peer's first message.
    version: Option<u16>,
    /// Grows with every byte that arrives, even in the middle of a message.
    pub received: Arc<AtomicUsize>,
}

/// The sending half of a connection.
pub struct Outbound {
    frames: FrameSink,
}

/// Splits `connection`. Incoming messages may have up to `max` bytes. Outgoing ones are in [`VERSION_MIN`] until
/// [`Outbound::speak`].
pub fn open(connection: Duplex, max: usize) -> (Inbound, Outbound) {
    let Duplex { reader, writer, remote } = connection;
    let frames = FrameSink::new(writer, VERSION_MIN, FRAME_BYTES_MAX, remote.clone());
    let outbound = Outbound { frames };
    let received = Arc::new(AtomicUsize::new(0));
    let counter = received.clone();
    let reader = InspectReader::new(reader, move |bytes: &[u8]| {
        counter.fetch_add(bytes.len(), Ordering::Relaxed);
    });
    (Inbound { frames: FrameReader::new(Box::new(reader), max, remote), version: None, received }, outbound)
}

impl Inbound {
    /// Changes the size limit.
    pub fn allow(&mut self, max: usize) {
        self.frames.admit(VERSION, max);
    }

    /// The version of the peer's first message or goodbye; the nearest known one if that is unknown.
    pub fn version(&self) -> Option<u16> {
        self.version
    }

    /// When bytes last arrived.
    pub fn heard_at(&self) -> Instant {
        self.frames.heard_at()
    }

    /// The next message; cancellation loses none. Fails with the peer's reason for closing, with `Refused` if the peer
    /// speaks another protocol, and with `Unavailable` if the connection breaks.
    pub async fn next<T: DeserializeOwned>(&mut self) -> Result<T, Failure> {
        decode(&self.next_body().await?)
    }

    async fn next_body(&mut self) -> Result<Bytes, Failure> {
        let received = self.frames.next_of_any_group().await.map_err(|failure| self.explain(failure))?;
        let Some((version, frame)) = received else {
            return Err(Failure::new(Code::Unavailable, "The connection was closed."));
        };
        if matches!(frame.kind, MESSAGE | GOODBYE) {
            self.version.get_or_insert(version.clamp(VERSION_MIN, VERSION));
        }
        let message = match frame.kind {
            MESSAGE if Some(version) == self.version => return Ok(frame.body),
            GOODBYE => return Err(decode(&frame.body)?),
            MESSAGE => {
                let spoken = self.version.unwrap_or(VERSION);
                format!("Client protocol version {version} is not supported, only {spoken}. Upgrade the older side.")
            }
            kind::REFUSED => wrong_port("a Raft port"),
            kind::HELLO => "A member dialled the client port. List the Raft ports in its :servers.".into(),
            _ => wrong_port("not a Quorate client port"),
        };
        Err(Failure::new(Code::Refused, message))
    }

    /// Adds the messages that have already arrived, without waiting. Fails as [`Inbound::next`].
    pub fn drain<T: DeserializeOwned>(&mut self, messages: &mut Vec<T>) -> Result<(), Failure> {
        while (messages.is_empty() || self.has_message())
            && let Some(message) = self.next().now_or_never()
        {
            messages.push(message?);
        }
        Ok(())
    }

    fn has_message(&self) -> bool {
        let frame = self.frames.buffered().split_first_chunk();
        frame.is_some_and(|(length, rest)| u32::from_le_bytes(*length) as usize <= rest.len())
    }

    fn explain(&self, failure: Failure) -> Failure {
        let tls = "Only one side uses TLS. Give clients :tls {:ca ..} if and only if the servers have :tls.";
        let message = match self.frames.buffered() {
            // The rest of a TLS alert, whose first four bytes pass for the length of a welcome.
            [2, 1 | 2, _, ..] if failure.code == Code::Unavailable => tls.into(),
            _ if failure.code != Code::Refused => return failure,
            [] => return failure,
            [b'H', b'T', b'T', b'P', ..] => wrong_port("an HTTP port"),
            [20..=23, 3, ..] => tls.into(),
            _ => format!("{failure} {}", wrong_port("probably not a Quorate client port")),
        };
        Failure::new(Code::Refused, message)
    }
}

impl Outbound {
    /// Sends all further messages in `version`.
    pub fn speak(&mut self, version: u16) {
        self.frames.admit(version, FRAME_BYTES_MAX);
    }

    /// Queues a client's first message, and chooses the `version`. Fails as [`Outbound::push`].
    pub fn greet(&mut self, version: u16, opening: &Opening, options: Options) -> Result<(), Failure> {
        self.speak(version);
        self.push(&(opening, options))
    }

    /// Queues `message`. Fails with `TooLarge`.
    pub fn push<T: Serialize>(&mut self, message: &T) -> Result<(), Failure> {
        self.frames.push(MESSAGE, &[encode(message)?])
    }

    /// Whether [`Outbound::flush`] has something to do.
    pub fn unflushed(&self) -> bool {
        self.frames.unflushed()
    }

    /// Writes what is queued; cancellation loses nothing. Fails with `Unavailable` if the connection breaks or stalls.
    pub async fn flush(&mut self) -> Result<(), Failure> {
        self.frames.flush().await
    }

    /// Tells the peer why the connection ends. Fails as [`Outbound::flush`].
    pub async fn goodbye(&mut self, reason: &Failure) -> Result<(), Failure> {
        self.frames.push(GOODBYE, &[encode(reason)?])?;
        self.flush().await
    }
}

fn wrong_port(what: &str) -> String {
    format!("This is {what}. Connect to the server's CLIENT_PORT, or the address in its :clients {{:listen ..}}.")
}

fn encode<T: Serialize>(message: &T) -> Result<Bytes, Failure> {
    let encoded = postcard::to_extend(message, Vec::with_capacity(256));
    encoded.map(Bytes::from).map_err(|error| Failure::internal(format!("A message cannot be encoded: {error}.")))
}

fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, Failure> {
    let reason = match postcard::take_from_bytes(body) {
        Ok((message, [])) => return Ok(message),
        Ok(_) => "trailing bytes".to_owned(),
        Err(error) => error.to_string(),
    };
    Err(Failure::new(Code::Refused, format!("A message of the client protocol is malformed: {reason}.")))
}
