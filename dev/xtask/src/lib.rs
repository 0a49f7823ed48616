//! Code that `xtask` shares with crate `interop`: access to the project's text files, and packaging.
#![forbid(unsafe_code)]

pub mod dist;
mod executable;
pub mod files;
pub mod image;
pub mod licenses;
pub mod macos;
pub mod package;
pub mod release;
mod symbols;
