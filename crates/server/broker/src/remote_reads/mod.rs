//! Reads and offset lookups in remote storage, and the state of tiered storage that handlers and mailboxes share.
//! `remote_uploads/` writes and deletes the segments.

mod downloads;
pub(crate) mod lookups;
mod memory;
pub(crate) mod pieces;
pub(crate) mod reads;
pub(crate) mod spawn;
pub(crate) mod state;

use std::sync::Arc;

use milena_tiered::{Catalog, RemoteStorage};

/// A broker's access to remote segments.
#[derive(Debug)]
pub struct RemoteTier {
    /// `None` if tiered storage is disabled.
    pub storage: Option<Arc<RemoteStorage>>,
    pub catalog: Arc<Catalog>,
}

impl RemoteTier {
    pub fn new(storage: Option<Arc<RemoteStorage>>) -> RemoteTier {
        RemoteTier {
            storage,
            catalog: Arc::default(),
        }
    }
}
