//! Opens a TCP connection. A host may have several addresses, and some may be unreachable, so the next address is tried
//! as soon as one has failed or has been silent for a moment (RFC 8305, "Happy Eyeballs").

use std::io;
use std::net::{Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::time::Duration;

use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::threads::run_on_thread;

/// After this time without a response, the next address is tried as well.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Connects to the first address that accepts. `limit` limits the name lookup and each attempt. If all attempts fail,
/// the last error is returned.
pub async fn connect_tcp(host: &str, port: u16, limit: Duration) -> io::Result<TcpStream> {
    connect_prepared_tcp(host, port, limit, |_| Ok(())).await
}

/// Like [`connect_tcp`], and calls `prepare` with each socket before its handshake.
pub async fn connect_prepared_tcp(
    host: &str,
    port: u16,
    limit: Duration,
    prepare: impl Fn(&TcpSocket) -> io::Result<()>,
) -> io::Result<TcpStream> {
    let addresses = timeout(limit, resolve(host, port)).await;
    let mut addresses = addresses.map_err(|_| timed_out("the name lookup timed out"))??;
    // Like Java's clients, reach `localhost` from 127.0.0.1, which is the address that ACLs and quotas name.
    addresses.sort_by_key(|address| address.ip() == Ipv6Addr::LOCALHOST);
    connect_first(addresses, limit, prepare).await
}

async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(ip) = host.parse() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    let name = (host.to_owned(), port);
    run_on_thread(move || Ok(name.to_socket_addrs()?.collect())).await?
}

async fn connect_first(
    addresses: Vec<SocketAddr>,
    limit: Duration,
    prepare: impl Fn(&TcpSocket) -> io::Result<()>,
) -> io::Result<TcpStream> {
    let mut addresses = addresses.into_iter();
    let mut attempts = JoinSet::new();
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "the host name has no address");
    loop {
        let next = addresses.next();
        let is_last = next.is_none();
        if let Some(address) = next {
            let socket = if address.is_ipv4() {
                TcpSocket::new_v4()
            } else {
                TcpSocket::new_v6()
            };
            let socket = socket.and_then(|socket| prepare(&socket).map(|()| socket));
            attempts.spawn(timeout(
                limit,
                async move { socket?.connect(address).await },
            ));
        }
        // After the last address, only the timeouts of the attempts apply.
        let delay = if is_last {
            Duration::MAX
        } else {
            ATTEMPT_DELAY
        };
        match timeout(delay, attempts.join_next()).await {
            Ok(Some(Ok(Ok(Ok(stream))))) => return Ok(stream),
            Ok(Some(Ok(Ok(Err(error))))) => failure = error,
            Ok(Some(_)) => failure = timed_out("the connection attempt timed out"),
            Ok(None) if is_last => return Err(failure),
            Ok(None) | Err(_) => {}
        }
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

    const LONG: Duration = Duration::from_secs(3600);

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

    fn connect(addresses: Vec<SocketAddr>, limit: Duration) -> Result<SocketAddr, io::ErrorKind> {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build().expect("a runtime");
        let stream = runtime.block_on(connect_first(addresses, limit, |_| Ok(())));
        let peer = stream.and_then(|stream| stream.peer_addr());
        peer.map_err(|error| error.kind())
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
        assert_eq!(connect(addresses, LONG), Ok(good.0));
    }

    #[test]
    fn the_last_error_is_returned_if_all_addresses_fail() {
        let (silent, _listener, _backlog) = silent();
        let short_timeout = Duration::from_millis(10);
        let error = |addresses| connect(addresses, short_timeout).unwrap_err();
        assert_eq!(error(vec![refusing()]), io::ErrorKind::ConnectionRefused);
        assert_eq!(error(vec![refusing(), silent]), io::ErrorKind::TimedOut);
        assert_eq!(error(vec![]), io::ErrorKind::NotFound);
    }
}
