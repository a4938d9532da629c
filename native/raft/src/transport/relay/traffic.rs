//! Counts the bytes on a server's connections.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::transport::wire::{Duplex, Listener, ReadHalf, WriteHalf};

/// Shared by the connections that it counts.
#[derive(Default)]
pub struct Counters {
    sent: AtomicU64,
    received: AtomicU64,
}

impl Counters {
    /// The bytes so far.
    pub fn read(&self) -> Traffic {
        Traffic { sent: self.sent.load(Ordering::Relaxed), received: self.received.load(Ordering::Relaxed) }
    }

    /// Counts the bytes of `connection`, which fails once `changed` completes.
    pub fn wrap(self: Arc<Self>, connection: Duplex, changed: BoxFuture<'static, ()>) -> Duplex {
        let reader = Reader { half: connection.reader, counters: self.clone(), changed: Mutex::new(Some(changed)) };
        let writer = Writer { half: connection.writer, counters: self };
        Duplex { reader: Box::new(reader), writer: Box::new(writer), remote: connection.remote }
    }
}

/// The bytes on a set of connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Handed to the operating system or the host.
    pub sent: u64,
    /// Read.
    pub received: u64,
}

impl Traffic {
    /// What was added after `earlier`. The count may have restarted from 0 meanwhile.
    pub fn since(self, earlier: Traffic) -> Traffic {
        let since = |now: u64, earlier| now.checked_sub(earlier).unwrap_or(now);
        Traffic { sent: since(self.sent, earlier.sent), received: since(self.received, earlier.received) }
    }
}

/// Counts the bytes of the connections that it accepts.
pub struct CountingListener(pub Box<dyn Listener>, pub Arc<Counters>);

impl Listener for CountingListener {
    fn address(&self) -> String {
        self.0.address()
    }

    fn accept(&mut self) -> BoxFuture<'_, io::Result<Duplex>> {
        Box::pin(async move {
            let connection = self.0.accept().await?;
            Ok(self.1.clone().wrap(connection, Box::pin(std::future::pending())))
        })
    }
}

/// Counts bytes, and fails once its connection takes the wrong route.
struct Reader {
    half: ReadHalf,
    counters: Arc<Counters>,
    /// `None` once it has completed. The mutex only makes the reader `Sync`.
    changed: Mutex<Option<BoxFuture<'static, ()>>>,
}

impl AsyncRead for Reader {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = out.filled().len();
        if let Poll::Ready(read) = Pin::new(&mut self.half).poll_read(context, out) {
            self.counters.received.fetch_add((out.filled().len() - before) as u64, Ordering::Relaxed);
            return Poll::Ready(read);
        }
        if let Some(changed) = self.changed.get_mut() {
            ready!(changed.as_mut().poll(context));
        }
        *self.changed.get_mut() = None;
        Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, "its route has changed")))
    }
}

/// Counts bytes.
struct Writer {
    half: WriteHalf,
    counters: Arc<Counters>,
}

impl Writer {
    fn count(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if let Poll::Ready(Ok(bytes)) = written {
            self.counters.sent.fetch_add(bytes as u64, Ordering::Relaxed);
        }
        written
    }
}

impl AsyncWrite for Writer {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.half).poll_write(context, data);
        self.count(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.half).poll_write_vectored(context, pieces);
        self.count(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.half.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.half).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.half).poll_shutdown(context)
    }
}
