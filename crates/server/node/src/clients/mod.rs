//! Incoming connections: accepting them, reading requests, and sending responses.

mod connection;
pub mod excess;
mod inbox;
pub mod listener;
mod memory;
mod request_log;
mod request_times;
mod shared;
mod transmit;
