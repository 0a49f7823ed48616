//! The tools that handle every record: the console clients, the performance tests, `milena records`,
//! `milena replay`, `kafka-dump-log` and `kafka-replica-verification`. They are not in `tools`, because
//! `cargo run --release` does not optimize that crate.
//!
//! Each module in [`commands`] has a `main`, which `tools` calls by the tool's name.
#![forbid(unsafe_code)]
// The print macros panic on a closed pipe, as with `| head`. Use `output::out` and `output::err`.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod commands;
mod shared;
