//! Every request, response, header and internal record of Kafka 4.4 in all versions, with their encodings and lookup
//! tables. This crate has no connection, log or cluster state, and treats record batches as opaque bytes (see
//! `records`).
//!
//! The crate `protocol-gen` generates the types from `messages/`: `FetchRequest` is at the root, and its structures
//! are in [`fetch_request`]. Start at [`Message`], [`ApiKey`] and [`MetadataRecord`].
//!
//! Decoding allocates at most a fixed multiple of the input size, regardless of declared counts and lengths. Unknown
//! tagged fields are discarded. A decoded [`Str`], `Bytes` or [`Records`] is a slice that keeps the whole input alive,
//! so copy any value that outlives the request ([`Str::detached`]).
#![forbid(unsafe_code)]

mod api_key;
#[cfg(feature = "arbitrary")]
pub mod arbitrary;
pub mod dynamic;
mod encoded_configs;
mod error;
mod error_response;
mod json;
mod list_offsets;
mod message;
mod metadata_topics;
mod reader;
mod records;
mod redirects;
mod schema;
mod str;
mod writer;

pub use api_key::Listeners;
pub use error::{DecodeError, EncodeError};
pub use error_response::{ErrorResponse, Failable, authorization_message};
pub use json::Json;
pub use message::{Element, Message, Request, decode_versioned, encode_versioned};
pub use metadata_topics::EncodedTopic;
pub use reader::{DECODED_BYTES_PER_BYTE_MAX, REQUEST_DECODED_BYTES_MAX, Reader};
pub use redirects::fail_redirects;
pub use schema::{Field, Preset, Schema, Type};
pub use str::Str;
pub use writer::{Encoded, ErrorCounts, Hole, Records, Writer};

/// A topic's name and a partition's index. Use it instead of [`milena_base::TopicPartition`] on paths that clone the
/// key for each record or fetch, because cloning a [`Str`] does not allocate.
pub type TopicPartition = (Str, i32);

/// Imports for the generated modules.
mod generated_prelude {
    pub(crate) use crate::ApiKey;
    pub(crate) use crate::error::{DecodeError, EncodeError};
    pub(crate) use crate::error_response::Failable;
    pub(crate) use crate::message::{Element, Hidden, Message, Request};
    pub(crate) use crate::reader::Reader;
    pub(crate) use crate::schema::{Field, Preset, Schema, Type};
    pub(crate) use crate::str::Str;
    pub(crate) use crate::writer::{Records, Writer};
    pub(crate) use bytes::Bytes;
    pub(crate) use milena_base::{ErrorCode, Uuid};
}

use milena_base::ErrorCode;

include!(concat!(env!("OUT_DIR"), "/messages.rs"));
