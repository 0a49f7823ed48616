//! `coordinator` runs replicated shards. A shard is a state machine whose records are stored in one partition of an
//! internal topic, such as `__consumer_offsets`. The crate loads shards, orders their requests, timers and appends,
//! decides when a response is sent, and handles failed appends. It does not interpret records, does no I/O, and reads
//! no clock.
//!
//! Start at [`Dispatcher`], the entry point of every coordinator type. Each type has a state machine ([`Shard`]) and
//! one file per API, with a [`Request`] and a [`ShardOperation`]. The request is validated and routed to shards; the
//! operation runs on one shard. The owner of the `Dispatcher` performs each [`Effect`].
//!
//! In Kafka's `CoordinatorRuntime` an operation is a closure. Here it is a value with two methods, because it is either
//! executed or rejected, and both need the whole request. Requests to a coordinator on another node are sent by the
//! owner (`broker/coordinators/verifications.rs`), which tracks the leaders.
//!
//! Rules:
//! - A decision ([`ShardOperation::decide`], [`Shard::on_timer`]) does not change the replicated state. Only
//!   [`Shard::replay`] does, after the append has succeeded, so a failed append needs no rollback.
//! - A shard has at most one append in progress. Everything else waits for it.
//! - A response is sent once the high watermark reaches the end of its records. Responses without records
//!   ([`ShardContext::reply`]) use [`ShardContext::committed_state`], the state at the high watermark.
//! - A decision does a bounded amount of work. A longer job continues in a timer ([`ShardContext::continue_later`]).
//! - When this node loses leadership, the shard is dropped. It is reloaded from the log after the next election.
#![forbid(unsafe_code)]

mod batch;
mod context;
mod currency;
mod dispatcher;
mod event;
mod fake_logs;
mod handoff;
mod load;
mod operation;
mod partitioning;
pub mod regex;
mod runtime;
mod shard;
mod slot;
mod timer_gate;
mod timers;

pub use batch::{build_batch, build_marker, build_transactional_batch};
pub use context::{ShardContext, ShardContextOf, Write, WriteOf};
pub use dispatcher::Dispatcher;
pub use event::{Batch, DeferredResponse, Effect, Event, LoadedRecord, LogEnd, Payload};
pub use fake_logs::FakeLogs;
pub use handoff::Handoff;
pub use load::{PREFIX_BYTES, read_batches};
pub use operation::{
    ReplyHandle, Request, RequestContext, Response, ShardOperation, TopicAuthorizer,
    client_error_for_append,
};
pub use partitioning::{Owner, owner_of, partition_for};
pub use runtime::{Options, Runtime};
pub use shard::{Attempt, KeyValue, Marker, Producer, Shard};
