//! The way to other nodes, as far as the view knows it: to the active controller, and to a peer's address.

use std::sync::Arc;

use milena_auth::oauth::Refresher;
use milena_base::Now;
use milena_connection::Login;
use milena_controller::ControllerRequest;

use super::View;
use super::settings::Settings;
use crate::events::ask::{Ask, Then};
use crate::events::mailbox::Post;
use crate::events::metadata::{QuorumEvent, ToControllerEvent};
use crate::events::peers::{Lane, PeerAddress};
use crate::events::reply::Outbox;

impl View {
    /// Asks the active controller, here or on another node, in this node's own name.
    pub(crate) fn ask_controller(
        &self,
        request: impl Into<ControllerRequest>,
        then: Option<Arc<dyn Then>>,
        out: &mut Outbox,
    ) {
        let ask = Box::new(Ask::own(request, then));
        out.posts.push(self.route(ask));
    }

    /// To the quorum's mailbox where the active controller seems to be here; otherwise to the channel that finds it. A
    /// request that may not travel goes no further than to this node's own.
    pub(crate) fn route(&self, ask: Box<Ask>) -> Post {
        let here = self.active_controller() == self.node().0;
        match here || !ask.travels {
            true => Post::Quorum(QuorumEvent::Ask(ask)),
            false => Post::ToController(ToControllerEvent::Ask(ask)),
        }
    }

    /// How this node logs in to a host in a lane; `None` where nobody has to.
    pub fn login_to(&self, host: &str, lane: Lane, now: Now) -> Option<Box<dyn Login>> {
        let logins = &self.settings.peer_logins;
        let logins = match lane.leads_to_controllers() {
            true => logins.to_controllers(),
            false => logins.to_brokers(),
        };
        Some(logins?.begin(host, now))
    }

    /// What the logins of this node, and those to it, need from outside.
    pub fn refreshers(&self) -> Vec<Arc<dyn Refresher>> {
        let Settings {
            listeners,
            peer_logins,
            ..
        } = &self.settings;
        let taken = listeners
            .iter()
            .filter_map(|listener| listener.logins.as_ref());
        let own = [peer_logins.to_brokers(), peer_logins.to_controllers()];
        let own = own
            .into_iter()
            .flatten()
            .filter_map(|logins| logins.refresher());
        taken
            .flat_map(|logins| logins.refreshers())
            .chain(own)
            .collect()
    }

    /// Host and port of a peer, as far as the published metadata tells.
    pub fn resolve_peer(&self, peer: &PeerAddress) -> Option<(String, u16)> {
        match peer {
            PeerAddress::At { host, port } => Some((host.clone(), *port)),
            PeerAddress::Broker(_) if !self.settings.peer_logins.reaches_brokers => None,
            PeerAddress::Broker(id) => {
                let image = self.image();
                let listeners = &image.cluster.broker(id.0)?.listeners;
                let endpoint = listeners.get(self.settings.inter_broker_listener.as_str())?;
                Some((endpoint.host.to_string(), endpoint.port))
            }
        }
    }
}
