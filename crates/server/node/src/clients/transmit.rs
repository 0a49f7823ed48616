//! Writes response frames to a socket.
//!
//! A frame consists of bytes in memory and slices of log files. Large slices are sent with `sendfile`, which avoids a
//! copy. Small ones are read, and share one `writev` with the bytes around them. With TLS, slices are read and
//! encrypted in pieces. They are also read if the file system or a sandbox does not support `sendfile`.
//!
//! Reading a file only at this point has two consequences:
//! - A slow disk could block the thread, and with it other connections. A write therefore stops before a large slice
//!   that is not in the page cache, so that another thread can load it. Reads that may still block take a *slot* of
//!   their log directory's `ReadLimit`, which bounds the threads that one disk can hold. A directory without a free
//!   slot is *busy*.
//! - The log may have been truncated since the slice was selected. The response already states the slice's length, so
//!   the write fails and the connection is closed.

use std::cell::Cell;
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::os::fd::AsFd;
use std::sync::Once;

use bytes::{Buf, Bytes};
use milena_broker::storage::DirIndex;
use milena_connection::{Frame, FramePart};
use milena_disk::{FileSlice, ReadLimit, ReadSlot, without_blocking};
use tokio::io::Interest;
use tokio::net::TcpStream;

use crate::os::platform;
use crate::tls::{ENCRYPT_BYTES_MAX, TlsSession};

/// One write gathers frames and small file slices up to this total size.
pub const WRITEV_BYTES_MAX: usize = 64 * 1024;
/// No further frame is added to a queue with this many parts.
const QUEUED_PARTS_MAX: usize = 16;
/// One `sendfile` call moves at most this much, so that one connection does not hold a worker for long.
const SENDFILE_BYTES_MAX: u32 = 1024 * 1024;

/// A smaller file slice is read, and is sent in one write with the bytes around it. This costs less than a `sendfile`
/// for each slice, above all in a Fetch response with many partitions.
const SENDFILE_BYTES_MIN: u32 = 16 * 1024;

/// A frame up to this size is sent from one buffer, also by a thread that does not serve its connection.
pub const SMALL_FRAME_BYTES_MAX: usize = SENDFILE_BYTES_MIN as usize;

thread_local! {
    /// The bytes that are encrypted at once. Each thread keeps the buffer, so that a piece costs no allocation and no
    /// zeroing. It holds bytes of other connections, so only the part that was just written may be sent.
    static ENCRYPT_BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Why a write has ended.
pub enum WriteOutcome {
    AllSent,
    /// The socket would block.
    SocketFull,
    /// The next bytes are not in the page cache: another thread has to read them before the next write.
    NotCached(FileSlice),
    /// The next bytes may need the device of this log directory, and too many threads wait for it already.
    DirectoryBusy(DirIndex),
}

/// Runs `read`, and then checks that the slice was not truncated. If the read would block, it takes a slot of the
/// slice's log directory. Returns `None` if no slot is free.
fn read_within_limit<T>(
    slice: &FileSlice,
    limits: &[ReadLimit],
    mut read: impl FnMut() -> io::Result<T>,
) -> Option<io::Result<T>> {
    let mut checked_read = || read().and_then(|result| check_slice_valid(slice).map(|()| result));
    match slice.dir {
        Some(dir) => without_blocking(&mut checked_read).or_else(|| {
            let _slot = try_begin_read(slice, &limits[usize::from(dir)])?;
            Some(checked_read())
        }),
        None => Some(checked_read()),
    }
}

/// Takes a slot for a read that may block. Large reads for consumers cannot take all slots, so they do not starve
/// followers.
fn try_begin_read<'a>(slice: &FileSlice, limit: &'a ReadLimit) -> Option<ReadSlot<'a>> {
    if slice.is_for_follower || slice.length < SENDFILE_BYTES_MIN {
        limit.try_begin()
    } else {
        limit.try_begin_bulk()
    }
}

