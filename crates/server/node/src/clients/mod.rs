//! Incoming connections: accepting them, reading requests, and sending responses.

mod connection;
pub mod excess;
pub mod listener;
mod request_times;
mod transmit;
