//! A copy of the last small writes to a file. Followers and consumers without lag read each of them several times within
//! a millisecond, and a system call costs far more than these bytes.
//!
//! A handle sees only its own writes and truncations. That suffices for a log, whose writer and readers share one.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

const TAIL_BYTES_MAX: usize = 2048;
/// The process keeps at most this many tails, which is 4 MiB. A file frees its tail when it is closed.
const TAILS_MAX: usize = 2048;

static TAIL_COUNT: AtomicUsize = AtomicUsize::new(0);

/// The lock is never held during I/O.
#[derive(Debug, Default)]
pub(crate) struct Tail(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Whether a reader has looked for bytes here. The files of followers have no readers.
    has_readers: bool,
    /// The position of the first byte in the file.
    position: u64,
    /// It counts as a tail once it has capacity.
    bytes: Vec<u8>,
}

impl Tail {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Fills `buf` if all its bytes are here, and returns whether it did.
    pub(crate) fn read(&self, buf: &mut [u8], position: u64) -> bool {
        let mut state = self.state();
        state.has_readers = true;
        let start = position.checked_sub(state.position);
        let start = start.and_then(|start| usize::try_from(start).ok());
        let found = start.and_then(|start| state.bytes.get(start..)?.get(..buf.len()));
        found.map(|found| buf.copy_from_slice(found)).is_some()
    }

    pub(crate) fn on_written(&self, parts: &[&[u8]], position: u64) {
        let length: usize = parts.iter().map(|part| part.len()).sum();
        let mut state = self.state();
        if !state.has_readers || length > TAIL_BYTES_MAX || !state.allocate() {
            return state.bytes.clear();
        }
        let continues = position == state.position + state.bytes.len() as u64;
        if !continues || state.bytes.len() + length > TAIL_BYTES_MAX {
            state.bytes.clear();
            state.position = position;
        }
        for part in parts {
            state.bytes.extend_from_slice(part);
        }
    }

    pub(crate) fn clear(&self) {
        self.state().bytes.clear();
    }
}

impl State {
    /// Returns false if the process has too many tails.
    fn allocate(&mut self) -> bool {
        let increment = |count| (count < TAILS_MAX).then_some(count + 1);
        let count = || TAIL_COUNT.try_update(Ordering::Relaxed, Ordering::Relaxed, increment);
        if self.bytes.capacity() == 0 && count().is_ok() {
            self.bytes.reserve_exact(TAIL_BYTES_MAX);
        }
        self.bytes.capacity() > 0
    }
}

impl Drop for State {
    fn drop(&mut self) {
        if self.bytes.capacity() > 0 {
            TAIL_COUNT.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(tail: &Tail, position: u64, length: usize) -> Option<Vec<u8>> {
        let mut buf = vec![0; length];
        tail.read(&mut buf, position).then_some(buf)
    }

    /// One test, because the limit is that of the process.
    #[test]
    fn tails_return_only_current_bytes_and_their_number_is_limited() {
        let tail = Tail::default();
        tail.on_written(&[b"ab"], 0);
        assert_eq!(read(&tail, 0, 2), None, "it had no reader");
        tail.on_written(&[b"c", b"d"], 2);
        tail.on_written(&[b"ef"], 4);
        assert_eq!(read(&tail, 3, 3), Some(b"def".to_vec()));
        assert_eq!([read(&tail, 1, 2), read(&tail, 5, 2)], [None, None]);
        tail.on_written(&[b"X"], 3);
        assert_eq!(read(&tail, 3, 1), Some(b"X".to_vec()));
        assert_eq!(read(&tail, 3, 2), None);
        tail.on_written(&[&[7; TAIL_BYTES_MAX + 1]], 0);
        assert_eq!(read(&tail, 3, 1), None, "a large write has replaced it");
        tail.on_written(&[b"g"], 0);
        tail.clear();
        assert_eq!(read(&tail, 0, 1), None);

        let written_tail = || {
            let tail = Tail::default();
            read(&tail, 0, 1);
            tail.on_written(&[b"a"], 0);
            tail
        };
        let others: Vec<_> = (0..TAILS_MAX).map(|_| written_tail()).collect();
        assert_eq!(read(&written_tail(), 0, 1), None);
        drop(others);
        assert_eq!(read(&written_tail(), 0, 1), Some(b"a".to_vec()));
    }
}
