//! What the node uses of the operating system: clocks, host names, limits, sockets and threads.

pub mod clock;
pub mod file_closer;
pub mod host;
pub mod limits;
pub mod memory;
pub mod platform;
pub mod socket;
pub mod thread;
