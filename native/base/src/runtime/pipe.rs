//! A bounded pipe between two threads. Unlike the operating system's, it tells the reader whether the writer succeeded.

use std::io::{self, Cursor, Read, Write};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use crate::error::{Code, Failure};

/// Writes that may wait for the reader.
const WRITES_MAX: usize = 2;

/// An empty piece is the end.
type Piece = Result<Vec<u8>, Failure>;

/// The writing end. It blocks while the pipe is full, and fails once the reader is dropped.
#[derive(Clone)]
pub struct PipeWriter(SyncSender<Piece>);

/// The reading end. It fails unless a writer calls [`PipeWriter::end`] with a success.
pub struct PipeReader {
    /// `None` after the end.
    pieces: Option<Receiver<Piece>>,
    current: Cursor<Vec<u8>>,
}

/// A new pipe.
pub fn pipe() -> (PipeWriter, PipeReader) {
    let (sender, pieces) = sync_channel(WRITES_MAX);
    (PipeWriter(sender), PipeReader { pieces: Some(pieces), current: Cursor::default() })
}

impl PipeWriter {
    /// Passes `outcome` to the reader, if there still is one. May block.
    pub fn end(self, outcome: Result<(), Failure>) {
        drop(self.0.send(outcome.map(|()| Vec::new())));
    }
}

impl Write for PipeWriter {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        if !data.is_empty() {
            self.0.send(Ok(data.to_vec())).map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))?;
        }
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Read for PipeReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.current.position() == self.current.get_ref().len() as u64
            && let Some(pieces) = &self.pieces
        {
            let piece = pieces.recv().map_err(|_| Failure::new(Code::Unavailable, "The server has stopped."))??;
            if piece.is_empty() {
                self.pieces = None;
            }
            self.current = Cursor::new(piece);
        }
        self.current.read(out)
    }
}
