//! Splits the incoming byte stream into frames: a 4-byte big-endian length, then that many bytes.
//!
//! A frame is returned as a slice of the read buffer. That avoids a copy, but keeps the whole allocation alive for as
//! long as any part of the request is. A large buffer thus wastes memory, and a small one costs system calls. If a
//! frame's length is known, the buffer is sized for it. Otherwise it has the size of the *read-ahead*, which adapts to
//! the connection's recent frames.

use std::fmt;

use bytes::{Buf, Bytes, BytesMut};
use milena_protocol::ApiKey;

/// The maximum and minimum read buffer size between frames. Within these bounds it fits a frame as large as the last.
/// Small blocks are very cheap to allocate.
pub const READ_AHEAD_BYTES: usize = 16 * 1024;
const READ_AHEAD_BYTES_MIN: usize = 512;
/// A larger buffer is not kept while the connection waits for its next frame.
const REUSED_BYTES_MAX: usize = 4096;
/// The maximum capacity reserved for a frame's declared length; beyond it, capacity grows with the received bytes.
/// Unused capacity consumes no physical memory, and a frame that outgrows its buffer is copied.
const PREALLOCATED_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Why a connection must be closed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProtocolError {
    /// The length prefix is negative or above the limit.
    FrameLength { announced: i32, max: usize },
    /// The request header can't be read.
    Header(String),
    /// An API key or a version that this listener does not serve.
    Api { key: i16, version: i16 },
    /// A version below the API's lowest one. Kafka 4.0 has removed those from before Kafka 2.1 (KIP-896).
    OldVersion {
        api: ApiKey,
        version: i16,
        client_id: String,
    },
    /// The request handler closes the connection, because the request is malformed or cannot be rejected in any other
    /// way.
    Request(String),
}

impl fmt::Display for ProtocolError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ProtocolError::FrameLength {
                announced: declared,
                max,
            } => {
                write!(
                    f,
                    "invalid frame size of {declared} bytes; the allowed range is 0 to {max}"
                )
            }
            ProtocolError::Header(reason) => {
                write!(f, "the request header can't be read: {reason}")
            }
            ProtocolError::Api { key, version } => {
                match ApiKey::from_code(*key) {
                    Some(api) => write!(f, "{api}")?,
                    None => write!(f, "API key {key}")?,
                }
                write!(f, " version {version} is not served on this listener")
            }
            ProtocolError::OldVersion {
                api,
                version,
                client_id,
            } => write!(
                f,
                "client {client_id:?} sent {api} version {version}, but the lowest supported version is {}. Upgrade \
                 or configure the client to use the protocol of Kafka 2.1 or later",
                api.min_version()
            ),
            ProtocolError::Request(reason) => f.write_str(reason),
        }
    }
}

/// Received bytes that have not been consumed yet.
#[derive(Debug)]
pub struct InputBuffer {
    buffer: BytesMut,
    frame_bytes_max: usize,
    read_ahead_bytes: usize,
    /// Whether a frame may have been split off the allocation, which is then larger than the buffer's capacity.
    may_be_split: bool,
}

impl InputBuffer {
    /// `frame_bytes_max` is the largest accepted length prefix (`socket.request.max.bytes`).
    pub fn new(frame_bytes_max: usize) -> InputBuffer {
        InputBuffer {
            buffer: BytesMut::new(),
            frame_bytes_max,
            read_ahead_bytes: READ_AHEAD_BYTES_MIN,
            may_be_split: false,
        }
    }

    /// The capacity for a read while the next frame's length is unknown. It adapts to the sizes of recent frames.
    pub(crate) fn read_ahead_bytes(&self) -> usize {
        self.read_ahead_bytes
    }

    pub(crate) fn set_read_ahead_bytes(&mut self, bytes: usize) {
        self.read_ahead_bytes = bytes.clamp(READ_AHEAD_BYTES_MIN, READ_AHEAD_BYTES);
    }

    /// Changes the largest accepted length prefix, starting with the next frame.
    pub fn set_frame_bytes_max(&mut self, frame_bytes_max: usize) {
        self.frame_bytes_max = frame_bytes_max;
    }

