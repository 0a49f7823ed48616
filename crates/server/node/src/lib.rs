//! `node` connects a Milena server with the operating system: sockets, threads, timers, signals. It decides nothing about Kafka:
//! `broker` answers every request and says what is to be done.
//!
//! Start at [`run`]; a connection's life is in `connection`, the mailboxes' threads in `threads`.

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
mod local_view;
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
pub use local_view::LocalView;
pub use server::{Ready, ServerError, run, run_with};
