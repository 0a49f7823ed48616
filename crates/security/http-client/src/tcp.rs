//! Opens a TCP connection. A host may have several addresses, and some may be unreachable, so hyper's connector tries the
//! next address as soon as one has failed or has been silent for a moment (RFC 8305, "Happy Eyeballs").

use std::error::Error;
use std::future::{Ready, ready};
use std::io;
use std::net::{Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::task::{Context, Poll};
use std::time::Duration;
use std::vec;

use hyper::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::Name;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tower_service::Service;

use crate::threads::run_on_thread;

/// After this time without a response, the next address is tried as well.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Connects to the first address that accepts, and sets `TCP_NODELAY`. `limit` applies to the name lookup, and again to
/// the attempts. If all attempts fail, the first error is returned.
pub async fn connect_tcp(host: &str, port: u16, limit: Duration) -> io::Result<TcpStream> {
    connect_tcp_with_buffer(host, port, limit, None).await
}

/// Like [`connect_tcp`], and sets the size of the receive buffer before the handshake.
pub async fn connect_tcp_with_buffer(
    host: &str,
    port: u16,
    limit: Duration,
    receive_bytes: Option<usize>,
) -> io::Result<TcpStream> {
    // The connector would use port 80 instead.
    if port == 0 {
        let kind = io::ErrorKind::ConnectionRefused;
        return Err(io::Error::new(kind, "0 is not a valid port"));
    }

    let addresses = timeout(limit, resolve(host, port)).await;
    let mut addresses = addresses.map_err(|_| timed_out("the name lookup timed out"))??;
    // Like Java's clients, reach `localhost` from 127.0.0.1, which is the address that ACLs and quotas name.
    addresses.sort_by_key(|address| address.ip() == Ipv6Addr::LOCALHOST);
    let stream = timeout(limit, connect_first(addresses, receive_bytes)).await;
    stream.map_err(|_| timed_out("the connection attempt timed out"))?
}

/// hyper's own resolver panics if no thread can be started.
async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(ip) = host.parse() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    let name = (host.to_owned(), port);
    run_on_thread(move || Ok(name.to_socket_addrs()?.collect())).await?
}

async fn connect_first(
    addresses: Vec<SocketAddr>,
    receive_bytes: Option<usize>,
) -> io::Result<TcpStream> {
    let mut connector = HttpConnector::new_with_resolver(Resolved(addresses));
    connector.set_connection_attempt_delay(Some(ATTEMPT_DELAY));
    connector.set_recv_buffer_size(receive_bytes);
    connector.set_nodelay(true);
    let stream = connector.call(Uri::from_static("http://resolved")).await;
    stream.map(TokioIo::into_inner).map_err(|error| {
        // Only the cause has the system's message and kind.
        let cause = error.source().unwrap_or(&error);
        let kind = cause.downcast_ref().map(io::Error::kind);
        io::Error::new(kind.unwrap_or(io::ErrorKind::Other), cause.to_string())
    })
}

/// A resolver that returns these addresses for any name.
#[derive(Clone)]
struct Resolved(Vec<SocketAddr>);

impl Service<Name> for Resolved {
    type Response = vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = Ready<io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Name) -> Self::Future {
        ready(Ok(self.0.clone().into_iter()))
    }
}

fn timed_out(message: &str) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, message)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use rustix::net::listen;

    use super::*;

    /// An address that neither accepts nor refuses connections, because its queue is full.
    fn silent() -> (SocketAddr, TcpListener, Vec<std::net::TcpStream>) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        listen(&listener, 0).expect("it listens already");
        let address = listener.local_addr().expect("it is bound");
        let short_timeout = Duration::from_millis(100);
        let connect = || std::net::TcpStream::connect_timeout(&address, short_timeout);
        let backlog = (0..8).map_while(|_| connect().ok()).collect();
        (address, listener, backlog)
    }

    fn peer(connecting: impl Future<Output = io::Result<TcpStream>>) -> io::Result<SocketAddr> {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build()?;
        runtime.block_on(connecting)?.peer_addr()
    }

    fn refusing() -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        listener.local_addr().expect("it is bound")
    }

    #[test]
    fn a_silent_address_does_not_keep_the_next_one_from_being_tried() {
        let (silent, _listener, _backlog) = silent();
        let good = TcpListener::bind("127.0.0.1:0").expect("a port");
        let good = (good.local_addr().expect("it is bound"), good);
        let addresses = vec![silent, refusing(), good.0];
        assert_eq!(peer(connect_first(addresses, None)).unwrap(), good.0);
    }

    #[test]
    fn a_failure_keeps_its_kind() {
        let (silent, _listener, _backlog) = silent();
        let kind = |port, limit| {
            peer(connect_tcp("127.0.0.1", port, limit))
                .unwrap_err()
                .kind()
        };
        assert_eq!(
            kind(refusing().port(), Duration::MAX),
            io::ErrorKind::ConnectionRefused
        );
        assert_eq!(
            kind(silent.port(), Duration::from_millis(10)),
            io::ErrorKind::TimedOut
        );
        let error = peer(connect_tcp("127.0.0.1", 0, Duration::MAX)).unwrap_err();
        assert_eq!(error.to_string(), "0 is not a valid port");
    }
}
