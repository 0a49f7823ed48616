//! Routing to the active controller, and resolution of peer addresses.

use std::sync::Arc;

use milena_auth::oauth::Refresher;
use milena_base::{BrokerId, Now};
use milena_connection::{ExpectedPeer, Login};
use milena_controller::ControllerRequest;

use super::View;
use super::settings::Settings;
use crate::events::controller_call::{ControllerCall, ControllerCallback};
use crate::events::mailbox::Action;
use crate::events::metadata::{QuorumEvent, ToControllerEvent};
use crate::events::peers::{PeerAddress, PeerChannel};
use crate::events::reply::Outbox;

impl View {
    /// Sends a request to the local or remote active controller on this node's own behalf.
    pub(crate) fn call_controller(
        &self,
        request: impl Into<ControllerRequest>,
        callback: Option<Arc<dyn ControllerCallback>>,
        out: &mut Outbox,
    ) {
        let call = Box::new(ControllerCall::internal(request, callback));
        out.actions.push(self.route(call));
    }

    /// Routes to the quorum mailbox if the active controller appears to be local, and otherwise to the controller
    /// channel. A request that may not be forwarded always stays local.
    pub(crate) fn route(&self, call: Box<ControllerCall>) -> Action {
        let is_local = self.active_controller() == self.node();
        if is_local || !call.is_forwardable {
            Action::Quorum(QuorumEvent::Call(call))
        } else {
            Action::ToController(ToControllerEvent::Call(call))
        }
    }

    /// The SASL login for connecting to a host in a lane, or `None` if none is required.
    pub fn login_for_peer(
        &self,
        host: &str,
        channel: PeerChannel,
        now: Now,
    ) -> Option<Box<dyn Login>> {
        let logins = &self.settings.peer_logins;
        let logins = if channel.is_to_controller() {
            logins.to_controllers()
        } else {
            logins.to_brokers()
        };
        Some(logins?.begin(host, now))
    }

    /// The background refreshers that incoming and outgoing authentication needs.
    pub fn refreshers(&self) -> Vec<Arc<dyn Refresher>> {
        let Settings {
            listeners,
            peer_logins,
            ..
        } = &self.settings;
        let server_logins = listeners
            .iter()
            .filter_map(|listener| listener.logins.as_ref());
        server_logins
            .flat_map(|logins| logins.refreshers())
            .chain(peer_logins.refreshers())
            .collect()
    }

    /// The identity that a connection to this node must confirm.
    pub fn expected_peer(&self, node: Option<BrokerId>) -> ExpectedPeer {
        let cluster_id = self.settings.cluster_id.clone().into();
        ExpectedPeer { cluster_id, node }
    }

    /// A peer's host and port according to the published metadata.
    pub fn resolve_peer(&self, peer: &PeerAddress) -> Option<(String, u16)> {
        match peer {
            PeerAddress::Endpoint { host, port, .. } => Some((host.clone(), *port)),
            PeerAddress::Broker(_) if !self.settings.peer_logins.can_reach_brokers => None,
            PeerAddress::Broker(id) => {
                let image = self.image();
                let listeners = &image.cluster.broker(*id)?.listeners;
                let endpoint = listeners.get(self.settings.inter_broker_listener.as_str())?;
                Some((endpoint.host.to_string(), endpoint.port))
            }
        }
    }
}
