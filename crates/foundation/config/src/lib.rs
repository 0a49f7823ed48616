//! `config` has the table of all configuration keys, and decides everything that follows from it: the valid values, the
//! source of an effective value, and the allowed changes. The same rows (`keys/*.tsv`) are used for parsing a
//! properties file, for starting a node, for changing and describing configurations, and for the manual.
//!
//! The crate opens no file, knows no requests and keeps no state. It gets maps of strings, as in a properties file or
//! in metadata records, and returns typed settings.
//!
//! Start at [`Key`] for a row of the table, [`NodeConfig`] for a node, [`TopicSettings`] for a topic, and [`alter`] for
//! a change.

#![forbid(unsafe_code)]

mod accessors;
pub mod alter;
mod authorizer;
mod check;
mod client_metrics;
mod describe;
mod dynamic;
mod endpoint;
mod group;
mod java;
mod key;
mod node;
mod offset_reset;
mod own_keys;
mod persister;
mod properties;
mod providers;
mod proxy;
mod release;
mod reporters;
mod rules;
mod sasl;
mod system_properties;
mod text;
mod topic;
mod url;
mod value;
pub mod zookeeper;
mod zookeeper_guard;
mod zookeeper_ports;

pub use check::Allowed;
pub use client_metrics::{ClientMatch, ClientMetricsSettings};
pub use describe::{ConfigEntry, ConfigSource, EntrySynonym, Layers, broker_key};
pub use dynamic::TLS_STORES;
pub use endpoint::{Endpoint, Listener, SecurityProtocol, Voter};
pub use group::GroupSettings;
pub use java::{double_text as java_double, trim};
pub use key::{Importance, Key, Keys, Scope, Support, Synonym, Type, Update, keys};
pub use node::{ConfigError, NodeConfig, Problem, Role, Warning};
pub use offset_reset::OffsetReset;
pub use own_keys::{OwnKey, Owner, RETENTION_ON_FULL, switch};
pub use properties::{Properties, PropertiesError};
pub use providers::{LookupError, ProviderError, Sources};
pub use proxy::Proxy;
pub use release::ReleaseDelays;
pub use sasl::is_default_login_class;
pub use system_properties::{IgnoredProperty, SystemProperties, TrustStore};
pub use text::{EncodingError, settings_text};
pub use topic::{CleanupPolicy, CompressionType, TimestampType, TopicSettings};
pub use url::{Url, UrlError};
pub use value::{Invalid, Secret, Value};
pub use zookeeper_guard::{OWN_MIGRATION, ZooKeeperGuard};