fn busy_directory(slice: &FileSlice) -> WriteOutcome {
    WriteOutcome::DirectoryBusy(DirIndex::of_slice(slice))
}

/// Replaces the parts of a small frame with one buffer, if its file slices can be read without waiting for a device.
pub fn load_small_frame(frame: &mut Frame) {
    let length = frame.wire_length();
    if frame.parts.len() < 2 || length > SMALL_FRAME_BYTES_MAX {
        return;
    }

    let mut loaded = Vec::with_capacity(length);
    for part in &frame.parts {
        match part {
            FramePart::Bytes(bytes) => loaded.extend_from_slice(bytes),
            FramePart::Slice(slice) => {
                let start = loaded.len();
                loaded.resize(start + part.len(), 0);
                let is_read = slice
                    .file
                    .read_from_memory(&mut loaded[start..], slice.position);
                if !is_read || !slice.still_valid() {
                    return;
                }
            }
        }
    }

    frame.parts.clear();
    frame.parts.push(FramePart::Bytes(loaded.into()));
}

/// The unsent parts of the queued frames, in order.
#[derive(Default)]
pub struct SendQueue {
    parts: VecDeque<FramePart>,
    bytes: usize,
    /// The memory of the queued frames. Their parts share buffers, so it is freed only when all are sent.
    memory_bytes: usize,
    /// Bytes of the first part that are known to be in the page cache.
    cached_bytes: usize,
}

impl SendQueue {
    pub fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Whether a further small frame may share the next write.
    pub fn has_capacity(&self) -> bool {
        self.bytes < WRITEV_BYTES_MAX && self.parts.len() < QUEUED_PARTS_MAX
    }

    pub fn unsent_bytes(&self) -> usize {
        self.bytes
    }

    pub fn memory_bytes(&self) -> usize {
        if self.is_empty() {
            0
        } else {
            self.memory_bytes
        }
    }

    pub fn push_frame(&mut self, mut frame: Frame) {
        load_small_frame(&mut frame);
        self.memory_bytes = self.memory_bytes() + frame.memory_bytes();
        self.bytes += frame.wire_length();
        self.parts
            .extend(frame.parts.into_iter().filter(|part| !part.is_empty()));
    }

    /// Writes until everything is sent, the socket is full, or a disk read would block.
    ///
    /// Fails with `ConnectionAborted`, without sending any of it, if a file slice was truncated after it was selected.
    pub fn write(&mut self, socket: &TcpStream, limits: &[ReadLimit]) -> io::Result<WriteOutcome> {
        self.read_small_slices(limits)?;
        if self.leading_bytes().count() == self.parts.len() {
            return self.write_parts(socket, limits);
        }

        // A file slice remains, so several system calls are needed. Without corking, each of them would end a TCP
        // segment, which wakes the receiver.
        platform::set_corked(socket.as_fd(), true)?;
        let outcome = self.write_parts(socket, limits);
        platform::set_corked(socket.as_fd(), false)?;
        outcome
    }

