//! Tools for performance tests, and the verifiable clients.

pub(crate) mod consumer;
mod consuming;
pub(crate) mod e2e;
pub(crate) mod json;
pub(crate) mod producer;
mod records;
pub(crate) mod share_consumer;
pub(crate) mod stats;
mod verifiable;
pub(crate) mod verifiable_consumer;
pub(crate) mod verifiable_producer;
pub(crate) mod verifiable_share_consumer;

use milena_client::Error;

use crate::shared::output::{self, Stop};

pub(crate) fn to_stop(error: Error) -> Stop {
    Stop::Message(output::with_exception(&error))
}
