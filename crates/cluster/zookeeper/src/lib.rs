//! An Apache ZooKeeper client: its messages, a session that outlives connections, and the znodes that Kafka brokers
//! write. It has no sockets or clocks, and uses nothing newer than ZooKeeper 3.4.
//!
//! Start at [`Session`], which its owner drives like a `Link`, and at [`Tree`], the blocking request interface.
//! [`nodes`] has the znode formats, and [`simulated`] is a ZooKeeper for tests.
#![forbid(unsafe_code)]

mod address;
mod code;
pub mod digest;
pub mod json;
mod jute;
mod message;
pub mod nodes;
mod session;
pub mod simulated;
mod tree;

pub use address::{Address, BadAddress};
pub use code::Code;
pub use message::{ANY_VERSION, Change, Mode, Request, Response, Stat};
pub use session::{Action, Session};
pub use tree::Tree;