    fn write_parts(
        &mut self,
        socket: &TcpStream,
        limits: &[ReadLimit],
    ) -> io::Result<WriteOutcome> {
        loop {
            self.read_small_slices(limits)?;
            if let Some(slice) = self.take_uncached_slice() {
                return Ok(WriteOutcome::NotCached(slice));
            }

            let result = match self.parts.front() {
                None => return Ok(WriteOutcome::AllSent),
                Some(FramePart::Bytes(_)) => self.write_bytes(socket),
                // `read_small_slices` leaves a small slice at the front only if its directory is busy.
                Some(FramePart::Slice(slice)) if slice.length < SENDFILE_BYTES_MIN => {
                    return Ok(busy_directory(slice));
                }
                Some(FramePart::Slice(slice)) => {
                    // Some file systems cannot report what is in the page cache, so `sendfile` may still block. The
                    // slot is held until it returns.
                    let slot = slice
                        .dir
                        .map(|dir| try_begin_read(slice, &limits[usize::from(dir)]));
                    if matches!(slot, Some(None)) && !is_known_cached(slice) {
                        return Ok(busy_directory(slice));
                    }
                    send_slice(socket, slice, self.cached_bytes)
                }
            };

            match result {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => self.consume_sent_bytes(count),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    return Ok(WriteOutcome::SocketFull);
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Like [`SendQueue::write`], through TLS.
    pub fn write_encrypted(
        &mut self,
        tls: &mut TlsSession,
        socket: &TcpStream,
        limits: &[ReadLimit],
    ) -> io::Result<WriteOutcome> {
        loop {
            if !tls.flush(socket)? {
                return Ok(WriteOutcome::SocketFull);
            }
            if let Some(slice) = self.take_uncached_slice() {
                return Ok(WriteOutcome::NotCached(slice));
            }

            let count = match self.parts.front() {
                None => return Ok(WriteOutcome::AllSent),
                Some(FramePart::Bytes(bytes))
                    if self.parts.len() == 1 || bytes.len() >= ENCRYPT_BYTES_MAX =>
                {
                    tls.encrypt(&[IoSlice::new(bytes)])?
                }
                Some(first) => {
                    let mut buffer = ENCRYPT_BUFFER.take();
                    buffer.resize(ENCRYPT_BYTES_MAX, 0);
                    let length = self.copy_next_bytes(&mut buffer, limits)?;
                    let count = tls.encrypt(&[IoSlice::new(&buffer[..length])])?;
                    ENCRYPT_BUFFER.set(buffer);
                    if let (0, FramePart::Slice(slice)) = (length, first) {
                        return Ok(busy_directory(slice));
                    }
                    count
                }
            };

            if count == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            self.consume_sent_bytes(count);
        }
    }

    /// If the first part is a large file slice whose next bytes are not in the page cache, returns those bytes. They
    /// count as cached afterwards, because the caller has them read.
    fn take_uncached_slice(&mut self) -> Option<FileSlice> {
        let Some(FramePart::Slice(slice)) = self.parts.front() else {
            return None;
        };
        if self.cached_bytes > 0 {
            return None;
        }
        let head = slice.head(SENDFILE_BYTES_MAX);
        self.cached_bytes = head.length as usize;
        (head.length >= SENDFILE_BYTES_MIN && !head.is_cached()).then_some(head)
    }

    /// Copies the next bytes into `buffer` and returns their number. It stops before a large file slice that is not in
    /// the page cache, and before a slice whose directory is busy.
    fn copy_next_bytes(&self, buffer: &mut [u8], limits: &[ReadLimit]) -> io::Result<usize> {
        let mut filled = 0;
        for (index, part) in self.parts.iter().enumerate() {
            let mut length = part.len().min(buffer.len() - filled);
            match part {
                FramePart::Bytes(bytes) => {
                    buffer[filled..][..length].copy_from_slice(&bytes[..length])
                }
                FramePart::Slice(slice) => {
                    if index == 0 {
                        length = length.min(self.cached_bytes);
                    } else if slice.length >= SENDFILE_BYTES_MIN
                        && !slice.head(length as u32).is_cached()
                    {
                        break;
                    }
                    let read = || slice.read_prefix(&mut buffer[filled..][..length]);
                    match read_within_limit(slice, limits, read) {
                        Some(Ok(())) => {}
                        Some(Err(error)) if index == 0 => return Err(error),
                        // Send the bytes before the slice first, because they may complete an earlier response.
                        Some(Err(_)) | None => break,
                    }
                }
            }

            filled += length;
            if length < part.len() || filled == buffer.len() {
                break;
            }
        }
        Ok(filled)
    }

    /// Reads the small file slices of the next write, up to one whose directory is busy.
    fn read_small_slices(&mut self, limits: &[ReadLimit]) -> io::Result<()> {
        let mut gathered = 0;
        for (index, part) in self.parts.iter_mut().enumerate() {
            if let FramePart::Slice(slice) = part {
                if slice.length >= SENDFILE_BYTES_MIN {
                    break;
                }
                match read_within_limit(slice, limits, || slice.read()) {
                    Some(Ok(bytes)) => *part = FramePart::Bytes(bytes.into()),
                    Some(Err(error)) if index == 0 => return Err(error),
                    // Send the bytes before the slice first, because they may complete an earlier response.
                    Some(Err(_)) | None => break,
                }
            }

            gathered += part.len();
            if gathered >= WRITEV_BYTES_MAX {
                break;
            }
        }
        Ok(())
    }

    fn write_bytes(&self, socket: &TcpStream) -> io::Result<usize> {
        if let (Some(FramePart::Bytes(single_part)), 1) = (self.parts.front(), self.parts.len()) {
            return socket.try_write(single_part);
        }
        let slices: Vec<IoSlice<'_>> = self
            .leading_bytes()
            .map(|bytes| IoSlice::new(bytes))
            .collect();
        socket.try_write_vectored(&slices)
    }

    /// The parts before the first file slice, which one `writev` can send.
    fn leading_bytes(&self) -> impl Iterator<Item = &Bytes> {
        self.parts.iter().map_while(|part| match part {
            FramePart::Bytes(bytes) => Some(bytes),
            FramePart::Slice(_) => None,
        })
    }

    fn consume_sent_bytes(&mut self, mut count: usize) {
        self.bytes -= count;
        while count > 0 {
            let part = self
                .parts
                .front_mut()
                .expect("no more was sent than there was");
            let part_length = part.len();
            if count >= part_length {
                count -= part_length;
                self.cached_bytes = 0;
                self.parts.pop_front();
                continue;
            }

            match part {
                FramePart::Bytes(bytes) => bytes.advance(count),
                FramePart::Slice(slice) => {
                    slice.position += count as u64;
                    slice.length -= count as u32;
                    self.cached_bytes = self.cached_bytes.saturating_sub(count);
                }
            }
            return;
        }
    }
}

fn is_known_cached(slice: &FileSlice) -> bool {
    slice.is_just_written || slice.file.read_from_memory(&mut [0], slice.position)
}

fn check_slice_valid(slice: &FileSlice) -> io::Result<()> {
    if slice.still_valid() {
        Ok(())
    } else {
        Err(io::ErrorKind::ConnectionAborted.into())
    }
}

/// Sends at most `length` bytes of the slice.
fn send_slice(socket: &TcpStream, slice: &FileSlice, length: usize) -> io::Result<usize> {
    check_slice_valid(slice)?;
    let Some(fd) = slice.file.fd() else {
        return copy_slice(socket, slice, length);
    };

    let sent = socket.try_io(Interest::WRITABLE, || {
        platform::send_file(socket.as_fd(), fd, slice.position, length)
    });
    match sent {
        Err(error) if is_sendfile_unsupported(&error) => {
            static WARNING: Once = Once::new();
            WARNING.call_once(|| {
                tracing::warn!("sendfile is not supported, so fetched records are copied: {error}");
            });
            copy_slice(socket, slice, length)
        }
        sent => sent.inspect_err(|error| slice.report_error(error)),
    }
}

/// A file system returns EINVAL or EOPNOTSUPP, and a system call filter ENOSYS or EPERM. The result is not remembered,
/// because it can differ between log directories.
fn is_sendfile_unsupported(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported | io::ErrorKind::PermissionDenied
    )
}

/// Replaces `sendfile`, also for files without a descriptor (records from remote storage, or a simulated disk).
fn copy_slice(socket: &TcpStream, slice: &FileSlice, length: usize) -> io::Result<usize> {
    let mut buffer = vec![0; length.min(64 * 1024)];
    slice.read_prefix(&mut buffer)?;
    check_slice_valid(slice)?;
    socket.try_write(&buffer)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::io::Read;
    use std::net::{Ipv4Addr, TcpListener};

    use milena_disk::{Disk, Generation, OpenMode, OsDisk};
    use rustix::fs::{OFlags, fcntl_setfl};
    use rustix::net::sockopt;

    use super::*;

    /// A queue like a Fetch response with slices of these lengths, and the bytes that it must send.
    fn queue_with_slices(lengths: &[u32]) -> (SendQueue, Vec<u8>) {
        let program = std::env::current_exe().unwrap();
        let file = OsDisk.open(&program, OpenMode::Read).unwrap();
        let mut frame = Frame::raw_sasl_token(b"");
        let mut expected = vec![0; 4];
        for (index, length) in lengths.iter().enumerate() {
            let slice = FileSlice::new(file.clone(), index as u64, *length, &Generation::new(), 0);
            let trailer = Bytes::from(index.to_string());
            expected.extend(slice.read().unwrap());
            expected.extend(&trailer);
            frame.parts.push(FramePart::Slice(slice));
            frame.parts.push(FramePart::Bytes(trailer));
        }
        let mut queue = SendQueue::default();
        queue.push_frame(frame);
        (queue, expected)
    }

    #[test]
    fn an_unreadable_slice_is_reported_to_its_log() {
        // Reading the unmapped first page of a process fails with EIO.
        let file = OsDisk.open("/proc/self/mem".as_ref(), OpenMode::Read);
        let file = file.unwrap();
        let reads: [fn(&mut SendQueue) -> bool; 2] = [
            |queue| queue.read_small_slices(&[]).is_err(),
            |queue| queue.copy_next_bytes(&mut [0; 100], &[]).is_err(),
        ];
        for fails in reads {
            let generation = Generation::new();
            let slice = FileSlice::new(file.clone(), 0, 100, &generation, 0);
            let mut queue = SendQueue::default();
            queue.parts.push_back(FramePart::Slice(slice));
            queue.cached_bytes = 100;
            assert!(generation.check_readable().is_ok());
            assert!(fails(&mut queue));
            assert!(generation.check_readable().is_err());
        }
    }

    #[test]
    fn the_small_slices_of_many_partitions_share_one_write() {
        let (mut queue, expected) = queue_with_slices(&[200; 100]);
        queue.read_small_slices(&[]).unwrap();
        let first_write: Vec<u8> = queue.leading_bytes().flatten().copied().collect();
        assert!(first_write == expected);
    }

    #[test]
    fn a_response_arrives_whole_and_never_leaves_the_socket_corked() {
        check_response_arrives(OFlags::NONBLOCK);
    }

    #[test]
    fn a_response_arrives_whole_if_sendfile_is_unsupported() {
        // `sendfile` fails with EINVAL if its target has this flag.
        check_response_arrives(OFlags::NONBLOCK | OFlags::APPEND);
    }

    fn check_response_arrives(socket_flags: OFlags) {
        let lengths = [vec![20_000, 100, 300_000], vec![1; 2000], vec![50_000]].concat();
        let (mut queue, expected) = queue_with_slices(&lengths);
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let receiver = std::thread::spawn(move || {
            let mut received = Vec::new();
            listener
                .accept()
                .unwrap()
                .0
                .read_to_end(&mut received)
                .unwrap();
            received
        });
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_io()
            .build();
        runtime.unwrap().block_on(async {
            let stream = TcpStream::connect(address).await.unwrap();
            fcntl_setfl(&stream, socket_flags).unwrap();
            sockopt::set_socket_send_buffer_size(&stream, 64 * 1024).unwrap();
            for _ in 0..expected.len() {
                stream.writable().await.unwrap();
                let outcome = queue.write(&stream, &[]).unwrap();
                assert!(!sockopt::tcp_cork(&stream).unwrap());
                if matches!(outcome, WriteOutcome::AllSent) {
                    break;
                }
            }
        });
        assert!(receiver.join().unwrap() == expected);
    }
}
