//! The `node` crate connects a Milena server to the operating system: sockets, threads, timers and signals. It contains
//! no Kafka logic. `broker` handles every request and returns the effects to execute.
//!
//! Start at [`run`]. See `connection` for the life of a connection, and `threads` for the mailbox threads.

mod admission;
mod aside;
mod certificates;
mod clock;
mod connection;
mod connection_rates;
mod connections;
mod edge;
mod errands;
mod excess;
mod handshake;
mod host;
mod host_names;
mod last_minute;
mod limits;
mod link;
mod listener;
mod local_broker;
mod mailbox_threads;
mod memory;
mod metrics;
mod network_threads;
mod otlp;
mod peers;
mod process;
mod request_times;
mod respawn;
mod server;
mod shared_mailbox;
mod stopping;
mod threads;
mod tls;
mod tls_settings;
mod transmit;
pub mod zookeeper;

pub use clock::Clock;
pub use limits::seed;
pub use server::{Ready, ServerError, run, run_with};
