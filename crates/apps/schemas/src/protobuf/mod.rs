//! Protobuf. `prost-reflect` validates descriptors and converts records.
//!
//! The text parser is our own instead of `protox`. Confluent's stored text keeps type names, option values and
//! `reserved` statements as they were written, which a descriptor does not record, and it accepts options that no
//! import declares. Our parser also limits nesting.

mod builtin;
mod compatibility;
mod confluent;
mod data;
mod empty_any;
mod lexer;
mod lift;
mod link;
mod lower;
mod model;
mod names;
mod normalize;
mod options;
mod parse;
mod print;
mod repair;
mod sample;
mod syntax;

pub use compatibility::compare;
pub use data::{decode, encode};
pub use model::{Protobuf, parse, unlinked_text};
pub use sample::sample;
