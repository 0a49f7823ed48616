//! `auth` decides who is at the other end of a connection, and what a principal may do. It opens no file and no socket, and is
//! told the time.
//!
//! Start at [`Session`] for a connection's login, at [`Logins`] for the other end of one, and at [`Authorizer`] for rights.
#![forbid(unsafe_code)]

mod acl;
mod bearer;
mod client;
mod forwarding;
pub mod jaas;
mod kerberos;
mod nonces;
pub mod oauth;
mod principal;
mod rights;
mod scram;
mod secret;
mod server;
mod session;

/// Names of SASL mechanisms; those of SCRAM are in `milena_base::ScramMechanism`.
pub const PLAIN: &str = "PLAIN";
pub const OAUTHBEARER: &str = "OAUTHBEARER";
pub const GSSAPI: &str = "GSSAPI";
/// Every mechanism of Kafka's.
const MECHANISMS: [&str; 5] = [PLAIN, "SCRAM-SHA-256", "SCRAM-SHA-512", OAUTHBEARER, GSSAPI];

pub use acl::{AuthorizerOptions, StandardAuthorizer};
pub use client::{Logins, ZooKeeperLogins};
pub use forwarding::{ForwardedClient, ForwardingKey, InvalidClaim, LocalBroker};
pub use kerberos::{Context, Identity, Kerberos, NoKerberos};
pub use principal::Principal;
pub use rights::{AccessRequest, Authorizer, Operation, Resource};
pub use secret::Secret;
pub use server::{ServerLogins, listener_key};
pub use session::{Answer, Handshake, Session};
