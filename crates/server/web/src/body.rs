//! What an answer contains: bytes that are there, or pieces that are made while they are sent.

use std::fmt;
use std::io::{self, Write};
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::task::{AbortHandle, spawn_blocking, spawn_local};

/// A thread's pieces have about this many bytes.
const PIECE_BYTES: usize = 64 * 1024;
/// So many pieces are made before the first is sent.
const PIECES_AHEAD: usize = 2;

/// What an answer contains.
pub struct Body(Content);

enum Content {
    Whole(Option<Bytes>),
    Pieces {
        receiver: Receiver<Piece>,
        _maker: Maker,
    },
}

enum Piece {
    Bytes(Bytes),
    /// Without it the client has to see that something is missing.
    End,
    Failed(io::Error),
}

impl fmt::Debug for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Content::Whole(bytes) => {
                write!(f, "Body({} bytes)", bytes.as_ref().map_or(0, Bytes::len))
            }
            Content::Pieces { .. } => f.write_str("Body(pieces)"),
        }
    }
}

impl<B: Into<Bytes>> From<B> for Body {
    fn from(bytes: B) -> Body {
        Body(Content::Whole(Some(bytes.into())))
    }
}

impl Body {
    /// A blocking thread writes the body, never further ahead than some pieces. Where the client has gone, writing fails. Where `write`
    /// fails, the connection ends, so that the client does not take a part for the whole.
    pub fn written(write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static) -> Body {
        let (sender, receiver) = channel(PIECES_AHEAD);
        spawn_blocking(move || {
            let mut out = Pieced {
                full: Vec::new(),
                sender,
            };
            let end = match write(&mut out).and_then(|()| out.flush()) {
                Ok(()) => Piece::End,
                Err(error) => Piece::Failed(error),
            };
            // The client may have gone.
            let _ = out.sender.blocking_send(end);
        });
        Body::pieces(receiver, None)
    }

    /// A task makes the pieces. It is ended at its next `await` when the client goes. It fails as [`Body::written`] does.
    pub fn made<F>(make: impl FnOnce(Pieces) -> F) -> Body
    where
        F: Future<Output = io::Result<()>> + 'static,
    {
        let (sender, receiver) = channel(PIECES_AHEAD);
        let making = make(Pieces(sender.clone()));
        let task = spawn_local(async move {
            let end = match making.await {
                Ok(()) => Piece::End,
                Err(error) => Piece::Failed(error),
            };
            let _ = sender.send(end).await;
        });
        Body::pieces(receiver, Some(task.abort_handle()))
    }

    fn pieces(receiver: Receiver<Piece>, task: Option<AbortHandle>) -> Body {
        Body(Content::Pieces {
            receiver,
            _maker: Maker(task),
        })
    }
}

/// Ends the task when nobody reads any more.
struct Maker(Option<AbortHandle>);

impl Drop for Maker {
    fn drop(&mut self) {
        if let Some(task) = &self.0 {
            task.abort();
        }
    }
}

/// Where a task puts the pieces of a body.
#[derive(Clone)]
pub struct Pieces(Sender<Piece>);

impl Pieces {
    /// Waits while the client reads more slowly than pieces come.
    pub async fn send(&self, piece: impl Into<Bytes>) -> io::Result<()> {
        let sent = self.0.send(Piece::Bytes(piece.into())).await;
        sent.map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

struct Pieced {
    full: Vec<u8>,
    sender: Sender<Piece>,
}

impl Write for Pieced {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.full.capacity() == 0 {
            self.full.reserve_exact(PIECE_BYTES);
        }
        if self.full.len() + bytes.len() > PIECE_BYTES {
            self.flush()?;
        }
        let taken = bytes.len().min(PIECE_BYTES);
        self.full.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.full.is_empty() {
            return Ok(());
        }
        let piece = std::mem::take(&mut self.full);
        let sent = self.sender.blocking_send(Piece::Bytes(piece.into()));
        sent.map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

impl HttpBody for Body {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let receiver = match &mut self.0 {
            Content::Whole(bytes) => return Poll::Ready(bytes.take().map(|b| Ok(Frame::data(b)))),
            Content::Pieces { receiver, .. } => receiver,
        };
        receiver.poll_recv(context).map(|piece| match piece {
            Some(Piece::Bytes(bytes)) => Some(Ok(Frame::data(bytes))),
            Some(Piece::End) => None,
            Some(Piece::Failed(error)) => Some(Err(error)),
            None => Some(Err(io::Error::other("the page broke off"))),
        })
    }

    fn is_end_stream(&self) -> bool {
        matches!(&self.0, Content::Whole(None))
    }

    fn size_hint(&self) -> SizeHint {
        match &self.0 {
            Content::Whole(bytes) => {
                SizeHint::with_exact(bytes.as_ref().map_or(0, Bytes::len) as u64)
            }
            Content::Pieces { .. } => SizeHint::default(),
        }
    }
}
