//! What the connections to other nodes need from this node.

use std::num::NonZeroU16;
use std::sync::Arc;

use milena_base::BrokerId;
use milena_broker::peers::{PeerAddress, PeerCall, PeerChannel, PeerResponse};
use milena_connection::{ExpectedPeer, LinkOptions, Login, PeerVersions};
use milena_tls::ClientTls;
use tokio::sync::mpsc::UnboundedSender;

use crate::os::clock::Clock;
use crate::os::socket::SocketOptions;

/// The interface of this node for its outgoing connections.
pub trait PeerContext: Send + Sync + 'static {
    fn on_response(&self, response: PeerResponse);

    /// Host and port of a peer.
    fn resolve(&self, peer: &PeerAddress) -> Option<(String, u16)>;

    /// The identity that a connection to this node must confirm.
    fn expected_peer(&self, node: Option<BrokerId>) -> ExpectedPeer;

    fn link_options(&self, channel: PeerChannel) -> LinkOptions;

    fn socket_options(&self, channel: PeerChannel) -> SocketOptions;

    /// The TLS configuration for this lane, or `None` without TLS.
    fn tls(&self, channel: PeerChannel) -> Option<Arc<ClientTls>>;

    /// The SASL login for that host, or `None` if none is needed.
    fn login(&self, host: &str, channel: PeerChannel) -> Option<Box<dyn Login>>;

    fn clock(&self) -> Clock;

    /// How many lanes of each kind may have a connection to this broker.
    fn lanes_max(&self, _peer: BrokerId) -> NonZeroU16 {
        NonZeroU16::MAX
    }

    /// The peer has accepted a connection, and closed it before it was set up.
    fn on_refused(&self, _peer: BrokerId, _channel: PeerChannel) {}

    fn on_opened(&self, _peer: BrokerId, _channel: PeerChannel, _versions: Arc<PeerVersions>) {}

    /// The task of a connection has panicked, so its calls will never be completed.
    fn on_panic(&self) {}

    /// Records a connection event in this lane's metrics.
    fn record_link_event(&self, _channel: PeerChannel, _event: LinkEvent) {}
}

/// A mailbox that makes all calls of a thread's connections, and that these step on that thread.
pub trait LocalMailbox: Send + Sync {
    /// Handles a response. Returns the next call if `may_send` accepts it, and posts all others.
    fn on_response(
        &self,
        response: PeerResponse,
        may_send: &dyn Fn(&PeerCall) -> bool,
    ) -> Option<Box<PeerCall>>;
}

/// The connection events that metrics count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkEvent {
    Opened,
    Closed,
    Request,
    Response,
    Received(usize),
    Sent(usize),
}

/// The address and lane that identify a connection.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct LinkTarget {
    pub host: String,
    pub port: u16,
    pub channel: PeerChannel,
    /// The node that the connection must reach.
    pub node: Option<BrokerId>,
}

impl LinkTarget {
    /// The connection for a call, unless its peer is unknown.
    pub fn of(call: &PeerCall, context: &dyn PeerContext) -> Option<LinkTarget> {
        let (host, port) = context.resolve(&call.to)?;
        let mut target = LinkTarget {
            host,
            port,
            channel: call.channel,
            node: call.to.node(),
        };
        target.channel = target.allowed_channel(context);
        Some(target)
    }

    /// Its own channel, or the one that it has to share because connections to the peer are scarce.
    pub fn allowed_channel(&self, context: &dyn PeerContext) -> PeerChannel {
        match self.node {
            Some(peer) if self.channel.is_extra() => {
                self.channel.limited_to(context.lanes_max(peer))
            }
            _ => self.channel,
        }
    }
}

/// The channel for calls to other nodes. Sending `None` closes all connections.
pub type CallSender = UnboundedSender<Option<PeerCall>>;
