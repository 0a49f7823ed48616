//! What `xtask` shares with crate `interop`: the project's own text files, and how its packages are made.
#![forbid(unsafe_code)]

pub mod files;
pub mod package;
pub mod release;
