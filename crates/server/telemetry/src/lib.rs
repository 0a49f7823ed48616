//! Client telemetry (KIP-714): decides which metrics clients push and when, and stores them. It also implements the
//! OpenTelemetry metrics encoding, which clients use to push and a node uses to export its own metrics.
//!
//! This crate opens no socket and reads no clock. Start at [`ClientMetrics`] for client pushes, and at [`Export`] for a
//! node's exports.
#![forbid(unsafe_code)]

mod clients;
mod otlp;

pub use clients::{Client, ClientMetrics, ClientSubscription, Push, PushResult};
pub use otlp::{Export, Resource};
