//! Avro, with the results of Apache Avro's Java library 1.12, which Confluent's registry calls.
//!
//! The crate `apache-avro` is not used. The stored text needs Java's order of properties, which that crate's model
//! does not keep, and a check needs every reason with its path and a bound on its steps. The interop part `avro`
//! compares this module with Java.

mod compatibility;
mod data;
mod decimal;
mod logical;
mod model;
mod parse;
mod print;
mod sample;
mod temporal;

pub use compatibility::compare;
pub use data::{decode, encode};
pub use model::Avro;
pub use parse::parse;
pub use print::{comparable, normalized, resolved};
pub use sample::sample;