    /// The buffer to append received bytes to, with room for a sensible read. The room exceeds what the peer
    /// has sent by at most `PREALLOCATED_BYTES_MAX`.
    pub fn buffer(&mut self) -> &mut BytesMut {
        let (needed, desired) = self.read_capacity();
        let has_capacity = self.buffer.capacity() - self.buffer.len() >= needed;
        if !has_capacity && !self.buffer.try_reclaim(desired) {
            // `reserve` would double the allocation and copy the frames that were consumed already.
            let mut larger = BytesMut::with_capacity(self.buffer.len() + desired);
            larger.extend_from_slice(&self.buffer);
            self.buffer = larger;
        }
        &mut self.buffer
    }

    /// Like [`InputBuffer::buffer`], but with room only for the *head* of a large frame: the first
    /// [`READ_AHEAD_BYTES`]. The caller can inspect the head before it reserves memory for the rest.
    pub fn head_buffer(&mut self) -> &mut BytesMut {
        self.grow_to(READ_AHEAD_BYTES.max(self.buffer.len() + 1));
        &mut self.buffer
    }

    /// The first bytes of a large frame, without its length prefix, once they fill [`InputBuffer::head_buffer`].
    pub fn frame_head(&self) -> Option<&[u8]> {
        self.buffer.get(4..READ_AHEAD_BYTES)
    }

    /// Allocates the whole first frame, so that it is not copied while it arrives. The caller has reserved the memory.
    pub fn allocate_frame(&mut self) {
        if let Some(length) = self.next_frame_length() {
            // Leave room for this frame's length prefix and for that of the next frame.
            self.grow_to(4 + length + 4);
        }
    }

    fn grow_to(&mut self, capacity: usize) {
        if self.buffer.capacity() < capacity {
            let mut larger = BytesMut::with_capacity(capacity);
            larger.extend_from_slice(&self.buffer);
            self.buffer = larger;
        }
    }

    /// Moves the pending bytes to an allocation of their own size, so that they do not keep a large one alive.
    pub fn detach_pending(&mut self) {
        self.buffer = BytesMut::from(&self.buffer[..]);
    }

    /// Drops the pending bytes. No further frame may be read afterwards.
    pub fn discard(&mut self) {
        self.buffer = BytesMut::new();
    }

    /// The room that the next read needs, and the room to allocate if there is less.
    fn read_capacity(&self) -> (usize, usize) {
        let Some(declared) = self.declared_length() else {
            return (self.read_ahead_bytes, self.read_ahead_bytes);
        };

        let frame_length = 4 + declared.clamp(0, self.frame_bytes_max as i64) as usize;
        let missing = frame_length.saturating_sub(self.buffer.len());
        let preallocation_max = PREALLOCATED_BYTES_MAX.max(self.buffer.len());
        if missing > preallocation_max {
            // The buffer grows only when it is full, so that the frame is copied only a few times.
            (1, preallocation_max)
        } else if frame_length <= READ_AHEAD_BYTES || missing == 0 {
            // Without capacity for further frames, a backlog of small requests would be read and handled one by one.
            (missing.max(1), missing + self.read_ahead_bytes)
        } else {
            // The next length prefix shows whether another frame follows, which is then read with one call.
            (missing, missing + 4)
        }
    }

    /// Chooses the capacity for the next read, after a frame of `length` bytes.
    fn adjust_read_ahead(&mut self, length: usize) {
        let desired = if self.buffer.is_empty() {
            // Reserve extra, because a read that fills the buffer is followed by one that returns nothing.
            length + length / 4 + 64
        } else {
            // Requests arrive faster than they are handled.
            READ_AHEAD_BYTES
        };
        let capacity = desired.max(self.read_ahead_bytes / 2);
        self.read_ahead_bytes = capacity.clamp(READ_AHEAD_BYTES_MIN, READ_AHEAD_BYTES);
    }

    fn declared_length(&self) -> Option<i64> {
        let prefix = self.buffer.first_chunk::<4>()?;
        Some(i64::from(i32::from_be_bytes(*prefix)))
    }

    /// The size of the first frame without its length prefix, if the prefix has arrived and is valid.
    pub fn next_frame_length(&self) -> Option<usize> {
        let declared = usize::try_from(self.declared_length()?).ok()?;
        (declared <= self.frame_bytes_max).then_some(declared)
    }

    /// Whether the next frame begins like a request of this API.
    pub(crate) fn starts_with_request(&self, api: ApiKey) -> bool {
        self.buffer.get(4..6) == Some(&api.code().to_be_bytes())
    }

