//! `node` connects a Milena server with the operating system: sockets, threads, timers, signals. It decides nothing about Kafka:
//! `broker` handles every request and returns the actions to perform.
//!
//! Start at [`run`]; a connection's life is in `clients`, the mailboxes' threads in `threads`.

mod clients;
mod connections;
mod context;
mod observe;
mod os;
mod peers;
mod server;
mod threads;
mod tls;
pub mod zookeeper;

pub use observe::audit::{AuditSettings, AuditWriter};
pub use os::clock::Clock;
pub use os::host::name as host_name;
pub use os::limits::seed;
pub use server::{LocalView, ReadyNode, ServerError, dry_run, run, run_with};
pub use threads::dump::log_threads_on_sigquit;
pub use tls::error::{ListenerTlsError, TlsConfigError};
