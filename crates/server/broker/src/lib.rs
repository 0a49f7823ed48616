//! The `broker` crate holds a node's logic: request handling, parked requests, applying committed metadata, and the
//! mailboxes for the quorum, the coordinators and the broker lifecycle. Time is passed as an argument and effects go
//! into an [`Outbox`](mailbox::Outbox); it opens no sockets, starts no threads and reads no clocks. Only the work
//! that waits for the object store uses futures, through the ports of `tiered`.
//!
//! Start at [`requests::handle`] for the request path (`api/` has one file per handler), and at [`start`] for how a node
//! is assembled. The public modules group the exports by subject; the README describes the folders.
#![forbid(unsafe_code)]

mod api;
mod broker;
mod continuation;
mod coordinators;
mod counters;
mod damage;
mod dir_index;
mod events;
pub mod lag;
mod lag_sampler;
mod mailboxes;
mod maintenance;
mod metadata;
pub mod monitoring;
mod partitions;
pub mod peers;
mod quorum;
mod remote_reads;
mod remote_uploads;
mod replication;
mod security;
mod shares;
pub mod start;
mod stripes;
mod telemetry;
mod view;
mod waiting;

pub use broker::Broker;
pub use security::Security;
pub use view::View;

/// The mailboxes, their events, and the [`Outbox`](mailbox::Outbox) that collects their effects. [`each_mailbox!`]
/// lists them.
pub mod mailbox {
    pub use crate::coordinators::groups::Groups;
    pub use crate::coordinators::share_state::ShareStates;
    pub use crate::coordinators::transactions::Transactions;
    pub use crate::damage::Scanner;
    pub use crate::events::coordinators::{CoordinatorEvent, GroupsKind, MarkerCallback, TxnKind};
    pub use crate::events::lag_sampler::LagSamplerEvent;
    pub use crate::events::mailbox::{Action, Mailbox};
    pub use crate::events::maintenance::{
        CheckpointKind, CleanerEvent, DirJob, HousekeepingTask, MovesEvent, ScannerEvent,
    };
    pub use crate::events::metadata::{
        ActiveController, HealthEvent, LifecycleEvent, MetadataEvent, QuorumEvent,
        ToControllerEvent,
    };
    pub use crate::events::replication::{
        CatchUpEvent, FollowerAssignment, FollowersEvent, InSyncEvent,
    };
    pub use crate::events::reply::Outbox;
    pub use crate::events::shards::{HasShards, Router, Sharded};
    pub use crate::events::share_state::ShareStateKind;
    pub use crate::events::ticks::TickOrder;
    pub use crate::events::tiering::TieringEvent;
    pub use crate::lag_sampler::LagSampler;
    pub use crate::maintenance::cleaner::Cleaner;
    pub use crate::maintenance::housekeeping::Housekeeper;
    pub use crate::maintenance::moves::Moves;
    pub use crate::metadata::lifecycle::{Lifecycle, Registration};
    pub use crate::metadata::publisher::Publisher;
    pub use crate::metadata::to_controller::ToController;
    pub use crate::quorum::{Quorum, QuorumParts};
    pub use crate::remote_uploads::Tiering;
    pub use crate::replication::followers::{CatchUp, Followers};
    pub use crate::replication::insync::InSync;
}

/// The request path: [`handle`](requests::handle), the caller and the reply, and the state that is kept between
/// requests.
pub mod requests {
    pub use crate::api::{
        handle, is_audited_change, is_served_on_listener, served_apis, summarize_request,
    };
    pub use crate::events::caller::{
        Authorizer, Caller, ClientConnection, ClientRequest, Operation, Resource, ResponseFilters,
    };
    pub use crate::events::coordinators::{Deferred, OffloadedReply};
    pub use crate::events::reply::{ConnectionId, DeviceRead, EnvelopeHeader, Reply, ReplyTo};
    pub use crate::shares::Shares;
    pub use crate::stripes::{StripedArc, Stripes};
    pub use crate::telemetry::Telemetry;
    pub use crate::waiting::Waiting;
    pub use crate::waiting::offload::{OffloadQueue, reject_queued_produce};
}

/// The node's configuration: listeners, thread counts, quotas, topic rules and log levels.
pub mod settings {
    pub use crate::view::loggers::{Loggers, REQUEST_LOGGER};
    pub use crate::view::memory::MemoryBudget;
    pub use crate::view::quotas::{ClientQuota, Quotas};
    pub use crate::view::settings::{ListenerKind, ListenerSettings, Settings};
    pub use crate::view::threads::Threads;
    pub use crate::view::topic_rules::TopicRules;
    pub use crate::view::topics;
}

/// Hosted partitions, log directories and their health, remote storage, and metadata backups.
pub mod storage {
    pub use crate::damage::{DamagedReplica, Findings};
    pub use crate::dir_index::DirIndex;
    pub use crate::events::task::RemoteTask;
    pub use crate::partitions::Partitions;
    pub use crate::partitions::dir_calls::{DiskThreads, DiskWork};
    pub use crate::partitions::dirs::{Dir, Dirs};
    pub use crate::partitions::hosted::Hosted;
    pub use crate::partitions::io_health::IoHealth;
    pub use crate::partitions::watchdog::{IoWatchdog, WATCHDOG_INTERVAL_MAX};
    pub use crate::partitions::workers::Workers;
    pub use crate::remote_reads::RemoteTier;
    pub use crate::remote_uploads::backup::{BACKUP_INTERVAL_KEY, start_backups};
    pub use crate::waiting::syncs::LogSync;
    pub use milena_replica::current_partition;
}
