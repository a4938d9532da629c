//! A connection whose handshake may not be done yet.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf, split};
use tokio_rustls::TlsStream;

use super::super::wire::Duplex;
use super::handshakes::Attempt;
use super::sentence;

/// What TLS runs over: a socket, or a connection through a relay.
pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Sync + Unpin + 'static {}

impl<S: AsyncRead + AsyncWrite + Send + Sync + Unpin + 'static> Stream for S {}

type Handshake<S> = Pin<Box<dyn Future<Output = io::Result<TlsStream<S>>> + Send + Sync>>;

enum State<S> {
    Shaking(Handshake<S>),
    Open(Box<TlsStream<S>>),
    Broken,
}

struct Secured<S> {
    state: State<S>,
    /// Until the first byte arrives on a connection that this side opened to another member.
    attempt: Option<Attempt>,
}

/// The two halves of a connection.
pub(super) fn duplex<S: Stream>(handshake: Handshake<S>, remote: String, attempt: Option<Attempt>) -> Duplex {
    let (reader, writer) = split(Secured { state: State::Shaking(handshake), attempt });
    Duplex { reader: Box::new(reader), writer: Box::new(Writer(writer)), remote }
}

impl<S: Stream> Secured<S> {
    /// The open connection. No protocol data is sent before the handshake is done.
    fn poll_open(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Pin<&mut TlsStream<S>>>> {
        if let State::Shaking(handshake) = &mut self.state {
            self.state = match ready!(handshake.as_mut().poll(context)) {
                Ok(stream) => State::Open(Box::new(stream)),
                Err(error) => {
                    self.state = State::Broken;
                    return Poll::Ready(Err(error));
                }
            };
        }
        match &mut self.state {
            State::Open(stream) => Poll::Ready(Ok(Pin::new(&mut **stream))),
            _ => Poll::Ready(Err(io::Error::new(io::ErrorKind::NotConnected, "the TLS handshake failed"))),
        }
    }
}

impl<S: Stream> AsyncRead for Secured<S> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = out.filled().len();
        let read = ready!(ready!(self.poll_open(context))?.poll_read(context, out));
        if out.filled().len() > before {
            self.attempt.take().into_iter().for_each(Attempt::succeeded);
        }
        let unheard = self.attempt.is_some();
        Poll::Ready(match read {
            Ok(()) if unheard && out.remaining() > 0 => Err(sentence::unanswered()),
            Ok(()) => Ok(()),
            Err(error) => {
                self.attempt.iter().for_each(|attempt| attempt.failed(&error));
                Err(sentence::of_open(error, unheard))
            }
        })
    }
}

impl<S: Stream> AsyncWrite for Secured<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_open(context))?.poll_write(context, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_open(context))?.poll_write_vectored(context, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_open(context))?.poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.state {
            State::Open(stream) => Pin::new(&mut **stream).poll_shutdown(context),
            _ => Poll::Ready(Ok(())),
        }
    }
}

/// Ends its direction when dropped, like a half of a TCP connection.
struct Writer<S: Stream>(tokio::io::WriteHalf<Secured<S>>);

impl<S: Stream> Drop for Writer<S> {
    fn drop(&mut self) {
        // Does not wait for room in the socket; the connection ends with its other half at the latest.
        let _ = Pin::new(&mut self.0).poll_shutdown(&mut Context::from_waker(Waker::noop()));
    }
}

impl<S: Stream> AsyncWrite for Writer<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(context, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
