//! The table of all configuration keys, and the rules that follow from it: the valid values, the source of an effective
//! value, and the allowed changes. The same rows (`keys/*.tsv`) are used to parse a properties file, start a node,
//! alter and describe configurations, and generate the manual.
//!
//! The crate does no I/O, handles no requests and keeps no state. It takes maps of strings, from a properties file or
//! from metadata records, and returns typed settings.
//!
//! Start at [`Key`] for a row of the table, [`NodeConfig`] for a node, [`TopicSettings`] for a topic, and [`alter`] for
//! a change. [`NodeConfig::get`] reads a single key, given by its constant in [`mod@keys`].

#![forbid(unsafe_code)]

mod accessors;
pub mod alter;
mod anonymous_access;
mod authorizer;
mod check;
mod client_metrics;
mod container_network;
mod describe;
mod duration;
mod dynamic;
mod dynamic_address;
mod dynamic_values;
mod endpoint;
mod extension_keys;
mod group;
mod java;
mod key;
pub mod keys;
mod mirror;
mod node;
mod offset_reset;
mod persister;
mod properties;
mod providers;
mod proxy;
mod release;
mod reporters;
mod retention_change;
mod rules;
mod sasl;
mod startup_only;
mod system_properties;
mod text;
mod topic;
pub mod topic_policy;
mod typed_key;
pub mod units;
mod url;
mod value;
mod zookeeper_security;

pub use accessors::deletion_delay_ms;
pub use anonymous_access::{LOGIN_LISTENER, NoLoginListener, PASSWORD_MECHANISMS};
pub use authorizer::is_standard_authorizer;
pub use check::Allowed;
pub use client_metrics::{ClientMatch, ClientMetricsSettings};
pub use container_network::ContainerNetwork;
pub use describe::{ConfigEntry, ConfigSource, EntrySynonym, Layers, RequestedKeys, broker_key};
pub use duration::iso_duration_ms;
pub use dynamic::{FIXED_WHILE_RUNNING, TLS_STORES};
pub use dynamic_address::DYNAMIC_ADDRESS;
pub use dynamic_values::IgnoredValue;
pub use endpoint::{CONTAINERS, Endpoint, Listener, SecurityProtocol, Voter};
pub use extension_keys::{ExtensionKey, Owner, REGISTRY_OWNED, RETENTION_ON_FULL, switch};
pub use group::GroupSettings;
pub use java::trim;
pub use key::{Importance, Key, Keys, Scope, Support, Synonym, Type, Update, keys};
pub use milena_base::java::double_text as java_double;
pub use mirror::{
    MIRROR_CONFIGS, MIRROR_GAPS, MIRROR_PROMOTED, MIRROR_SETTINGS, MIRROR_SOURCE, MIRROR_STARTED,
    MirrorMark, MirrorSource, PartitionSet,
};
pub use node::{ConfigError, NodeConfig, Problem, Role, Warning, names_log_dir};
pub use offset_reset::OffsetReset;
pub use properties::{Properties, PropertiesError};
pub use providers::{LookupError, ProviderError, SecretData, Sources};
pub use proxy::Proxy;
pub use release::ReleaseDelays;
pub use sasl::is_default_login_class;
pub use startup_only::is_startup_only;
pub use system_properties::{IgnoredProperty, JAVA_OPTION_VARIABLES, SystemProperties, TrustStore};
pub use text::{EncodingError, file_text, lossy_text, settings_text};
pub use topic::{CleanupPolicy, CompressionType, TimestampType, TopicSettings};
pub use typed_key::{BrokerKey, GroupKey, Millis, TopicKey, TypedKey, ValueType};
pub use url::{Url, UrlError};
pub use value::{Invalid, Secret, Value};
pub use zookeeper_security::{
    KAFKA_MIGRATION_ERROR, ZooKeeperSecurity, refused as refused_zookeeper_keys,
};
