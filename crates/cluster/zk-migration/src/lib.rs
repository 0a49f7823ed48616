//! `zk-migration` founds a cluster through ZooKeeper, takes over a cluster that keeps its metadata there, and gives
//! such a cluster back to its old brokers. It has no socket and no clock: it reaches ZooKeeper through
//! `milena_zookeeper::Tree`. The crate `broker` does not depend on it.
//!
//! Start at [`ZooKeeperStart`] for the properties file, [`NodeStorage`] for how a node enters its cluster, [`Registration`] for a
//! running node, and [`OldCluster`] for what the tools need.
//!
//! # Adapters
//!
//! To remove the feature, delete this crate, the crate `zookeeper`, and these adapters:
//!
//! | Crate | Adapter | Purpose |
//! |---|---|---|
//! | `node` | `zookeeper/`, and `Membership` in `server/mod.rs` | the socket and the thread |
//! | `auth` | `client/zookeeper.rs` | the SASL login |
//! | `tools` | `from_zookeeper.rs`, `back_to_zookeeper.rs`, `migration.rs`, `old_flags.rs` | the commands |
//! | `tools` | `add_sibling_brokers` in `settings.rs` | finds other brokers on the machine |
//! | `milena`, `container` | the uses of [`ZooKeeperStart`] | choose this way to start |
//! | `config` | `zookeeper_security.rs` | `zookeeper.*` options, which `KAFKA_OPTS` can set too |
//! | `node-dirs` | `format/old.rs` | formats a directory of an old broker in place |
//! | `broker` | `set_controllers` in `peers/mod.rs` | controller addresses from ZooKeeper |
//! | `broker` | `quorum/stored_acls.rs` | authorizes elections before the ACLs are published |
//! | `broker` | `OLD_META` in `start/dirs.rs` | recognizes a directory of an old broker |
//!
//! While a cluster can still go back, it writes only what old brokers can read. These rules depend on the metadata and
//! not on this crate: follow `is_migration_unfinished` and `MIGRATION_UNFINISHED` in the crate `metadata`.
#![forbid(unsafe_code)]

mod convert;
mod error;
mod membership;
mod old_cluster;
mod properties;
mod rollback;

pub use convert::{MigratedMetadata, OmittedData, Options, unfinished};
pub use error::{AccessError, ConnectError, StorageError};
pub use membership::{
    Addresses, BrokerEndpoints, ControllerProbe, DirState, Member, MembershipError, NextSync,
    NodeListener, NodeStorage, Registration, RunningNode, broker_endpoints, cluster_id,
    format_manually, is_entering_cluster, preview, record_rollback, running_brokers,
    save_topic_ids, write_final_metadata,
};
pub use old_cluster::{FindOldCluster, MigrationPreview, OldCluster};
pub use properties::{ADD_SCRAM, NodeSettings, ZooKeeperStart, listeners_of_old_keys, trim_lists};
pub use rollback::roll_back_dirs;
