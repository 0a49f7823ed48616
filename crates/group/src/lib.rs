//! `group` is the group coordinator: which members a group has, which of them leads it, what each has been assigned, and which
//! offsets have been committed. It decides what a request about groups is answered and which records are written to
//! `__consumer_offsets`. It appends nothing itself, knows no topic but by what it is told, and reads no clock.
//!
//! Start at [`GroupCoordinator`] and at a file of `api/`, one an API. One partition's state machine is [`GroupShard`], driven by
//! `coordinator`. Each kind of group has a folder: [`classic`], [`consumer`], [`share`] and [`streams`]. A new kind is a folder whose group is a `kind::GroupKind`, and a line in [`Group`].
#![forbid(unsafe_code)]

mod api;
pub mod assignor;
pub mod classic;
mod config;
pub mod consumer;
mod joining;
mod kind;
mod offsets;
mod record;
mod shard;
pub mod share;
pub mod streams;
mod topics;
mod turn;

pub use api::{StateTaskResults, TopicsChanged, TopicsDeleted, join_refusal};
pub use config::{
    ConsumerGroupConfig, ConsumerGroupSettings, GroupConfig, MigrationPolicy, ShareGroupConfig,
    StreamsGroupConfig, StreamsGroupSettings,
};
/// What the owner of a [`GroupCoordinator`] deals in.
pub use milena_coordinator::{
    Batch, Effect, Event, KeyValue, LoadedRecord, LogEnd, Marker, Payload, Producer, Request,
    RequestContext, Response, build_batch, partition_for, read_batches,
};
pub use offsets::{CommittedOffset, OffsetTable};
pub use record::{
    ConsumerRecord, GroupRecord, MemberTasks, OffsetKey, Resolved, ShareGroupRecord, StreamsRecord,
    TargetTasks, Task,
};
pub use shard::{Committed, Group, GroupShard, GroupShared, SeenGroup};
pub use share::ShareProgress;
pub use streams::StreamsHeartbeat;
pub use topics::{DeletedTopic, Topics};
pub use turn::{StateOperation, StateTask, StateTaskId};

/// The group coordinator of a node: all partitions of `__consumer_offsets` that it leads.
pub type GroupCoordinator<To> = milena_coordinator::Front<GroupShard, To>;
