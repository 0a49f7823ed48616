//! `metadata` holds the cluster's metadata and defines the effect of each metadata record:
//! - [`Image::replay`] applies a record. Nothing else changes an image.
//! - [`Delta`] holds the changes between two images.
//! - [`Loader`] builds images from committed batches and snapshots, but never from a partial metadata transaction.
//! - [`Image::to_records`] returns the records of a snapshot.
//!
//! The crate `controller` decides what to change. This crate reads no clock and does no I/O.
//!
//! An [`Image`] consists of persistent maps, so a clone is cheap, and a reader can keep one for a long time. Records of
//! unsupported features are preserved. An unknown record cannot be decoded and stops the node.
//!
//! Start at [`Image`]. [`MetadataVersion`] has the levels of `metadata.version`, and [`FEATURES`] the other features.
#![forbid(unsafe_code)]

mod changes;
mod cluster;
mod configs;
mod delta;
mod demotions;
mod error;
mod features;
mod generation;
mod image;
mod loader;
mod metadata_version;
mod partition;
mod quotas;
mod security;
mod topics;

pub use changes::Changes;
pub use cluster::{Broker, Cluster, ControllerNode, Endpoint, VersionRange};
pub use configs::{ConfigResource, Configs, MIGRATION_UNFINISHED, REMOTE_ENABLE};
pub use delta::{Delta, PartitionDelta};
pub use demotions::{Cause, DEMOTED_BROKERS, DEMOTION_STATE, Demotion, Demotions};
pub use error::{Loss, ReplayError};
pub use features::{
    ELR_VERSION, FEATURES, Feature, FeatureLevel, Features, GROUP_VERSION, KRAFT_VERSION,
    METADATA_VERSION, SHARE_VERSION, STREAMS_VERSION, TRANSACTION_VERSION, feature,
    supported_features,
};
pub use generation::{GENERATION, Generation, Origin};
pub use image::{Image, Provenance, VersionedRecord};
pub use loader::{Loaded, Loader};
pub use metadata_version::MetadataVersion;
pub use partition::{LeaderRecoveryState, NO_LEADER, NO_LEADER_CHANGE, Partition};
pub use quotas::{QuotaEntity, Quotas};
pub use security::{AclFilter, Security};
pub use topics::{Topic, Topics};
