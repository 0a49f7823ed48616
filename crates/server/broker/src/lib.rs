//! The `broker` crate holds a node's logic: request handling, parked requests, applying committed metadata, and the
//! mailboxes for the quorum, the coordinators and the broker lifecycle. It is synchronous. Time is passed as an
//! argument and effects go into an [`Outbox`]; it opens no sockets, starts no threads and reads no clocks.
//!
//! Start at [`handle`] for the request path (`api/` has one file per API), and at [`start`] for how a node is
//! assembled.
#![forbid(unsafe_code)]

mod api;
mod broker;
mod coordinators;
mod events;
mod mailboxes;
mod maintenance;
mod metadata;
pub mod monitoring;
mod partitions;
mod remote_reads;
mod remote_uploads;
mod replication;
mod shares;
pub mod start;
mod stripes;
mod telemetry;
mod view;
mod waiting;

pub use api::{handle, served_apis, serves};
pub use broker::Broker;
pub use coordinators::groups::Groups;
pub use coordinators::share_state::ShareStates;
pub use coordinators::transactions::Transactions;
pub use events::caller::{
    Authorizer, Caller, ClientConnection, ClientRequest, Operation, Resource, ResponseFilters,
};
pub use events::controller_call::{
    Client, ControllerCall, ControllerCallback, QuorumRequest, RequiredAcls,
};
pub use events::coordinators::{
    CoordinatorEvent, Deferred, GroupsKind, LargeReply, MarkerCallback, TxnKind,
};
pub use events::mailbox::{Action, Mailbox};
pub use events::maintenance::{CleanerEvent, HousekeepingTask, MovesEvent};
pub use events::metadata::{
    ActiveController, LifecycleEvent, MetadataEvent, QuorumEvent, ToControllerEvent,
};
pub use events::peers::{
    CallError, PeerAddress, PeerCall, PeerChannel, PeerRequest, PeerResponse, RawResponse,
    Requester, ReturnAddress,
};
pub use events::replication::{CatchUpEvent, FollowerAssignment, FollowersEvent, InSyncEvent};
pub use events::reply::{ConnectionId, EnvelopeHeader, Outbox, Reply, ReplyTo};
pub use events::shards::{HasShards, Router, Sharded};
pub use events::share_state::ShareStateKind;
pub use events::survey::SurveyEvent;
pub use events::task::RemoteTask;
pub use events::tiering::TieringEvent;
pub use maintenance::cleaner::Cleaner;
pub use maintenance::housekeeping::Housekeeper;
pub use maintenance::moves::Moves;
pub use metadata::lifecycle::{Lifecycle, LifecycleState, Registration};
pub use metadata::publisher::Publisher;
pub use metadata::quorum::{Quorum, QuorumParts};
pub use metadata::to_controller::ToController;
pub use monitoring::counters::Counts;
pub use monitoring::counters::certificates::ListenerCertificate;
pub use monitoring::counters::machine::{ListenerTraffic, Process, SystemStats};
pub use monitoring::counters::requests::{
    RequestCounts, RequestKind, RequestTimer, RequestTimings,
};
pub use monitoring::lag_sampler::LagSampler;
pub use partitions::Partitions;
pub use partitions::dirs::{Dir, Dirs};
pub use partitions::hosted::Hosted;
pub use partitions::io_health::{IoHealth, IoWatchdog};
pub use partitions::workers::Workers;
pub use remote_reads::Remote;
pub use remote_uploads::Tiering;
pub use remote_uploads::backup::{BACKUP_INTERVAL, start_backups};
pub use replication::followers::{CatchUp, Followers};
pub use replication::insync::InSync;
pub use shares::Shares;
pub use stripes::{StripedArc, Stripes};
pub use telemetry::Telemetry;
pub use view::View;
pub use view::log_targets::translate_targets;
pub use view::loggers::Loggers;
pub use view::quotas::{ClientQuota, Quotas};
pub use view::settings::{ListenerKind, ListenerSettings, Settings};
pub use view::threads::Threads;
pub use view::topic_rules::TopicRules;
pub use view::topics;
pub use waiting::Waiting;
pub use waiting::offload::OffloadQueue;
