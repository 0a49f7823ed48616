//! `client` connects Milena's tools to a cluster. It has connections, version negotiation, metadata, retries as in Kafka's clients, a
//! producer, a consumer with both group protocols, and one for share groups.
//!
//! It decides which node a request is sent to, in which version, and whether it is retried. It prints nothing, parses no command line and
//! writes no files. All of it runs on one thread ([`run`]).
//!
//! Start at [`Client::call`]; [`Producer`], [`Consumer`] and [`ShareConsumer`] are built on it, as are the typed
//! admin calls in [`acls`], [`configs`], [`groups`], [`offsets`], [`topics`] and [`users`]. Requests about many items
//! follow the rule in [`batches`].
#![forbid(unsafe_code)]

pub mod acls;
mod address;
pub mod batches;
mod client;
mod config;
pub mod configs;
mod connect;
mod connection;
pub mod consumer;
pub mod dead_letter;
mod error;
pub mod group_batches;
pub mod groups;
mod metrics;
pub mod next_records;
pub mod offsets;
pub mod originals;
mod page;
pub mod peek;
mod ports;
pub mod producer;
mod renewals;
pub mod replay;
mod security;
mod server_certificates;
pub mod share;
pub mod topics;
pub mod users;

use std::pin::{Pin, pin};
use std::time::{SystemTime, UNIX_EPOCH};

pub use address::Address;
pub use client::{Client, Leader, Node, Target, Topic, metadata_request};
pub use config::{ClientConfig, Forwarding};
pub use connect::connect;
pub use connection::{Connection, Pending};
pub use consumer::Consumer;
pub use error::Error;
pub use metrics::Metric;
pub use page::{Page, PageAccess, read_page};
pub use ports::mismatch as port_mismatch;
pub use producer::Producer;
pub use security::{client_tls, system_properties};
pub use server_certificates::certificates;
pub use share::ShareConsumer;

/// Milliseconds since 1970.
pub fn now_millis() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| since.as_millis() as i64)
}

/// Runs a future on this thread until it completes.
pub fn run<F: Future>(future: F) -> F::Output {
    let mut output = None;
    block_on(pin!(async { output = Some(future.await) }));
    output.expect("the future has ended")
}

/// The future has no generic type here, so that tokio's loop is compiled once, not once for each caller of [`run`].
fn block_on(future: Pin<&mut dyn Future<Output = ()>>) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .enable_time()
        .build()
        .expect("a runtime for one thread can be made");
    runtime.block_on(future);
    // An abandoned DNS lookup may block on an unresponsive name server for another 30 seconds.
    runtime.shutdown_timeout(std::time::Duration::from_millis(100));
}
