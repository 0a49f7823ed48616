//! `zookeeper` speaks with an Apache ZooKeeper: its messages, a session that outlives connections, and what Kafka's brokers write
//! there. It has no socket and no clock, and nothing in it is newer than ZooKeeper 3.4.
//!
//! Start at [`Session`], which an owner drives as it drives a `Link`, and at [`Tree`], by which others ask. [`nodes`] has the texts
//! of the tree, and [`simulated`] is a ZooKeeper for tests.
#![forbid(unsafe_code)]

mod address;
mod code;
pub mod digest;
mod jute;
mod message;
pub mod nodes;
mod session;
pub mod simulated;
mod tree;

pub use address::{Address, BadAddress};
pub use code::Code;
pub use message::{ANY_VERSION, Answer, Change, Mode, Request, Stat};
pub use session::{Do, Session};
pub use tree::Tree;
