//! `schemas` parses Avro, Protobuf and JSON Schema, compares two schemas, and converts records to and from JSON. It
//! performs no I/O: an import or a `$ref` resolves only to a [`Dependency`] that the caller passes, or to one of
//! Google's and Confluent's well-known Protobuf files, which are built in.
//!
//! - [`Schema::parse`] and [`Schema::parse_stored`] create a schema. It is `Send + Sync`, so callers can cache it by
//!   id.
//! - [`Schema::text`] and [`Schema::normalized_text`] return the text that Confluent's registry would store.
//! - [`Schema::check_reads`] lists the reasons why a schema cannot read the data of another schema.
//! - [`wire::split`] returns a record's schema id and payload. [`Schema::decode`] converts the payload to JSON.
//!   [`Schema::encode`] converts JSON to a payload, and [`wire::join`] puts the id in front of it.
//! - [`json::Json`] is JSON that keeps the order of its members, which stored texts depend on.
//! - [`text::contains_text`] searches a record. It is here because a first build does not optimize the console.
//!
//! All work is bounded by the values of [`Limit`]. Exceeding one returns [`Error::Limit`].
//!
//! ```
//! use milena_schemas::{Format, Schema, wire};
//!
//! let schema = Schema::parse(Format::Avro, r#"{"type": "string"}"#, &[])?;
//! assert_eq!(schema.text(), r#""string""#);
//! let record = wire::join(7, &schema.encode(r#""hi""#, None)?);
//! let (id, payload) = wire::split(&record)?;
//! assert_eq!((id, schema.decode(payload)?.as_str()), (7, r#""hi""#));
//! # Ok::<(), milena_schemas::Error>(())
//! ```

#![forbid(unsafe_code)]

mod avro;
mod error;
mod format;
pub mod json;
mod json_schema;
mod protobuf;
mod schema;
pub mod text;
pub mod wire;

pub use error::{Budget, Error, Limit};
pub use format::{Dependency, Format, Incompatibility, Notation};
pub use schema::Schema;
