//! Single-owner mailboxes and the messages posted to them. A mailbox is stepped by one thread at a time (or by the
//! simulator), so its state needs no locks.

use milena_base::{Instant, Now, TopicIdPartition};

use super::coordinators::{CoordinatorEvent, Deferred, GroupsEvent, OffloadedReply, TxnEvent};
use super::lag_sampler::LagSamplerEvent;
use super::maintenance::ScannerEvent;
use super::metadata::{HealthEvent, LifecycleEvent, QuorumEvent, ToControllerEvent};
use super::peers::{PeerCall, Requester};
use super::replication::{CatchUpEvent, FollowersEvent};
use super::reply::{DeviceRead, Outbox};
use super::share_state::ShareStateEvent;
use super::task::RemoteTask;
use super::tiering::TieringEvent;
use crate::counters::activity::{DiskUse, WorkLabel};

/// A synchronous owner of state: events in, effects out, time as an argument.
///
/// A step does a bounded amount of work. A longer job continues in a later tick, or in an event that the mailbox posts
/// to itself, and thus behind the waiting ones.
pub trait Mailbox {
    type Event: std::fmt::Debug;

    fn step(&mut self, event: Self::Event, now: Now, out: &mut Outbox);

    /// Called at or after [`Mailbox::deadline`], in the order of [`TickOrder`](super::ticks::TickOrder).
    fn tick(&mut self, now: Now, out: &mut Outbox);

    /// When `tick` is next due, or [`Instant::NEVER`].
    fn deadline(&self) -> Instant;

    /// Whether an event takes about as long as an append. If so, the posting thread may step the mailbox itself, which
    /// avoids a thread handoff.
    fn is_quick(&self, _event: &Self::Event) -> bool {
        false
    }

    /// The kind of an event, for diagnosis.
    fn label(event: &Self::Event) -> WorkLabel {
        WorkLabel::of(event)
    }

    /// The disks that a step may wait for.
    fn disk_use(&self) -> DiskUse {
        DiskUse::Any
    }

    /// Whether the mailbox has finished stopping and may be dropped.
    fn is_finished(&self) -> bool {
        false
    }
}

macro_rules! actions {
    ($($field:ident: $mailbox:ty { action: $action:ident($event:ty), $($rest:tt)* })*) => {
        /// An effect that the runtime (`node` or `sim`) carries out: an event for a mailbox, or another action.
        #[derive(Debug)]
        pub enum Action {
            $($action($event),)*
            /// Work that the thread that stepped the mailbox carries out.
            Deferred(Box<dyn Deferred>),
            /// A partition has appends that wait for a sync; see `Waiting::claim_sync`.
            Sync(TopicIdPartition),
            /// A read that may wait; see `Waiting::read_from_device`.
            DeviceRead(DeviceRead),
            /// A response that is expensive to build.
            OffloadedReply(Box<OffloadedReply>),
            /// A request to another node; see `crate::events::peers`.
            Call(Box<PeerCall>),
            /// Work that waits for the object store.
            Remote(RemoteTask),
            /// A parked request's deadline is now the earliest.
            WaiterDeadline,
            /// The epoch under which this broker is registered.
            BrokerEpoch(i64),
            /// The broker is unfenced.
            Unfenced,
            /// The controller approved the broker's controlled shutdown.
            ShutdownApproved,
            /// The node must halt immediately.
            Halt(String),
        }

        $(impl From<$event> for Action {
            fn from(event: $event) -> Action {
                Action::$action(event)
            }
        })*
    };
}
crate::mailboxes::each_mailbox!(actions);

impl From<GroupsEvent> for Action {
    fn from(event: GroupsEvent) -> Action {
        Action::Groups(CoordinatorEvent::KindSpecific(event))
    }
}

impl From<TxnEvent> for Action {
    fn from(event: TxnEvent) -> Action {
        Action::Transactions(CoordinatorEvent::KindSpecific(event))
    }
}

impl From<ShareStateEvent> for Action {
    fn from(event: ShareStateEvent) -> Action {
        Action::ShareState(CoordinatorEvent::KindSpecific(event))
    }
}

/// The mailboxes that send requests to other nodes.
impl Requester {
    pub const QUORUM: Requester = Requester::new("Quorum", |response| {
        Action::Quorum(QuorumEvent::Response(response))
    });
    pub const TO_CONTROLLER: Requester = Requester::new("ToController", |response| {
        Action::ToController(ToControllerEvent::Response(response))
    });
    pub const HEALTH: Requester = Requester::new("Health", |response| {
        LifecycleEvent::Health(HealthEvent::Response(response)).into()
    });
    pub const SEGMENT_REPAIR: Requester = Requester::new("SegmentRepair", |response| {
        Action::Scanner(ScannerEvent::Response(response))
    });
    pub const FOLLOWERS: Requester = Requester::new("Followers", |response| {
        Action::Followers(FollowersEvent::Response(response))
    });
    pub const CATCH_UP: Requester = Requester::new("CatchUp", |response| {
        Action::CatchUp(CatchUpEvent::Response(response))
    });
    /// The transaction coordinator, for verification requests to other coordinators.
    pub const VERIFICATION: Requester = Requester::new("Verification", |response| {
        TxnEvent::VerificationResponse(response).into()
    });
    /// The transaction coordinator, for the markers of its own transactions.
    pub const MARKERS: Requester = Requester::new("Markers", |response| {
        TxnEvent::MarkersResponse(response).into()
    });
    /// The share coordinator, for this broker's requests for share partition state.
    pub const SHARE_STATE: Requester = Requester::new("ShareState", |response| {
        ShareStateEvent::Response(response).into()
    });
    /// The group coordinator, for the end offsets of partitions that share groups read.
    pub const SHARE_END_OFFSETS: Requester = Requester::new("ShareEnds", |response| {
        GroupsEvent::EndOffsetResult(response).into()
    });
    pub const LAG_SAMPLER: Requester = Requester::new("LagSampler", |response| {
        LagSamplerEvent::Response(response).into()
    });
    pub const TIERING: Requester = Requester::new("Tiering", |response| {
        TieringEvent::Response(response).into()
    });
}
