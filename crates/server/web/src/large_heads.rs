//! Bounds the memory of request heads, which arrive before any login. A connection keeps the buffer of its largest
//! head, so the connections that have received a large one have a limit of their own.

use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, ReadBuf};

use crate::slots::{Slot, Slots};

/// Every connection may receive a head of this size.
pub const SMALL_HEAD_BYTES_MAX: usize = 32 * 1024;
/// Hyper doubles its buffer if a read fills it. With short reads, bodies and pipelined requests do not enlarge it.
const READ_BYTES_MAX: usize = SMALL_HEAD_BYTES_MAX / 2;

/// A reader that adds its connection to `large_heads` once it receives a large head.
pub struct HeadMeter<R> {
    reader: R,
    slot: Rc<Slot>,
    /// `None` after the connection has been added.
    large_heads: Option<Rc<Slots>>,
}

impl<R> HeadMeter<R> {
    pub fn new(reader: R, slot: Rc<Slot>, large_heads: Rc<Slots>) -> HeadMeter<R> {
        HeadMeter {
            reader,
            slot,
            large_heads: Some(large_heads),
        }
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for HeadMeter<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.slot.head_bytes() >= SMALL_HEAD_BYTES_MAX
            && let Some(large_heads) = self.large_heads.take()
        {
            large_heads.insert(&self.slot);
            // Lets the evicted connection free its buffer before this one grows further.
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let limit = buffer.remaining().min(READ_BYTES_MAX);
        let mut part = ReadBuf::new(buffer.initialize_unfilled_to(limit));
        ready!(Pin::new(&mut self.reader).poll_read(context, &mut part))?;
        let length = part.filled().len();
        buffer.advance(length);
        self.slot.count_received(length);
        Poll::Ready(Ok(()))
    }
}
