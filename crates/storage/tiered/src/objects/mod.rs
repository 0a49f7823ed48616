//! The objects of a segment in the layout of Aiven's plugin: `.log` has the records in chunks that may be compressed and
//! encrypted, `.indexes` has the other files, and `.rsm-manifest` describes both and is written last.

mod chunks;
mod encryption;
mod json;
mod keys;
mod manifest;

pub(crate) use chunks::{ChunkIndex, compress, decompress, decompress_into};
pub(crate) use encryption::{DataKey, SEAL_BYTES, WrappedKey};
pub use encryption::{KeyPairPem, KeyRing, KeyRingError};
pub(crate) use json::EncryptionJson;
pub use keys::CustomField;
pub(crate) use keys::{MANIFEST_SUFFIX, ObjectKeys, custom_metadata, partition_directory};
pub use manifest::IndexKind;
pub(crate) use manifest::{IndexLocation, MANIFEST_BYTES_MAX, Manifest};

/// The largest chunk of records. A reader holds a whole chunk in memory if it is compressed or encrypted.
pub const CHUNK_BYTES_MAX: u32 = 256 << 20;

/// Why the bytes of an object cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Invalid(pub String);

pub(crate) fn invalid<T>(reason: impl Into<String>) -> Result<T, Invalid> {
    Err(Invalid(reason.into()))
}
