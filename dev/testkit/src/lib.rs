//! Shared test utilities: transcript tests of state machines ([`check`]), seeded cases ([`for_each_seed`]), temporary
//! directories, memory measurement ([`peak_memory`]), child processes ([`Process`]), a checker of client histories
//! ([`history`]), and the positions of fields in batches and indexes ([`layout`]).
//!
//! This crate does not use the code that it helps to test, and is only a dev-dependency. A crate's transcripts are in
//! its `tests/transcripts`.
#![forbid(unsafe_code)]

mod command;
pub mod history;
pub mod layout;
mod memory;
mod ports;
mod process;
mod seeds;
mod transcript;
pub mod x509;

pub use command::Command;
pub use memory::{Peak, peak_memory, retained_memory};
pub use ports::free_ports;
pub use process::Process;
pub use rustix::process::Signal;
pub use seeds::{Arbitrary, for_each_seed, sweep_size};
pub use transcript::{check, check_each};

/// A directory that is removed when it is dropped.
pub fn temp_dir() -> tempfile::TempDir {
    tempfile::tempdir().expect("a temporary directory can be made")
}
