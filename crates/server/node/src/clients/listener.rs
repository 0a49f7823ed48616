//! Accepts connections on one listener.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use milena_base::Instant;
use milena_broker::mailbox::Action;
use milena_broker::requests::ClientConnection;
use milena_broker::settings::ListenerKind;
use milena_tls::ServerTls;
use milena_web::Sockets;
use tokio::net::TcpStream;
use tracing::{debug, warn};

use crate::clients::checks::is_protected_listener;
use crate::clients::connection::ClientPeer;
use crate::clients::shared;
use crate::connections::Traffic;
use crate::connections::admission::{
    AdmissionError, ConnectionPermit, Limits, override_host_names,
};
use crate::connections::connection_rates::RateLimits;
use crate::context::NodeContext;
use crate::os::socket::SocketOptions;
use crate::threads::network_threads;
use crate::tls::handshake::{self, AcceptedConnection, HandshakeError, LOGIN_TIMEOUT};

/// The backoff after a failed accept (no descriptors left) and between checks for a free slot, which avoids a busy
/// loop.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// A listener lets the connections run after it has accepted this many.
const ACCEPTS_PER_TURN_MAX: usize = 32;

/// Binds a listener. This is the first step of startup, so that a port in use is reported immediately.
pub fn bind(host: &str, port: u16, options: SocketOptions) -> io::Result<Sockets> {
    let sockets = Sockets::bind(host, port)?;
    for socket in sockets.iter() {
        options.apply(socket)?;
        if let Some(backlog) = options.backlog {
            // A second `listen` call changes the backlog.
            rustix::net::listen(socket, backlog)?;
        }
    }
    Ok(sockets)
}

