//! The addresses of a local cluster: at fixed distances from `--port`, or on free ports.
//!
//! A free port is reserved by a socket that is bound but never listens, for as long as the cluster runs. The kernel
//! assigns such a port to no other socket, not even while its node is down. The node can still bind it, because both
//! sockets have `SO_REUSEADDR`.

use std::io;
use std::net::Ipv4Addr;

use tokio::net::TcpSocket;

use super::ports::Ports;

/// The listeners of one node, each as `host:port`.
pub struct NodeAddresses {
    pub client: String,
    pub controller: String,
    pub metrics: String,
}

pub struct Addresses {
    nodes: Vec<NodeAddresses>,
    pub console: String,
    /// Is `None` if the ports are fixed, because the schema registry does not move with `--port`.
    pub registry: Option<String>,
    _reservations: Vec<TcpSocket>,
}

impl Addresses {
    pub fn fixed(ports: Ports, nodes: u16) -> Addresses {
        let of_node = |node| NodeAddresses {
            client: ports.client(node),
            controller: ports.controller(node),
            metrics: ports.metrics(node),
        };
        Addresses {
            nodes: (1..=nodes).map(of_node).collect(),
            console: ports.console(),
            registry: None,
            _reservations: Vec::new(),
        }
    }

    /// `client_port` fixes the client ports only.
    pub fn free(nodes: u16, client_port: Option<u16>) -> io::Result<Addresses> {
        let mut reservations = Vec::new();
        let mut next = || reserve(&mut reservations);
        let of_node = |node: u16| {
            let fixed = client_port.map(|first| format!("localhost:{}", first + node - 1));
            Ok(NodeAddresses {
                client: fixed.map_or_else(&mut next, Ok)?,
                controller: next()?,
                metrics: next()?,
            })
        };
        Ok(Addresses {
            nodes: (1..=nodes).map(of_node).collect::<io::Result<_>>()?,
            console: next()?,
            registry: Some(next()?),
            _reservations: reservations,
        })
    }

    /// Node ids start at 1.
    pub fn node(&self, node: u16) -> &NodeAddresses {
        &self.nodes[usize::from(node) - 1]
    }

    pub fn bootstrap_servers(&self) -> String {
        let clients: Vec<&str> = self.nodes.iter().map(|node| &*node.client).collect();
        clients.join(",")
    }
}

/// Reserves a port, and returns the loopback address with that port.
fn reserve(reservations: &mut Vec<TcpSocket>) -> io::Result<String> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    // macOS lets two sockets share a port only if their addresses differ.
    socket.bind((Ipv4Addr::UNSPECIFIED, 0).into())?;
    let port = socket.local_addr()?.port();
    reservations.push(socket);
    // A listener on `localhost` would also need the port on ::1, where it is not reserved.
    Ok(format!("{}:{port}", Ipv4Addr::LOCALHOST))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_port_stays_reserved_after_its_listener_has_closed() {
        let addresses = Addresses::free(1, None).unwrap();
        let address = &addresses.node(1).client;
        for _ in 0..2 {
            let _listener = TcpListener::bind(address).unwrap();
            TcpStream::connect(address).unwrap();
        }
        let other = TcpSocket::new_v4().unwrap();
        let unused = &addresses.node(1).metrics;
        let error = other.bind(unused.parse().unwrap()).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
    }
}
