//! Authorization with ACLs, as in Apache Kafka's `StandardAuthorizer`.
//!
//! Start at [`StandardAuthorizer`]. `index` finds the ACLs for a request, and `names` finds the patterns that match a
//! name.

mod audit;
mod index;
mod names;
mod standard;
mod warning;

pub use standard::{AuthorizerOptions, StandardAuthorizer};
pub use warning::pattern_warning;