/// Accepts connections until the task is aborted. As in Kafka, a broker listener starts once the broker is unfenced.
pub async fn accept(sockets: Sockets, index: usize, node: Arc<NodeContext>) {
    let mut listener = match sockets.into_acceptor() {
        Ok(listener) => listener,
        Err(error) => {
            return node.dispatch_action(Action::Halt(format!(
                "failed to set up a listener: {error}"
            )));
        }
    };
    // Host names in max.connections.per.ip.overrides are looked up before the first connection comes.
    node.host_names
        .resolve_in_background(override_host_names(node.broker.view.layers().current()));
    if node.broker.view.listener_kind(index) == ListenerKind::Broker {
        node.wait_until_unfenced().await;
    }
    for count in (1..=ACCEPTS_PER_TURN_MAX).cycle() {
        if count == ACCEPTS_PER_TURN_MAX {
            network_threads::end_turn();
            tokio::task::yield_now().await;
        }
        match listener.accept().await {
            Ok((stream, address)) => {
                // An IPv4 address may arrive as an IPv4-mapped IPv6 address.
                let address = SocketAddr::new(address.ip().to_canonical(), address.port());
                start_connection(stream, address, index, &node).await;
            }
            Err(error) => {
                log_accept_error(&node, &error.to_string());
                tokio::time::sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
}

async fn start_connection(
    stream: TcpStream,
    address: SocketAddr,
    listener: usize,
    node: &Arc<NodeContext>,
) {
    let permit = match node.broker.view.listener_kind(listener) {
        ListenerKind::Controller => admit_on_controller_listener(address, listener, node).await,
        ListenerKind::Broker => admit_on_broker_listener(address, listener, node).await,
    };
    let permit = match permit {
        Ok(permit) => permit,
        Err(AdmissionError::RateExceeded(delay)) => {
            return reject_after_delay(delay, stream, address, node);
        }
        Err(AdmissionError::TooManyOpenFiles) => {
            return log_accept_error(
                node,
                "the process has reached its limit of open files (ulimit -n)",
            );
        }
        Err(_) => return log_address_limit(address, node),
    };
    let node = node.clone();
    let login_deadline = node.clock.mono() + LOGIN_TIMEOUT;
    let Some(tls) = node.certificates.for_listener(listener) else {
        let accepted = AcceptedConnection {
            stream,
            tls: None,
            certificate_name: None,
        };
        return serve_accepted(accepted, address, listener, login_deadline, node, permit);
    };
    network_threads::spawn(async move {
        if let Some(accepted) = accept_tls(stream, &tls, address, listener, &node).await {
            serve_accepted(accepted, address, listener, login_deadline, node, permit);
        }
    });
}

/// Performs the TLS handshake. Returns `None` if the client is rejected.
async fn accept_tls(
    stream: TcpStream,
    tls: &ServerTls,
    address: SocketAddr,
    listener: usize,
    node: &NodeContext,
) -> Option<AcceptedConnection> {
    let view = &node.broker.view;
    let has_sasl = view
        .layers()
        .current()
        .uses_sasl(view.listener_name(listener));
    let mut handshake = pin!(handshake::accept(stream, tls, has_sasl));
    let handshake = poll_fn(|context| {
        network_threads::hand_over();
        handshake.as_mut().poll(context)
    });
    let reason = match handshake.await {
        Ok(accepted) => return Some(accepted),
        Err(HandshakeError::Closed) => return None,
        Err(HandshakeError::Failed(reason)) => reason,
    };
    node.connections.record_failed_login(listener);
    audit_handshake(node, listener, address, Err(&reason));
    if let Some(count) =
        node.client_error_count_to_log(address.ip(), &[view.listener_name(listener), &reason])
    {
        let listener = node.broker.view.listener_name(listener);
        warn!(peer = %address, listener, count, "connection refused: {reason}");
    }
    None
}

fn audit_handshake(
    node: &NodeContext,
    listener: usize,
    address: SocketAddr,
    principal: Result<&milena_auth::Principal, &str>,
) {
    let login = milena_auth::LoginResult {
        mechanism: "SSL",
        is_reauthentication: false,
        principal,
    };
    let listener = node.broker.view.listener_name(listener);
    node.broker
        .security
        .audit_login(listener, (address.ip(), None), login, node.clock.now());
}

/// Hands the connection to a task of its own, which is much smaller than that of a handshake.
fn serve_accepted(
    accepted: AcceptedConnection,
    address: SocketAddr,
    listener: usize,
    login_deadline: Instant,
    node: Arc<NodeContext>,
    permit: ConnectionPermit,
) {
    let traffic = Traffic::default();
    traffic.last_request.set(node.clock.now().mono);
    let logins = &node.broker.security.logins;
    let session = logins.begin_session(listener, address.ip(), accepted.certificate_name);
    let has_login = session.has_login();
    if accepted.tls.is_some() && !has_login {
        node.connections.record_login(listener); // by the handshake
        audit_handshake(&node, listener, address, Ok(&session.principal()));
    }
    // This fails only for a closed connection, for which the address does not matter.
    let local_address = accepted.stream.local_addr().unwrap_or(address);
    let client = ClientConnection {
        connection: node.connections.next_id(),
        host: address.ip(),
        port: address.port(),
        local_address: local_address.ip().to_canonical(),
        listener,
        session,
    };
    let peer = ClientPeer {
        stream: accepted.stream,
        tls: accepted.tls,
        node,
        client,
        has_login_deadline: has_login,
        is_login_pending: has_login,
        had_activity: false,
    };
    shared::spawn(peer, traffic, permit, login_deadline);
}

/// Rejects a connection whose address exceeds its rate. It is closed after a delay, so that the client does not
/// reconnect immediately.
fn reject_after_delay(delay: Duration, stream: TcpStream, peer: SocketAddr, node: &NodeContext) {
    debug!(%peer, pause = ?delay, "connection refused: the client's address exceeds its connection creation rate");
    if let Some(permit) = node.admission.track_rejected() {
        tokio::spawn(async move {
            tokio::time::sleep(delay).await;
            drop((stream, permit));
        });
    }
}

fn log_address_limit(peer: SocketAddr, node: &NodeContext) {
    if let Some(count) = node.client_error_count_to_log(peer.ip(), &["address limit"]) {
        warn!(%peer, count, "connection refused: its address already has max.connections.per.ip connections");
    }
}

fn log_accept_error(node: &NodeContext, reason: &str) {
    if let Some(count) = node.accept_error_log_limit.count((), node.clock.now().mono) {
        warn!(count, "connections were refused: {reason}");
    }
}

/// A controller listener has only its listener-specific limits, so that client limits cannot lock out nodes.
async fn admit_on_controller_listener(
    address: SocketAddr,
    listener: usize,
    node: &NodeContext,
) -> Result<ConnectionPermit, AdmissionError> {
    let listener_limit = |key: &str| {
        let name = node.broker.view.listener_name(listener).to_lowercase();
        let layers = node.broker.view.layers();
        let originals = layers.current().originals();
        let text = originals.get(&format!("listener.name.{name}.{key}"))?;
        text.trim().parse::<u32>().ok()
    };
    let rates = RateLimits {
        per_listener: listener_limit("max.connection.creation.rate").map(f64::from),
        ..RateLimits::default()
    };
    wait_for_rate_limit(address, listener, &rates, node).await?;
    let max = || listener_limit("max.connections").map_or(usize::MAX, |max| max as usize);
    wait_for_capacity(|| node.admission.admit_on_controller_listener(listener, max())).await
}

/// Waits until the connection is within the limits. As in Kafka, the listener accepts no other connection meanwhile.
async fn admit_on_broker_listener(
    address: SocketAddr,
    listener: usize,
    node: &Arc<NodeContext>,
) -> Result<ConnectionPermit, AdmissionError> {
    let name = node.broker.view.listener_name(listener);
    let is_protected = is_protected_listener(node, listener);
    let rates = {
        let view = &node.broker.view;
        let layers = node.broker.view.layers();
        let address_quota = view.quotas.connection_rate(address.ip());
        RateLimits::from_config(layers.current(), name, is_protected, address_quota)
    };
    wait_for_rate_limit(address, listener, &rates, node).await?;
    let admit = || {
        let layers = node.broker.view.layers();
        let config = layers.current();
        node.host_names
            .resolve_in_background(override_host_names(config));
        let limits =
            Limits::from_config(config, &node.host_names, address.ip(), name, is_protected);
        node.admission.admit(address.ip(), listener, &limits)
    };
    wait_for_capacity(admit).await
}

async fn wait_for_rate_limit(
    address: SocketAddr,
    listener: usize,
    rates: &RateLimits,
    node: &NodeContext,
) -> Result<(), AdmissionError> {
    let connection_rates = &node.connection_rates;
    let now = node.clock.now().mono;
    let throttle = connection_rates.record(address.ip(), listener, rates, now);
    match throttle.map_err(AdmissionError::RateExceeded)? {
        Duration::ZERO => {}
        delay => tokio::time::sleep(delay).await,
    }
    Ok(())
}

async fn wait_for_capacity(
    admit: impl Fn() -> Result<ConnectionPermit, AdmissionError>,
) -> Result<ConnectionPermit, AdmissionError> {
    loop {
        match admit() {
            Err(AdmissionError::TooManyConnections) => tokio::time::sleep(ACCEPT_BACKOFF).await,
            admitted => return admitted,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_broker::peers::PeerChannel;
    use milena_config::{NodeConfig, Properties};
    use rustix::net::sockopt;
    use tokio::net::TcpListener;

    fn options(overrides: &[(&str, &str)]) -> SocketOptions {
        SocketOptions::from_config(&config(overrides))
    }

    fn config(overrides: &[(&str, &str)]) -> NodeConfig {
        let mut properties = Properties::from_iter([
            ("process.roles", "broker,controller"),
            ("node.id", "1"),
            ("controller.listener.names", "CONTROLLER"),
            (
                "listeners",
                "PLAINTEXT://localhost:0,CONTROLLER://localhost:0",
            ),
            ("controller.quorum.bootstrap.servers", "localhost:9093"),
        ]);
        for (key, value) in overrides {
            properties.set(*key, *value);
        }
        NodeConfig::from_properties(&properties).expect("good").0
    }

    fn run<T>(task: impl Future<Output = T>) -> T {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        runtime.expect("a runtime").block_on(task)
    }

    // Sees: socket.send.buffer.bytes, socket.receive.buffer.bytes
    #[test]
    fn connections_get_the_buffer_sizes_of_their_listener() {
        let configured = options(&[
            ("socket.send.buffer.bytes", "40000"),
            ("socket.receive.buffer.bytes", "30000"),
        ]);
        assert_eq!(
            (configured.send_bytes, configured.receive_bytes),
            (Some(40_000), Some(30_000))
        );
        let unset = options(&[("socket.send.buffer.bytes", "-1")]);
        assert_eq!(
            (unset.send_bytes, unset.receive_bytes),
            (None, Some(102_400))
        );
        let automatic = options(&[("socket.receive.buffer.bytes", "-1")]);
        assert_eq!(automatic.receive_bytes, None);
        let sockets = bind("localhost", 0, configured).expect("a listener");
        let listener = sockets.iter().last().expect("a socket");
        let address = listener.local_addr().expect("bound");
        let _client = std::net::TcpStream::connect(address).expect("connected");
        listener.set_nonblocking(false).expect("a socket");
        let (stream, _) = listener.accept().expect("accepted");
        // Linux doubles the requested size.
        let send = sockopt::socket_send_buffer_size(&stream);
        assert_eq!(send.expect("told"), 80_000);
        let receive = sockopt::socket_recv_buffer_size(&stream);
        assert_eq!(receive.expect("told"), 60_000);
        assert_eq!(sockopt::socket_keepalive(&stream), Ok(true));
        assert!(stream.nodelay().expect("told"), "an answer waits for none");
    }

    // Sees: replica.socket.receive.buffer.bytes
    #[test]
    fn fetchers_have_a_separate_receive_buffer_size() {
        let config = config(&[("replica.socket.receive.buffer.bytes", "20000")]);
        let receive_buffer_size = |channel| {
            run(async {
                let listener = TcpListener::bind("127.0.0.1:0").await.expect("a listener");
                let port = listener.local_addr().expect("bound").port();
                let options = SocketOptions::for_peer(&config, channel);
                let stream = options.connect("127.0.0.1", port).await.expect("connected");
                sockopt::socket_recv_buffer_size(&stream).expect("told")
            })
        };
        // Linux doubles the requested size.
        assert_eq!(receive_buffer_size(PeerChannel::Fetch(1)), 40_000);
        assert!(receive_buffer_size(PeerChannel::Quorum) > 40_000);
    }

    // Sees: socket.listen.backlog.size
    #[test]
    fn a_short_backlog_limits_pending_connections() {
        let configured = options(&[("socket.listen.backlog.size", "1")]);
        let listener = bind("127.0.0.1", 0, configured).expect("a listener");
        let address = listener.local_addr().expect("bound");
        let timeout = Duration::from_millis(300);
        let attempts = (0..8).map(|_| std::net::TcpStream::connect_timeout(&address, timeout));
        let connected = attempts.filter_map(Result::ok).collect::<Vec<_>>();
        assert!((1..8).contains(&connected.len()), "{}", connected.len());
    }
}
