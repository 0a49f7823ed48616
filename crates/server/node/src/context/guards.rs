//! Halts the node if one of its threads or tasks panics. Otherwise it would look healthy while some work is never done.
//!
//! Only a client's own request is exempt: a panic there closes its connection.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use milena_broker::mailbox::Action;

use super::NodeContext;
use crate::os::thread::guard_task;

impl NodeContext {
    /// Runs the body of the named thread, or a part of it.
    pub fn guard(&self, thread: &str, body: impl FnOnce()) {
        if catch_unwind(AssertUnwindSafe(body)).is_err() {
            self.halt_after_panic(thread);
        }
    }

    /// Wraps a task of the named thread. A shutdown needs no tasks, and their runtime may already be unusable.
    pub fn guarded<F: Future<Output = ()>>(
        self: &Arc<NodeContext>,
        thread: &str,
        task: F,
    ) -> impl Future<Output = ()> + use<F> {
        guard_task(task, self.panic_handler(thread))
    }

    /// Returns the function to call after a task of the named thread has panicked.
    pub fn panic_handler(self: &Arc<NodeContext>, thread: &str) -> impl Fn() + Send + Sync + use<> {
        let node = Arc::downgrade(self);
        let thread = thread.to_owned();
        move || {
            if let Some(node) = node
                .upgrade()
                .filter(|it| !it.broker.partitions.is_stopping())
            {
                node.halt_after_panic(&thread);
            }
        }
    }

    pub(super) fn halt_after_panic(&self, thread: &str) {
        let reason = format!("the {thread} thread broke an invariant");
        self.dispatch_action(Action::Halt(reason));
    }

    /// Whether the node has to exit without writing anything more.
    pub fn has_halted(&self) -> bool {
        self.has_halted.load(Ordering::Acquire)
    }
}
