//! `auth` authenticates the peer of a connection and authorizes its requests. It opens no files or sockets, and
//! receives the time as an argument.
//!
//! Start at [`Session`] for the server's side of a login, at [`Logins`] for the client's side, at [`Authorizer`]
//! for ACLs, and at [`AuditLog`] for the audit log.
#![forbid(unsafe_code)]

mod acl;
mod activity;
mod audit_event;
mod audit_log;
mod authorizer;
mod bearer;
mod client;
mod error;
mod forwarding;
mod groups;
pub mod jaas;
mod kerberos;
mod nonces;
pub mod oauth;
mod principal;
mod scram;
mod secret;
mod server;
mod session;

/// The names of the SASL mechanisms. Those of SCRAM are in `milena_base::ScramMechanism`.
pub const PLAIN: &str = "PLAIN";
pub const OAUTHBEARER: &str = "OAUTHBEARER";
pub const GSSAPI: &str = "GSSAPI";
/// All mechanisms that Kafka supports.
const MECHANISMS: [&str; 5] = [PLAIN, "SCRAM-SHA-256", "SCRAM-SHA-512", OAUTHBEARER, GSSAPI];

pub use acl::{AuthorizerOptions, StandardAuthorizer, pattern_warning};
pub use activity::{AccessedTopics, Activity, TopicAccess};
pub use audit_event::{Actor, AuditEvent, EventKind, Outcome};
pub use audit_log::AuditLog;
pub use authorizer::{AccessRequest, Authorizer, Operation, Resource};
pub use client::{Logins, ZooKeeperLoginError, ZooKeeperLogins};
pub use error::SaslConfigError;
pub use forwarding::{ForwardedClient, ForwardingKey, InvalidClaim, LocalBroker};
pub use groups::{GROUP_PREFIX, Groups, InvalidGroups, is_group_denial};
pub use kerberos::{Context, Identity, Kerberos, KerberosError, NoKerberos};
pub use principal::Principal;
pub use scram::scram_name_warning;
pub use secret::Secret;
pub use server::{ServerLogins, listener_key};
pub use session::{AuthResult, Handshake, LoginResult, Session};