    /// The number of buffered bytes that have not been returned as a frame.
    pub fn pending_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Releases the buffer when nothing is pending, so that an idle connection holds no memory.
    pub fn release_if_idle(&mut self) {
        // Even with zero capacity, the buffer may still share the allocation of the last frame.
        if self.buffer.is_empty() {
            self.buffer = BytesMut::new();
        }
    }

    /// Like [`InputBuffer::release_if_idle`], but keeps a small allocation that no frame refers to any longer. It must
    /// not be much larger than a new one, because a slice of the next frame keeps all of it alive.
    pub fn reuse_or_release_if_idle(&mut self) {
        if !self.buffer.is_empty() {
            return;
        }

        let may_be_split = std::mem::take(&mut self.may_be_split);
        // Requesting one byte more than the capacity succeeds only if the buffer can regain its whole allocation, which
        // shows that no frame refers to it.
        let is_whole = !may_be_split || self.buffer.try_reclaim(self.buffer.capacity() + 1);
        let capacity_max = REUSED_BYTES_MAX.min(2 * self.read_ahead_bytes);
        if !is_whole || self.buffer.capacity() > capacity_max {
            self.buffer = BytesMut::new();
        }
    }

    /// Whether [`InputBuffer::next_frame`] returns a frame or an error without further input.
    pub fn has_frame(&self) -> bool {
        self.declared_length().is_some_and(|declared| {
            let is_valid = (0..=self.frame_bytes_max as i64).contains(&declared);
            !is_valid || self.buffer.len() as i64 - 4 >= declared
        })
    }

