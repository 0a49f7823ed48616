//! Incoming connections: accepting them, reading requests, and sending responses.

pub mod checks;
mod connection;
mod inbox;
pub mod listener;
mod memory;
mod request_log;
mod request_times;
mod shared;
mod transmit;
