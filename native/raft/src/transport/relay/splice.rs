//! Both sides of a connection with the purpose `Relay`. After the handshake and one `RELAY` frame in each direction, it
//! carries the bytes of a connection to the target.
//!
//! ```text
//! request := the target's address in UTF-8
//! answer  := status u8 (0, or a code) · the message in UTF-8
//! ```

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use quorate_base::codec::Reader;
use quorate_base::error::{Code, Failure};
use quorate_base::limits::{HANDSHAKE_FRAME_BYTES_MAX, RELAY_BUFFER_BYTES};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Duration, sleep, timeout};

use super::super::dialer::no_answer;
use super::super::frame::{Frame, FrameReader, FrameSink, OWN, decode_outcome, encode_outcome, kind};
use super::super::handshake::{Identity, Peer, Purpose, introduce};
use super::super::service::Service;
use super::super::wire::{Duplex, ReadHalf, WriteHalf};

/// Timeout for each step of setting up a connection. Callers usually give up earlier.
const SETUP: Duration = Duration::from_secs(10);
/// A relay closes a connection that has carried nothing for this long, because either end may have vanished.
const IDLE: Duration = Duration::from_secs(30);

/// A relay's connection to the target.
pub struct Onward {
    pub(super) connection: Duplex,
    pub(super) _permit: OwnedSemaphorePermit,
}

/// Asks the node `relay`, at the other end of `hop`, for a connection to `address`. Fails as the handshake does, and
/// with the relay's refusal.
pub(super) async fn request(hop: Duplex, me: &Identity, relay: u64, address: &str) -> Result<Duplex, Failure> {
    let (mut reader, mut sink, _) = introduce(hop, me, Some(relay), Purpose::Relay, SETUP).await?;
    sink.push(kind::RELAY, &[Bytes::copy_from_slice(address.as_bytes())])?;
    sink.flush().await?;
    decode_outcome(Reader::new(next(&mut reader).await?))?;
    Ok(Duplex { reader: reader.into_half(), writer: sink.into_half(), remote: address.to_owned() })
}

/// Connects `peer` to the address that it names, if `service` agrees, until either end closes its connection.
pub(in crate::transport) async fn serve_relay(
    service: &dyn Service,
    peer: Peer,
    mut reader: FrameReader,
    mut sink: FrameSink,
) -> Result<(), Failure> {
    reader.admit(OWN, HANDSHAKE_FRAME_BYTES_MAX);
    let address = String::from_utf8_lossy(&next(&mut reader).await?).into_owned();
    let onward = tokio::select! {
        biased;
        onward = service.relay(peer, address.clone()) => onward,
        // The client waits for the answer, so it has given up.
        _ = reader.next() => return Ok(()),
        () = sleep(SETUP) => Err(no_answer(&address, SETUP)),
    };
    sink.push(kind::RELAY, &encode_outcome(onward.as_ref().map(|_| Bytes::new()).map_err(Failure::clone)))?;
    sink.flush().await?;
    // The client has been told why not.
    let Ok(Onward { connection, _permit }) = onward else { return Ok(()) };
    let active = AtomicBool::new(true);
    let idle = async {
        while active.swap(false, Ordering::Relaxed) {
            sleep(IDLE).await;
        }
    };
    let copied = tokio::select! {
        biased;
        copied = copy(connection.reader, sink.into_half(), &active) => copied,
        copied = copy(reader.into_half(), connection.writer, &active) => copied,
        () = idle => Ok(()),
    };
    copied.map_err(|error| Failure::new(Code::Unavailable, format!("The relay to {address} broke: {error}.")))
}

/// The body of the next frame, which must be `RELAY`.
async fn next(reader: &mut FrameReader) -> Result<Bytes, Failure> {
    let frame = timeout(SETUP, reader.next()).await;
    match frame.map_err(|_| no_answer(reader.remote(), SETUP))?? {
        Some(Frame { kind: kind::RELAY, body }) => Ok(body),
        Some(Frame { kind, .. }) => {
            Err(Failure::new(Code::Refused, format!("{} sent an unexpected frame of kind {kind}.", reader.remote())))
        }
        None => Err(Failure::new(Code::Unavailable, format!("{} closed the connection.", reader.remote()))),
    }
}

async fn copy(mut from: ReadHalf, mut to: WriteHalf, active: &AtomicBool) -> io::Result<()> {
    let mut buffer = vec![0; RELAY_BUFFER_BYTES];
    while let read @ 1.. = from.read(&mut buffer).await? {
        to.write_all(&buffer[..read]).await?;
        to.flush().await?;
        active.store(true, Ordering::Relaxed);
    }
    Ok(())
}