    /// The next whole frame without its length prefix; `None` until it has arrived.
    pub fn next_frame(&mut self) -> Result<Option<Bytes>, ProtocolError> {
        let Some(declared) = self.declared_length() else {
            return Ok(None);
        };
        if declared < 0 || declared as usize > self.frame_bytes_max {
            return Err(ProtocolError::FrameLength {
                announced: declared as i32,
                max: self.frame_bytes_max,
            });
        }

        let length = declared as usize;
        if self.buffer.len() < 4 + length {
            return Ok(None);
        }

        self.buffer.advance(4);
        let frame = self.buffer.split_to(length).freeze();
        self.may_be_split = true;
        self.adjust_read_ahead(length);
        Ok(Some(frame))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::BufMut;

    #[test]
    fn frames_are_reassembled_from_any_split() {
        let stream = b"\0\0\0\x03abc\0\0\0\0\0\0\0\x01z";
        for chunk_size in 1..stream.len() {
            let mut input = InputBuffer::new(100);
            let mut frames = Vec::new();
            for piece in stream.chunks(chunk_size) {
                input.buffer().put_slice(piece);
                while let Some(frame) = input.next_frame().unwrap() {
                    frames.push(frame);
                }
                assert!(!input.has_frame());
            }
            assert_eq!(frames, [&b"abc"[..], b"", b"z"]);
            assert_eq!(input.pending_bytes(), 0);
        }
    }

    #[test]
    fn capacity_follows_the_last_frame_and_the_bytes_after_it() {
        let mut input = InputBuffer::new(1 << 20);
        let mut capacity_after = |frames: &[usize]| {
            for length in frames {
                let bytes = vec![0; *length];
                input.buffer().put_slice(&(*length as i32).to_be_bytes());
                input.buffer().put_slice(&bytes);
            }
            while input.next_frame().unwrap().is_some() {}
            input.release_if_idle();
            input.buffer().capacity()
        };
        assert_eq!(capacity_after(&[100]), READ_AHEAD_BYTES_MIN);
        assert_eq!(capacity_after(&[2000]), 2564);
        assert_eq!(capacity_after(&[100]), 1282);
        assert_eq!(capacity_after(&[100, 100, 100]), READ_AHEAD_BYTES / 2);
        assert_eq!(capacity_after(&[100_000]), READ_AHEAD_BYTES);
    }

    fn receive(input: &mut InputBuffer, length: usize) -> Bytes {
        input.buffer().put_i32(length as i32);
        input.buffer().put_bytes(7, length);
        input.next_frame().unwrap().unwrap()
    }

    #[test]
    fn only_a_small_buffer_that_suits_the_last_frames_is_reused() {
        let mut input = InputBuffer::new(1 << 20);
        let mut kept_after = |length| {
            receive(&mut input, length);
            // A connection can be polled several times between two frames.
            input.reuse_or_release_if_idle();
            input.reuse_or_release_if_idle();
            input.buffer.capacity()
        };
        assert_eq!([100, 508, 100].map(&mut kept_after), [512, 512, 699]);
        assert_eq!([3000, 100, 100].map(&mut kept_after), [3516, 3814, 0]);
        assert_eq!([100_000, 100].map(&mut kept_after), [0, 0]);
    }

    #[test]
    fn reuse_keeps_pending_bytes_but_no_buffer_of_a_live_frame() {
        let mut input = InputBuffer::new(1 << 20);
        let frame = receive(&mut input, 100);
        input.reuse_or_release_if_idle();
        assert!(frame.is_unique());
        input.buffer().put_slice(b"\0\0\0\x01a\0\0");
        let _frame = input.next_frame().unwrap();
        input.reuse_or_release_if_idle();
        assert_eq!(input.pending_bytes(), 2);
    }

    /// Reads a backlog of equal frames as a socket would. Returns the number of reads and the largest buffer capacity.
    fn read_backlog(frames: usize, length: usize) -> (usize, usize) {
        let frame = [&(length as i32).to_be_bytes()[..], &vec![7; length]].concat();
        let stream = frame.repeat(frames);
        let mut rest = &stream[..];
        let mut input = InputBuffer::new(1 << 20);
        let mut reads = 0;
        let mut largest = 0;
        let mut received = 0;
        while !rest.is_empty() {
            let buffer = input.buffer();
            let count = rest.len().min(buffer.capacity() - buffer.len());
            buffer.put_slice(rest.split_off(..count).unwrap());
            reads += 1;
            largest = largest.max(buffer.capacity());
            while let Some(body) = input.next_frame().unwrap() {
                assert!(body == frame[4..]);
                received += 1;
            }
        }
        assert_eq!(received, frames);
        (reads, largest)
    }

    #[test]
    fn a_backlog_of_small_frames_is_read_many_at_a_time() {
        for length in [100, 508, 1136] {
            let (reads, _) = read_backlog(1000, length);
            assert!(reads <= 100, "{reads} reads for frames of {length} bytes");
        }
    }

    #[test]
    fn the_buffer_for_large_frames_does_not_outgrow_them() {
        assert_eq!(read_backlog(10, 100_000).1, 100_008);
    }

    #[test]
    fn a_backlog_of_large_frames_takes_one_read_for_each() {
        assert_eq!(read_backlog(10, 100_000).0, 11);
    }

    #[test]
    fn a_frame_above_the_preallocated_size_is_copied_only_a_few_times() {
        let mut input = InputBuffer::new(100 << 20);
        input.buffer().put_i32(70 << 20);
        let piece = vec![0; 1 << 20];
        let mut capacities = Vec::new();
        while !input.has_frame() {
            let buffer = input.buffer();
            let count = piece.len().min(buffer.capacity() - buffer.len());
            buffer.put_slice(&piece[..count]);
            capacities.push(buffer.capacity());
        }
        capacities.dedup();
        assert!(capacities.len() <= 5, "{capacities:?}");
    }

    #[test]
    fn the_next_length_prefix_does_not_keep_a_large_frame_alive() {
        let mut input = InputBuffer::new(1 << 20);
        input.buffer().put_i32(100_000);
        assert_eq!(input.head_buffer().capacity(), READ_AHEAD_BYTES);
        input.allocate_frame();
        input.buffer().put_bytes(0, 100_000);
        input.buffer().put_i32(200_000);
        let frame = input.next_frame().unwrap().unwrap();
        assert!(!frame.is_unique());
        input.detach_pending();
        assert!(frame.is_unique());
        assert_eq!(input.next_frame_length(), Some(200_000));
    }

    #[test]
    fn oversized_frames_are_rejected_before_their_bytes_arrive() {
        for (declared, is_valid) in [(-1, false), (101, false), (i32::MAX, false), (100, true)] {
            let mut input = InputBuffer::new(100);
            input.buffer().put_slice(&i32::to_be_bytes(declared));
            assert_eq!(input.next_frame().is_ok(), is_valid, "{declared}");
        }
    }

    #[test]
    fn capacity_follows_received_bytes_not_the_declared_length() {
        let mut input = InputBuffer::new(100 << 20);
        input.buffer().put_slice(&i32::to_be_bytes(100 << 20));
        let buffer = input.buffer();
        assert!(
            buffer.capacity() <= 2 * PREALLOCATED_BYTES_MAX,
            "{}",
            buffer.capacity()
        );
    }
}
