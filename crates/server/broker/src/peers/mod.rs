//! What this node has learned about the other nodes, its *peers*, from its connections to and from them.
//!
//! The metadata says which nodes exist and where they listen. It does not say whether they accept this node's
//! connections, whether they can reach it, or which API versions they support. That state is kept here, in memory only.
//!
//! This module also exports the requests to other nodes and to the active controller. The caller of this crate owns the
//! connections.

mod controller_versions;
mod late_requests;
mod links;
mod peer_wait;
mod refusals;

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use milena_base::BrokerId;

use crate::view::View;
use controller_versions::ControllerVersions;
use late_requests::NewestConnections;
use links::Links;
use peer_wait::PeerWaits;

pub use crate::events::controller_call::{
    ControllerCall, ControllerCallback, QuorumRequest, RequestingClient, RequiredAcls,
};
pub use crate::events::peers::{
    CallError, PeerAddress, PeerCall, PeerChannel, PeerRequest, PeerResponse, RawResponse,
    Requester, ReturnAddress,
};

/// Host and port of controllers, by their nodes' ids.
pub type ControllerAddresses = BTreeMap<BrokerId, (String, u16)>;

/// The state of this node's peers. All threads share it.
pub struct PeerStates {
    pub links: Links,
    pub waits: PeerWaits,
    pub controller_versions: ControllerVersions,
    pub(crate) newest_connections: NewestConnections,
    /// `None` unless the node is in ZooKeeper mode.
    controllers: ArcSwapOption<ControllerAddresses>,
}

impl PeerStates {
    pub(crate) fn new(view: &Arc<View>) -> PeerStates {
        PeerStates {
            links: Links::new(view.clone()),
            waits: PeerWaits::new(view.clone()),
            controller_versions: ControllerVersions::default(),
            newest_connections: NewestConnections::default(),
            controllers: ArcSwapOption::empty(),
        }
    }

    /// Sets the running controllers' addresses from ZooKeeper. Those in the quorum's own records may all be stale.
    pub fn set_controllers(&self, controllers: ControllerAddresses) {
        self.controllers.store(Some(Arc::new(controllers)));
    }

    pub(crate) fn controllers(&self) -> Option<Arc<ControllerAddresses>> {
        self.controllers.load_full()
    }
}
