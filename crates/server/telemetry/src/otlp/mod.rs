//! OpenTelemetry metrics in Protobuf: `read` decodes client pushes, and `export` encodes a node's metrics.
//!
//! The decoder is hand-written. A generated one would allocate for each empty two-byte message, so a small push could
//! use a hundred times its size in memory.

mod export;
mod messages;
mod read;
mod wire;

pub use export::Export;
pub use messages::Resource;
pub use read::{Attribute, Data, Number, Point, read};
