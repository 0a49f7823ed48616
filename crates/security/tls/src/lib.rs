//! `tls` turns Kafka's `ssl.*` settings into rustls configurations. It decides which certificate to present, which
//! peers to trust, and which principal a certificate maps to. It never opens a socket or a file: the caller supplies a
//! function that reads files.
//!
//! Start at [`ServerTls`] for a listener, at [`ClientTls`] for an outgoing connection, and at [`TrustStore::verify`]
//! for certificate validation.
#![forbid(unsafe_code)]

mod certificate;
mod client;
mod der;
mod error;
mod host;
mod identity;
mod java_rules;
mod jceks;
mod jks;
mod keys;
mod mapping;
mod name;
mod pem;
mod server;
mod signing;
mod store;
mod stores;
mod trust;
mod validation;
mod verifier;

use std::path::Path;

pub use certificate::Certificate;
pub use client::ClientTls;
pub use error::{Error, FormatError, Rejection};
pub use host::verify_host;
pub use java_rules::Accepted;
pub use keys::{list, text};
pub use server::ServerTls;
pub use signing::sign;
pub use stores::Stores;
pub use trust::TrustStore;
pub use validation::Purpose;

/// Looks up a Kafka setting by its name without a listener prefix, for example `ssl.keystore.location`.
pub type Keys<'a> = &'a dyn Fn(&str) -> Option<String>;
/// Reads a whole file.
pub type Read<'a> = &'a dyn Fn(&Path) -> std::io::Result<Vec<u8>>;
