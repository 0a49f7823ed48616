//! What the command-line tools share: Kafka's two flag parsers, output, property files, and the clients that flags
//! describe. It has no command.
//!
//! Start at [`options`] and [`subcommands`] for flags, and at [`connect`] for clients.
#![forbid(unsafe_code)]
// The print macros panic on a closed pipe, as with `| head`. Use `output::out` and `output::err`.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod connect;
mod coordinator_wait;
pub mod exceptions;
pub mod filter;
pub mod flat;
pub mod help;
pub mod offsets;
pub mod options;
pub mod output;
pub mod progress;
pub mod schemas;
pub mod settings;
pub mod signals;
pub mod subcommands;
pub mod time_examples;
pub mod transactions;
