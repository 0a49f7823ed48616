//! JSON Schema, drafts 4 to 2020-12.
//!
//! No crate implements Confluent's comparison, which is defined on a model in which each node has one kind. Validation
//! uses the same model, so it needs no validator crate, and a `$ref` has no way to reach a file or a URL. Validation
//! ignores `format`.

mod compatibility;
mod containers;
mod dialect;
mod documents;
mod load;
mod meta_schemas;
mod model;
mod pattern;
mod sample;
mod siblings;
mod validate;

pub use compatibility::compare;
pub use load::{parse, unchecked_text};
pub use model::JsonSchema;
pub use sample::sample;
pub use validate::validate;
