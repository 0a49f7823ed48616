//! Basic types shared by all crates: offsets, epochs, ids, error codes, time, seeded randomness, varints, ACL enums,
//! SCRAM key derivation, the delegation token secret, and Kafka's and Java's hashes. This crate has no policy,
//! performs no I/O and reads no clock.
#![forbid(unsafe_code)]

pub mod acl;
pub mod address;
mod api_error;
mod byte_pool;
mod date_time;
pub mod demotion_keys;
mod digest;
mod error;
mod ids;
mod invariant;
pub mod java;
pub mod list_offsets;
mod log_limit;
mod mirror;
mod murmur2;
mod one_line;
pub mod percent;
mod plant;
mod plural;
mod prng;
mod reached;
mod scram;
mod time;
mod token;
mod utc;
mod uuid;
pub mod varint;

pub use api_error::ApiError;
pub use byte_pool::{BytePool, HeldBytes, Standing};
pub use date_time::DateTimeParts;
pub use digest::Digest;
pub use error::ErrorCode;
pub use ids::{BrokerId, Epoch, Offset, TOPIC_NAME_LENGTH_MAX, TopicIdPartition, TopicPartition};
pub use invariant::{invariant_violations, report_violation};
pub use log_limit::{LogCause, LogLimit, WhenFull};
pub use mirror::MirrorState;
pub use murmur2::murmur2;
pub use one_line::one_line;
pub use plant::{Plant, plant, planted};
pub use plural::{counted, plural_suffix};
pub use prng::Prng;
pub use reached::{reached, take_reached};
pub use scram::ScramMechanism;
pub use time::{Instant, Now, Timestamp, exponential_backoff};
pub use token::TokenSecret;
pub use utc::UtcTime;
pub use uuid::{Uuid, UuidError};
