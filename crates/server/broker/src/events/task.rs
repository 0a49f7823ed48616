//! Work that waits for the object store.

use std::fmt;

use milena_tiered::store::BoxFuture;

use crate::events::mailbox::Action;

/// A future that the runtime drives on the threads of tiered storage. Its result is then carried out like any other
/// effect. A node that stops drops its unfinished tasks.
pub struct RemoteTask(pub BoxFuture<'static, Action>);

impl fmt::Debug for RemoteTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RemoteTask")
    }
}
