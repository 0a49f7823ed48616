//! Lets a thread that serves many connections avoid waiting for a device, or hand over its other work first.

use std::cell::Cell;
use std::io;

/// A hook for blocking I/O. It hands the thread's other work to other threads and then runs its argument once.
pub type BlockingHook = fn(&mut dyn FnMut());

#[derive(Clone, Copy, PartialEq, Eq)]
enum Blocking {
    Allowed,
    Forbidden,
    /// It is forbidden, and a call has failed for that reason.
    Refused,
}

thread_local! {
    static BLOCKING_HOOK: Cell<Option<BlockingHook>> = const { Cell::new(None) };
    static LONG_WORK_HOOK: Cell<Option<fn()>> = const { Cell::new(None) };
    static BLOCKING: Cell<Blocking> = const { Cell::new(Blocking::Allowed) };
}

/// Sets this thread's hook for blocking I/O. A thread that serves many connections uses it for page cache misses.
pub fn set_blocking_hook(hook: BlockingHook) {
    BLOCKING_HOOK.set(Some(hook));
}

/// Runs `work`, which may block, through this thread's hook ([`set_blocking_hook`]).
pub fn run_blocking<T>(work: impl FnOnce() -> T) -> T {
    let Some(hook) = BLOCKING_HOOK.get() else {
        return work();
    };
    let mut work = Some(work);
    let mut result = None;
    hook(&mut || result = work.take().map(|work| work()));
    result.expect("a wait runs what it is given")
}

/// Sets the function that [`announce_long_work`] calls on this thread.
pub fn set_long_work_hook(hook: fn()) {
    LONG_WORK_HOOK.set(Some(hook));
}

/// Announces a computation that takes much longer than waking another thread.
pub fn announce_long_work() {
    if let Some(hook) = LONG_WORK_HOOK.get() {
        hook();
    }
}

/// Runs `read` with only the page cache and the files that are open. Returns `None` if it has failed because it needed
/// more.
pub fn without_blocking<T, E>(read: impl FnOnce() -> Result<T, E>) -> Option<Result<T, E>> {
    let _guard = RestoreGuard(BLOCKING.replace(Blocking::Forbidden));
    let result = read();
    (result.is_ok() || BLOCKING.get() != Blocking::Refused).then_some(result)
}

/// Restores the thread's mode, also after a panic.
struct RestoreGuard(Blocking);

impl Drop for RestoreGuard {
    fn drop(&mut self) {
        BLOCKING.set(self.0);
    }
}

/// Whether this thread has to try the page cache before a read that may block.
pub(crate) fn avoids_blocking() -> bool {
    BLOCKING_HOOK.get().is_some() || BLOCKING.get() != Blocking::Allowed
}

/// Fails within [`without_blocking`].
pub(crate) fn check_may_block() -> io::Result<()> {
    if BLOCKING.get() == Blocking::Allowed {
        return Ok(());
    }
    BLOCKING.set(Blocking::Refused);
    Err(io::ErrorKind::WouldBlock.into())
}
