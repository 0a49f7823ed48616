//! A part of a file. It is passed to the connection in place of its bytes.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use rustix::io::Errno;

use crate::{Advice, DiskError, File};

/// The distance between two reads in [`FileSlice::read_into_cache`]. No page is smaller.
const PAGE_BYTES: usize = 4096;
/// The size of one request to the device. Cloud volumes count this much as one I/O, and Linux may ignore the rest of a
/// larger hint.
const REQUEST_BYTES: usize = 256 * 1024;

/// Counts the truncations of one log. The log increases the count *before* it truncates a file. Each slice remembers
/// the count at its creation, and reports back through this value that it could not be read.
#[derive(Clone, Debug, Default)]
pub struct Generation(Arc<SharedWithSlices>);

#[derive(Debug, Default)]
struct SharedWithSlices {
    truncations: AtomicU64,
    has_unreadable_slice: AtomicBool,
}

impl Generation {
    pub fn new() -> Generation {
        Generation::default()
    }

    /// Makes all earlier slices invalid.
    pub fn bump(&self) {
        self.0.truncations.fetch_add(1, Ordering::SeqCst);
    }

    /// The current count.
    pub fn current(&self) -> u64 {
        self.0.truncations.load(Ordering::SeqCst)
    }

    /// Fails if the device failed while a slice was sent. See [`FileSlice::report_error`].
    pub fn check_readable(&self) -> io::Result<()> {
        if self.0.has_unreadable_slice.load(Ordering::Relaxed) {
            return Err(Errno::IO.into());
        }
        Ok(())
    }
}

/// `length` bytes of `file`, starting at `position`. The open file keeps them readable if the segment is deleted. The
/// generation detects a truncation of the log.
#[derive(Clone, Debug)]
pub struct FileSlice {
    pub file: Arc<dyn File>,
    pub position: u64,
    pub length: u32,
    /// Whether the bytes were written so recently that the page cache need not be checked for them.
    pub is_just_written: bool,
    /// Whether a follower fetches the bytes, whose reads must not queue behind those of all consumers.
    pub is_for_follower: bool,
    /// The index of the log directory whose [`crate::ReadLimit`] applies to reading the bytes.
    pub dir: Option<u16>,
    generation: Generation,
    taken_at: u64,
}

impl FileSlice {
    /// A slice of a log. `taken_at` is the generation that the reader has loaded before the list of segments.
    pub fn new(
        file: Arc<dyn File>,
        position: u64,
        length: u32,
        generation: &Generation,
        taken_at: u64,
    ) -> FileSlice {
        let generation = generation.clone();
        FileSlice {
            file,
            position,
            length,
            is_just_written: false,
            is_for_follower: false,
            dir: None,
            generation,
            taken_at,
        }
    }

    /// Whether the log was not truncated since. If it was, the connection closes before it sends any byte.
    pub fn still_valid(&self) -> bool {
        self.generation.current() == self.taken_at
    }

    /// Passes a device's error (EIO) on to the log, whose next read then fails. A slice is read only when it is sent, so its
    /// directory would otherwise stay online while every fetch of these records ends its connection (KAFKA-16304).
    /// Sockets do not return this error.
    pub fn report_error(&self, error: &io::Error) {
        let source = DiskError::of(error).map_or(error, |error| &error.source);
        if Errno::from_io_error(source) == Some(Errno::IO) {
            let shared = &self.generation.0;
            shared.has_unreadable_slice.store(true, Ordering::Relaxed);
        }
    }

    /// At most the first `length` bytes of the slice.
    pub fn head(&self, length: u32) -> FileSlice {
        FileSlice {
            length: self.length.min(length),
            ..self.clone()
        }
    }

    /// Whether the slice can be sent without waiting for a device ([`File::is_cached`]).
    pub fn is_cached(&self) -> bool {
        self.is_just_written || self.file.is_cached(self.position, self.length.into())
    }

    /// Reads the bytes into the page cache with up to `queue_depth` concurrent requests, and waits for them. The kernel's
    /// own read-ahead would need more and smaller ones. An error is reported by the next read.
    pub fn read_into_cache(&self, queue_depth: usize) {
        let first_page = self.position - self.position % PAGE_BYTES as u64;
        let end = self.position + u64::from(self.length);
        let starts = (first_page..end).step_by(REQUEST_BYTES);
        let ranges = starts.map(|start| start..end.min(start + REQUEST_BYTES as u64));
        let request = |range: Range<u64>| {
            self.file
                .advise(range.start, range.end - range.start, Advice::WillNeed);
        };
        let mut unrequested = ranges.clone();
        unrequested.by_ref().take(queue_depth).for_each(request);
        for range in ranges {
            for position in range.step_by(PAGE_BYTES) {
                let _ = self.file.read_at(&mut [0], position);
            }
            unrequested.next().into_iter().for_each(request);
        }
    }

    /// Reads the bytes into memory. `UnexpectedEof` if the file is too short.
    pub fn read(&self) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; self.length as usize];
        self.read_prefix(&mut bytes)?;
        Ok(bytes)
    }

    /// Fills the buffer with the first bytes of the slice.
    pub fn read_prefix(&self, buffer: &mut [u8]) -> io::Result<()> {
        let read = self.file.read_exact_at(buffer, self.position);
        read.inspect_err(|error| self.report_error(error))
    }
}
