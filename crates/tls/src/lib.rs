//! `tls` turns Kafka's `ssl.*` keys into configurations of rustls: which certificate is shown, who is trusted, and which name
//! somebody has by a certificate. It opens no socket and no file: files are read by a function that it is given.
//!
//! Start at [`ServerTls`] for a listener, and at [`ClientTls`] for a connection to one.
#![forbid(unsafe_code)]

mod certificate;
mod client;
mod der;
mod identity;
mod jceks;
mod jks;
mod keys;
mod mapping;
mod path;
mod pem;
mod server;
mod signing;
mod store;
mod stores;
mod trust;

use std::path::Path;

pub use certificate::Certificate;
pub use client::ClientTls;
pub use keys::{list, text};
pub use server::ServerTls;
pub use signing::sign;
pub use stores::Stores;

/// Kafka's keys without a listener's prefix, for example `ssl.keystore.location`.
pub type Keys<'a> = &'a dyn Fn(&str) -> Option<String>;
/// Reads a whole file.
pub type Read<'a> = &'a dyn Fn(&Path) -> std::io::Result<Vec<u8>>;
