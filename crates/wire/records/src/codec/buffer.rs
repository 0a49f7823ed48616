//! The output buffer of a decoder. Each thread keeps one, so that a batch costs no allocation and no zeroing.

use std::cell::Cell;
use std::ops::Range;

/// How much a streaming codec decompresses at a time.
const WINDOW_BYTES: usize = 64 * 1024;
/// A buffer that an unusually large block has grown beyond this size is freed.
const CACHED_BYTES_MAX: usize = 1024 * 1024;

thread_local! {
    static SPARE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// It may hold bytes of an earlier batch, so a decoder must expose only the part that it has written.
pub(super) struct Buffer(Vec<u8>);

impl Buffer {
    pub(super) fn take() -> Buffer {
        Buffer(SPARE.take())
    }

    /// Room for `bytes` bytes of output.
    pub(super) fn reserve(&mut self, bytes: usize) -> &mut [u8] {
        if self.0.len() < bytes {
            self.0 = vec![0; bytes];
        }
        &mut self.0[..bytes]
    }

    pub(super) fn window(&mut self) -> &mut [u8] {
        self.reserve(WINDOW_BYTES)
    }

    #[inline]
    pub(super) fn get(&self, range: Range<usize>) -> &[u8] {
        &self.0[range]
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        if self.0.len() <= CACHED_BYTES_MAX {
            // This fails only while the thread exits, and then the buffer is simply freed.
            let _ = SPARE.try_with(|spare| spare.set(std::mem::take(&mut self.0)));
        }
    }
}
