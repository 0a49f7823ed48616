//! `zk-migration` founds a cluster through ZooKeeper, migrates a ZooKeeper-mode cluster, and rolls such a migration
//! back. It has no socket and no clock, and accesses ZooKeeper through `milena_zookeeper::Tree`. The crate `broker`
//! does not depend on it.
//!
//! Start at [`ZooKeeperStart`] for the properties file, [`NodeStorage`] for founding or joining a cluster, [`Register`]
//! for a running node, and [`OldCluster`] for the tools' interface.
//!
//! # Adapters
//!
//! To remove the feature, delete this crate, the crate `zookeeper`, and these adapters:
//!
//! | Crate | Adapter | Purpose |
//! |---|---|---|
//! | `node` | `zookeeper/`, and `Standing` in `server/mod.rs` | the socket and the thread |
//! | `auth` | `client/zookeeper.rs` | the SASL login |
//! | `tools` | `from_zookeeper.rs`, `back_to_zookeeper.rs`, `migration.rs` | the commands |
//! | `tools` | `look_beside` in `settings.rs` | finds other brokers on the machine |
//! | `milena` | the uses of [`ZooKeeperStart`], including the container's | select this startup mode |
//! | `config` | `zookeeper_guard.rs` | `zookeeper.*` options, which `KAFKA_OPTS` can set too |
//! | `node-dirs` | `format/old.rs` | formats a directory of an old broker in place |
//! | `broker` | `set_controllers` in `view/addresses.rs` | controller addresses from ZooKeeper |
//! | `broker` | `OLD_META` in `start/dirs.rs` | recognizes a directory of an old broker |
//!
//! While a rollback is possible, the cluster writes only data that old brokers can read. These rules depend on the
//! metadata and not on this crate; see `is_migration_unfinished` and `MIGRATION_UNFINISHED` in the crate `metadata`.
#![forbid(unsafe_code)]

mod convert;
mod give_back;
mod membership;
mod old_cluster;
mod properties;

pub use convert::{MigratedMetadata, OmittedData, Options, unfinished};
pub use give_back::give_back;
pub use membership::{
    Addresses, Member, MembershipError, NextSync, NodeStorage, OwnListener, Register, RunningNode,
    cluster_id, format_by_hand, look, note_returned, running, tell_last,
};
pub use old_cluster::{FindOldCluster, MigrationPreview, OldCluster};
pub use properties::{ADD_SCRAM, Place, ZooKeeperStart, listeners_of_old_keys};
