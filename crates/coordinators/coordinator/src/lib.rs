//! `coordinator` runs replicated shards: state machines whose records live in one partition each of an internal
//! topic, such as `__consumer_offsets`. It decides when a shard is loaded and can answer, in which order requests, timers and appends are
//! handled, when an answer is sent, and what is answered after a failed append. It does not know what a record means, opens no file and no
//! socket, and reads no clock.
//!
//! Start at [`Front`], the entry point of every kind of coordinator. Each kind has a state machine ([`Shard`]) and one file for each API,
//! with a [`Request`] and a [`Question`]. The request is checked, and says which shards are asked. The question is what one shard decides.
//! The owner of the `Front` carries out each [`Effect`].
//!
//! In Kafka's `CoordinatorRuntime` a question is a closure. Here it is a value with two methods, since it is either decided or refused, and
//! both need the whole request. Requests to a coordinator on another node are sent by the owner
//! (`broker/coordinators/own_requests.rs`), which knows the leaders.
//!
//! Rules:
//! - A decision ([`Question::decide`], [`Shard::timer`]) does not change the replicated state. Only [`Shard::replay`] does, after the
//!   append has succeeded. So nothing has to be undone after a failed append.
//! - A shard has one append in progress at a time. Everything else waits for it.
//! - An answer is sent when the high watermark has reached the end of its records. Answers without records ([`Turn::reply`]) use
//!   [`Turn::committed`], the state at the high watermark.
//! - When this node loses the leadership, the shard is dropped. It is loaded from the log again after the next election.
#![forbid(unsafe_code)]

mod batch;
mod event;
mod fake_logs;
mod front;
mod place;
mod question;
mod runtime;
mod shard;
mod slot;
mod timers;
mod turn;

pub use batch::{build_batch, build_marker, build_transactional_batch, read_batches};
pub use event::{Batch, Effect, Event, LargeAnswer, LoadedRecord, LogEnd, Payload};
pub use fake_logs::FakeLogs;
pub use front::Front;
pub use place::partition_for;
pub use question::{
    Question, Request, RequestContext, Response, Ticket, TopicRights, append_error,
};
pub use runtime::{Options, Runtime};
pub use shard::{KeyValue, Marker, Producer, Shard};
pub use turn::{Turn, TurnOf, Write, WriteOf};
