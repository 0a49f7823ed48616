//! Runs a future on the threads of tiered storage, and continues with its result in the broker.

use std::fmt;

use milena_base::Now;

use crate::dir_index::DirIndex;
use crate::events::coordinators::Deferred;
use crate::events::mailbox::Action;
use crate::events::reply::Outbox;
use crate::events::task::RemoteTask;

/// Calls `callback` with the result of `work`. `dir` is the log directory that `callback` may read.
pub(crate) fn spawn<T: Send + 'static>(
    dir: DirIndex,
    work: impl Future<Output = T> + Send + 'static,
    callback: impl FnOnce(T, Now, &mut Outbox) + Send + 'static,
    out: &mut Outbox,
) {
    let task = async move {
        let result = work.await;
        let callback = move |now: Now, out: &mut Outbox| callback(result, now, out);
        Action::Deferred(Box::new(Continuation { dir, callback }))
    };
    out.actions.push(Action::Remote(RemoteTask(Box::pin(task))));
}

struct Continuation<F> {
    dir: DirIndex,
    callback: F,
}

impl<F> fmt::Debug for Continuation<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the result of a remote read")
    }
}

impl<F: FnOnce(Now, &mut Outbox) + Send> Deferred for Continuation<F> {
    fn dir(&self) -> Option<DirIndex> {
        Some(self.dir)
    }

    fn execute(self: Box<Self>, now: Now, out: &mut Outbox) {
        (self.callback)(now, out);
    }
}
