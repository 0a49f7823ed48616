//! Access to single objects. Writes pass the gate, and deleting or overwriting an object also takes a proof.

use std::ops::Range;

use bytes::Bytes;

use super::Shared;
use crate::StoreError;
use crate::store::{ObjectInfo, Selection, Store};

/// Evidence that objects may be deleted or overwritten. Implement it only for a type with private fields whose
/// constructor checks a positive record, never an absence. `docs/internals/deletions.md` lists every implementation.
pub trait DeletionProof: Sync {
    /// Whether the evidence applies to the object with this key.
    fn covers(&self, key: &str) -> bool;
}

pub(super) fn check_proof(key: &str, proof: &dyn DeletionProof) -> Result<(), StoreError> {
    if proof.covers(key) {
        return Ok(());
    }
    let reason = "nothing proves that an object may be deleted or overwritten, so it is kept";
    Err(StoreError::Refused(reason.into()))
}

/// The objects of the bucket. Keys are not relative to [`super::RemoteStorage::key_prefix`].
#[derive(Clone, Copy)]
pub struct Objects<'a>(pub(super) &'a Shared);

impl Objects<'_> {
    /// Reads a whole object, and fails if it is larger than `bytes_max`.
    pub async fn get(self, key: &str, bytes_max: u64) -> Result<Bytes, StoreError> {
        self.0.store.get(key, bytes_max).await
    }

    /// Reads a range. The result is shorter if the object ends before the range does.
    pub async fn get_range(self, key: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        self.0.store.get_range(key, range).await
    }

    /// Passes the selected entries to `visit`, in any order.
    pub async fn list(
        self,
        selection: Selection<'_>,
        visit: &mut (dyn FnMut(ObjectInfo) + Send),
    ) -> Result<(), StoreError> {
        self.0.store.list_selection(selection, visit).await
    }

    /// Writes an object under a key that has never been used.
    pub async fn put(self, key: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.0.permit_write().await?;
        self.0.store.put(key, bytes).await
    }

    /// Writes an object that may exist. This also works while deletions are disabled or suspended.
    pub async fn replace(
        self,
        key: &str,
        bytes: Bytes,
        proof: &dyn DeletionProof,
    ) -> Result<(), StoreError> {
        check_proof(key, proof)?;
        self.put(key, bytes).await
    }

    /// Deletes an object, if it exists.
    pub async fn delete(self, key: &str, proof: &dyn DeletionProof) -> Result<(), StoreError> {
        check_proof(key, proof)?;
        self.0.permit_deletion().await?;
        self.0.store.delete(key).await
    }
}
