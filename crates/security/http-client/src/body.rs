//! The body of a request: bytes in memory, or a reader that is streamed.

use std::io::{self, Read};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use tokio::task::JoinHandle;

use crate::threads::try_spawn_blocking;

use crate::Error;

const CHUNK_BYTES_MAX: u64 = 256 * 1024;

type Reader = Box<dyn Read + Send>;

/// The body of a request. Its length is always known, and is sent as `Content-Length`.
pub struct Body {
    source: Source,
    remaining: u64,
}

enum Source {
    Memory(Bytes),
    Idle(Reader),
    Reading(JoinHandle<io::Result<(Reader, Bytes)>>),
}

impl Body {
    /// Streams exactly `length` bytes from `reader`, which is called on a thread that may block. The request fails if
    /// the reader ends early.
    pub fn from_reader(reader: impl Read + Send + 'static, length: u64) -> Body {
        Body {
            source: Source::Idle(Box::new(reader)),
            remaining: length,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.remaining == 0
    }

    /// Returns `None` for a stream, which can be sent only once.
    pub(crate) fn try_clone(&self) -> Option<Body> {
        match &self.source {
            Source::Memory(bytes) => Some(bytes.clone().into()),
            Source::Idle(_) | Source::Reading(_) => None,
        }
    }

    fn poll_chunk(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Bytes>> {
        let mut task = match std::mem::replace(&mut self.source, Source::Memory(Bytes::new())) {
            Source::Memory(bytes) => return Poll::Ready(Ok(bytes)),
            Source::Reading(task) => task,
            Source::Idle(mut reader) => {
                let mut chunk = vec![0; self.remaining.min(CHUNK_BYTES_MAX) as usize];
                try_spawn_blocking(move || {
                    reader
                        .read_exact(&mut chunk)
                        .map(|()| (reader, chunk.into()))
                })?
            }
        };
        let Poll::Ready(result) = Pin::new(&mut task).poll(context) else {
            self.source = Source::Reading(task);
            return Poll::Pending;
        };
        let (reader, chunk) = result??;
        self.source = Source::Idle(reader);
        Poll::Ready(Ok(chunk))
    }
}

impl From<Bytes> for Body {
    fn from(bytes: Bytes) -> Body {
        Body {
            remaining: bytes.len() as u64,
            source: Source::Memory(bytes),
        }
    }
}

impl From<String> for Body {
    fn from(text: String) -> Body {
        Bytes::from(text).into()
    }
}

impl Default for Body {
    fn default() -> Body {
        Bytes::new().into()
    }
}

impl hyper::body::Body for Body {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        if self.is_empty() {
            return Poll::Ready(None);
        }
        let frame = match ready!(self.poll_chunk(context)) {
            Ok(chunk) => {
                self.remaining -= chunk.len() as u64;
                Ok(Frame::data(chunk))
            }
            Err(error) => {
                self.remaining = 0;
                Err(Error::Transfer(format!(
                    "cannot read the request body: {error}"
                )))
            }
        };
        Poll::Ready(Some(frame))
    }

    fn is_end_stream(&self) -> bool {
        self.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.remaining)
    }
}
