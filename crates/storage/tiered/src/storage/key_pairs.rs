//! Finds out which key pair an object needs, without decrypting it.

use super::{BlobReader, RemoteError, RemoteStorage, Shared};
use crate::SegmentMetadata;
use crate::objects::{MANIFEST_BYTES_MAX, Manifest, ObjectKeys, WrappedKey};
use crate::store::Store;

/// The key pair that an object needs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NeededKey {
    /// `None` if the object is not encrypted.
    pub pair: Option<String>,
    /// Whether a new object would be stored in the same way.
    pub is_current: bool,
    /// Whether this process has the pair.
    pub is_available: bool,
}

impl Shared {
    pub(super) fn needed_key(&self, wrapped: Option<&WrappedKey>) -> NeededKey {
        let ring = self.settings.encryption.as_ref();
        let (is_current, is_available) = match (wrapped, ring) {
            (Some(key), Some(ring)) => (ring.is_active(key), ring.has(key)),
            (Some(_), None) => (false, false),
            (None, _) => (ring.is_none(), true),
        };
        NeededKey {
            pair: wrapped.map(WrappedKey::pair),
            is_current,
            is_available,
        }
    }
}

impl RemoteStorage {
    pub fn has_key_pairs(&self) -> bool {
        self.0.settings.encryption.is_some()
    }

    /// Downloads only the header of the blob.
    pub async fn key_of_blob(&self, key: &str) -> Result<NeededKey, RemoteError> {
        let wrapped = BlobReader::read_wrapped_key(self.0.clone(), key).await?;
        Ok(self.0.needed_key(wrapped.as_ref()))
    }

    /// Downloads the manifest of the segment. This bypasses the cache.
    pub async fn key_of_segment(
        &self,
        segment: &SegmentMetadata,
    ) -> Result<NeededKey, RemoteError> {
        let key = ObjectKeys::new(self.key_prefix(), segment).manifest();
        let bytes = self.0.store.get(&key, MANIFEST_BYTES_MAX).await?;
        let manifest = Manifest::parse(&bytes).map_err(|reason| self.0.corrupt(&key, reason))?;
        Ok(self.0.needed_key(manifest.encryption.as_ref()))
    }
}
