//! Code that `xtask` shares with crate `interop`: access to the project's text files, and packaging.
#![forbid(unsafe_code)]

pub mod files;
pub mod package;
pub mod release;
