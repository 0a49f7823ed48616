//! The listening sockets of one `host:port`. HTTP listeners and the node's Kafka listeners share these rules.
//!
//! | Host | Addresses |
//! |---|---|
//! | empty, `0.0.0.0`, `::` | all addresses of the machine, IPv4 and IPv6 |
//! | `localhost` | 127.0.0.1, and ::1 if the machine has it |
//! | another name | the address that a JVM chooses: IPv4 if the name has such an address |

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs};
use std::os::fd::AsFd;
use std::task::Poll;

use tokio::net::{TcpSocket, TcpStream};

/// The operating system caps the backlog at its own maximum.
const BACKLOG: i32 = i32::MAX;
/// A port that the system chose for 127.0.0.1 may be in use on ::1.
const FREE_PORT_ATTEMPTS_MAX: usize = 16;

/// One or two non-blocking sockets with the same port.
#[derive(Debug)]
pub struct Sockets(Vec<TcpListener>);

impl Sockets {
    /// Fails if the port is in use on any of the host's addresses. Port 0 selects a free one.
    pub fn bind(host: &str, port: u16) -> io::Result<Sockets> {
        let sockets = match host {
            "" | "0.0.0.0" | "::" => vec![bind_all(port)?],
            _ if is_localhost(host) => bind_localhost(port)?,
            _ => vec![bind_first_local(&resolve(host)?, port)?],
        };
        for socket in &sockets {
            socket.set_nonblocking(true)?;
        }
        Ok(Sockets(sockets))
    }

    /// The address of the first socket. If there are two, both are on loopback addresses.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0[0].local_addr()
    }

    pub fn iter(&self) -> impl Iterator<Item = &TcpListener> {
        self.0.iter()
    }

    /// Must be called in the runtime that accepts the connections.
    pub fn into_acceptor(self) -> io::Result<Acceptor> {
        let sockets = self.0.into_iter().map(tokio::net::TcpListener::from_std);
        sockets.collect::<io::Result<_>>().map(Acceptor)
    }
}

/// Accepts the connections of all sockets of a listener.
pub struct Acceptor(Vec<tokio::net::TcpListener>);

impl Acceptor {
    pub async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        // The sockets take turns, so that a busy one cannot starve the other.
        self.0.rotate_left(1);
        poll_fn(|context| {
            let mut results = self.0.iter().map(|socket| socket.poll_accept(context));
            results.find(Poll::is_ready).unwrap_or(Poll::Pending)
        })
        .await
    }
}

/// Returns the addresses of a host, with port 0, in the order in which a JVM prefers them.
pub fn resolve(host: &str) -> io::Result<Vec<SocketAddr>> {
    Ok(ipv4_first((host, 0).to_socket_addrs()?.collect()))
}

fn ipv4_first(mut addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    addresses.sort_by_key(SocketAddr::is_ipv6);
    addresses
}

fn is_localhost(host: &str) -> bool {
    host.trim_end_matches('.').eq_ignore_ascii_case("localhost")
}

/// Skips the addresses of other machines. A port in use is an error, because clients would reach the other program.
fn bind_first_local(addresses: &[SocketAddr], port: u16) -> io::Result<TcpListener> {
    for mut address in addresses.iter().copied() {
        address.set_port(port);
        match TcpListener::bind(address) {
            Err(error) if error.kind() == ErrorKind::AddrNotAvailable => {}
            result => return result,
        }
    }
    Err(rustix::io::Errno::ADDRNOTAVAIL.into())
}

fn bind_localhost(port: u16) -> io::Result<Vec<TcpListener>> {
    let mut result = bind_loopbacks(port);
    for _ in 1..FREE_PORT_ATTEMPTS_MAX {
        if port != 0 || result.is_ok() {
            break;
        }
        result = bind_loopbacks(port);
    }
    result
}

fn bind_loopbacks(port: u16) -> io::Result<Vec<TcpListener>> {
    let ipv4 = TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
    match TcpListener::bind((Ipv6Addr::LOCALHOST, ipv4.local_addr()?.port())) {
        Ok(ipv6) => Ok(vec![ipv4, ipv6]),
        Err(error) if error.kind() == ErrorKind::AddrInUse => {
            Err(io::Error::new(error.kind(), format!("{error} on ::1")))
        }
        // A machine without IPv6 returns one of several errors, depending on how it was disabled.
        Err(_) => Ok(vec![ipv4]),
    }
}

fn bind_all(port: u16) -> io::Result<TcpListener> {
    let ipv4_only = || TcpListener::bind((Ipv4Addr::UNSPECIFIED, port));
    let Ok(socket) = TcpSocket::new_v6() else {
        return ipv4_only();
    };
    // The default depends on the system.
    rustix::net::sockopt::set_ipv6_v6only(&socket, false)?;
    socket.set_reuseaddr(true)?;
    match socket.bind((Ipv6Addr::UNSPECIFIED, port).into()) {
        Err(error) if error.kind() == ErrorKind::AddrNotAvailable => ipv4_only(),
        result => {
            result?;
            rustix::net::listen(&socket, BACKLOG)?;
            Ok(socket.as_fd().try_clone_to_owned()?.into())
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::*;

    /// The loopback addresses that this machine has.
    fn loopbacks() -> Vec<IpAddr> {
        let candidates: [IpAddr; 2] = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
        let is_local = |address: &IpAddr| TcpListener::bind((*address, 0)).is_ok();
        candidates.into_iter().filter(is_local).collect()
    }

    #[test]
    fn localhost_and_wildcards_accept_on_every_loopback_address() {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_all().build().unwrap().block_on(async {
            for host in ["localhost", "LocalHost.", "", "0.0.0.0"] {
                let sockets = Sockets::bind(host, 0).unwrap();
                let port = sockets.local_addr().unwrap().port();
                let mut acceptor = sockets.into_acceptor().unwrap();
                for address in loopbacks().repeat(2) {
                    let _client = TcpStream::connect((address, port)).await.expect(host);
                    let (_, peer) = acceptor.accept().await.unwrap();
                    assert_eq!(peer.ip().to_canonical(), address);
                }
            }
        });
    }

    #[test]
    fn localhost_fails_if_either_address_is_in_use() {
        for address in loopbacks() {
            let other = TcpListener::bind((address, 0)).unwrap();
            let error = Sockets::bind("localhost", other.local_addr().unwrap().port());
            assert_eq!(error.unwrap_err().kind(), ErrorKind::AddrInUse, "{address}");
        }
    }

    #[test]
    fn a_name_gets_its_ipv4_address_and_no_other_if_that_is_in_use() {
        let addresses = ["[::1]:0", "127.0.0.1:0"].map(|text| text.parse().unwrap());
        let addresses = ipv4_first(addresses.to_vec());
        let first = bind_first_local(&addresses, 0).unwrap();
        let bound = first.local_addr().unwrap();
        assert_eq!(bound.ip(), Ipv4Addr::LOCALHOST);
        let second = bind_first_local(&addresses, bound.port());
        assert_eq!(second.unwrap_err().kind(), ErrorKind::AddrInUse);
    }
}
