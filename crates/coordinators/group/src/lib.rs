//! The group coordinator. It tracks each group's members, leader, assignments and committed offsets, and determines the
//! responses to group requests and the records to write to `__consumer_offsets`. It performs no I/O and reads no clock;
//! the caller supplies topic metadata.
//!
//! Start at [`GroupCoordinator`] and at `api/`, which has one file per API. [`GroupShard`] is the state machine of one
//! partition, driven by `coordinator`. Each group type has a folder: [`classic`], [`consumer`], [`share`] and
//! [`streams`]. To add a type, add a folder whose group implements `kind::GroupKind`, and a variant of [`Group`].
#![forbid(unsafe_code)]

mod api;
pub mod assignor;
pub mod classic;
mod config;
pub mod consumer;
mod context;
mod join;
mod kind;
mod memory;
mod offsets;
mod rebalances;
mod record;
mod shard;
pub mod share;
pub mod streams;
mod topics;

pub use api::{
    GroupCoordinator, StateTaskResults, TopicsChanged, TopicsDeleted, join_error_response,
};
pub use config::{
    ConsumerGroupConfig, ConsumerGroupSettings, GroupConfig, GroupMemory, MigrationPolicy,
    ShareGroupConfig, StreamsGroupConfig, StreamsGroupSettings,
};
pub use context::{StateOperation, StateTask, StateTaskId};
/// The types that the owner of a [`GroupCoordinator`] uses.
pub use memory::{GroupRefusals, LatestRefusal};
pub use milena_coordinator::{
    Batch, Effect, Event, KeyValue, LoadedRecord, LogEnd, Marker, Payload, Producer, Request,
    RequestContext, Response, build_batch, partition_for, read_batches,
};
pub use offsets::{CommittedOffset, OffsetTable};
pub use record::{
    ConsumerRecord, GroupRecord, MemberTasks, OffsetKey, ResolvedRegex, ShareGroupRecord,
    StreamsRecord, TargetTasks, Task,
};
pub use shard::{CommittedState, Group, GroupShard, GroupShared, GroupSummary};
pub use share::ShareProgress;
pub use streams::StreamsHeartbeatResult;
pub use topics::{DeletedTopic, TopicNames, Topics};
