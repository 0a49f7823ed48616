//! `tiered` implements tiered storage (KIP-405): which segments are uploaded and deleted, where remote segments are
//! recorded, and how they are read. The metadata is Kafka's, and the objects are those of Aiven's plugin.
//!
//! The crate opens no socket, starts no thread and reads no clock. Its futures reach the object store through
//! [`Store`] and everything else through [`Runtime`], so the simulator can run them.
//!
//! Start at [`RemoteStorage`] for objects, and at [`Catalog`] for their metadata.
#![forbid(unsafe_code)]

pub mod catalog;
pub mod disabled;
pub mod objects;
pub mod plan;
mod segment;
pub mod storage;
pub mod store;

pub use catalog::{Catalog, RemoteLog};
pub use segment::{SegmentId, SegmentMetadata, SegmentState};
pub use storage::{
    DeletionProof, IndexKind, RecordRange, RemoteError, RemoteRecords, RemoteStorage,
    SegmentLookup, Slices, StorageSettings,
};
pub use store::{Runtime, Store, StoreError};
