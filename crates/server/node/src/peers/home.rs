//! What the connections to other nodes need from this node.

use std::sync::Arc;

use milena_broker::{Lane, PeerAddress, PeerAnswer, PeerCall};
use milena_connection::Login;
use milena_tls::ClientTls;
use tokio::sync::mpsc::UnboundedSender;

use crate::os::clock::Clock;
use crate::os::socket::SocketOptions;

/// What connections to other nodes need to know of this one.
pub trait Home: Send + Sync + 'static {
    fn answer(&self, answer: PeerAnswer);

    /// Host and port of a peer.
    fn resolve(&self, peer: &PeerAddress) -> Option<(String, u16)>;

    fn client_id(&self, lane: Lane) -> String;

    fn socket_options(&self, lane: Lane) -> SocketOptions;

    /// TLS for connections in this lane; `None` where they have none.
    fn tls(&self, lane: Lane) -> Option<Arc<ClientTls>>;

    /// How this node logs in at that host; `None` where no login is needed.
    fn login(&self, host: &str, lane: Lane) -> Option<Box<dyn Login>>;

    fn clock(&self) -> Clock;

    /// Notes what happens on a connection in this lane.
    fn count(&self, _lane: Lane, _event: LinkEvent) {}
}

/// What is counted of connections to other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkEvent {
    Opened,
    Closed,
    Asked,
    Answered,
    Received(usize),
    Sent(usize),
}

/// Host, port and lane of a connection.
pub type Target = (String, u16, Lane);

/// Takes calls to other nodes; `None` ends all connections.
pub type Calls = UnboundedSender<Option<PeerCall>>;
