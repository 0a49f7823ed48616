//! Confluent's REST API as a pure function, [`handle`].
//!
//! The subjects `T-key` and `T-value` of the default context use the ACLs of topic `T`: DESCRIBE to read, WRITE to
//! register, and ALTER to configure or delete. Other subjects and the settings of contexts need DESCRIBE on the cluster
//! to read and ALTER to change. Reading an id needs DESCRIBE on one of its subjects, lists omit what the user cannot
//! read, and every direct or indirect reference must be readable. Importing a schema with a given id also needs ALTER
//! on the cluster, because all subjects of a context share the ids. `imports.rs` extends read access to what a
//! readable version refers to.
//!
//! The caller authenticates the user, checks the request's media type with [`is_supported_media_type`], and sends every
//! response as [`MEDIA_TYPE`]. Topics have no associations. Tags, exporters and the key registry are unknown routes.

mod call;
mod imports;
mod message;
mod routes;
mod schemas;
mod settings;
mod subjects;

pub use call::MemoryLimit;
pub use message::{
    Authorize, BODY_BYTES_MAX, MEDIA_TYPE, Operation, Outcome, Request, Resource, Response,
    is_supported_media_type,
};
pub use routes::{handle, handle_within};
