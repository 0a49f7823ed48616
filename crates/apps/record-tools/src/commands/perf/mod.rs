//! Tools for performance tests, and the verifiable clients.

pub mod consumer;
mod consuming;
pub mod e2e;
pub mod json;
pub mod producer;
mod records;
pub mod share_consumer;
pub mod stats;
mod verifiable;
pub mod verifiable_consumer;
pub mod verifiable_producer;
pub mod verifiable_share_consumer;

use milena_cli::output::{self, Stop};
use milena_client::Error;

pub fn to_stop(error: Error) -> Stop {
    Stop::Message(output::with_exception(&error))
}
