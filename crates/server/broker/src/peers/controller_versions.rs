//! The API versions that the active controller accepts.
//!
//! A broker forwards a request in the client's own version, so it may advertise only the versions that the controller
//! supports too (KIP-590). Every link to a controller learns them when it opens, and stores them here. ApiVersions thus
//! never waits for a controller. A broker has registered over such a link before it serves its first client.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use milena_base::BrokerId;
use milena_connection::PeerVersions;

use crate::events::peers::PeerChannel;

#[derive(Default)]
pub struct ControllerVersions(Mutex<KnownControllers>);

#[derive(Default)]
struct KnownControllers {
    /// From the newest connection to each controller.
    versions: BTreeMap<BrokerId, Arc<PeerVersions>>,
    /// It remains set during an election.
    last_active: Option<BrokerId>,
}

impl ControllerVersions {
    pub(crate) fn set_active(&self, controller: BrokerId) {
        if controller != BrokerId::NONE {
            self.lock().last_active = Some(controller);
        }
    }

    fn lock(&self) -> MutexGuard<'_, KnownControllers> {
        self.0.lock().expect("no panic while held")
    }

    /// Records the versions of a peer to which a link has opened.
    pub fn set_peer_versions(
        &self,
        peer: BrokerId,
        channel: PeerChannel,
        versions: Arc<PeerVersions>,
    ) {
        if channel.is_to_controller() {
            self.lock().versions.insert(peer, versions);
        }
    }

    /// Returns `None` if the active controller is this node, or if no link to it has opened yet.
    pub(crate) fn active_controller_versions(&self) -> Option<Arc<PeerVersions>> {
        let known = self.lock();
        known.versions.get(&known.last_active?).cloned()
    }
}
