//! Socket options and an orderly close, for connections in both directions.

use std::io;
use std::os::fd::AsFd;
use std::time::Duration;

use milena_broker::Lane;
use milena_config::NodeConfig;
use rustix::net::sockopt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// A client that was refused may take this long to close its end.
const CLOSE_MAX: Duration = Duration::from_secs(1);

/// What is asked of the system for sockets, where the configuration differs from Kafka's defaults. Those are not asked for: the
/// system's own buffers grow with the need, 100 KiB would keep them from it, and its own queue is longer.
#[derive(Clone, Copy, Debug, Default)]
pub struct SocketOptions {
    /// `socket.listen.backlog.size`.
    pub backlog: Option<i32>,
    /// `socket.send.buffer.bytes`; −1 is the system's.
    pub send_bytes: Option<usize>,
    /// `socket.receive.buffer.bytes`; −1 is the system's.
    pub receive_bytes: Option<usize>,
}

impl SocketOptions {
    pub fn of(config: &NodeConfig) -> SocketOptions {
        let changed = |key| (!config.has_default(key)).then(|| config.int(key));
        let bytes = |key| changed(key).and_then(|value| usize::try_from(value).ok());
        SocketOptions {
            backlog: changed("socket.listen.backlog.size"),
            send_bytes: bytes("socket.send.buffer.bytes"),
            receive_bytes: bytes("socket.receive.buffer.bytes"),
        }
    }

    /// The options of a connection that this node opens: fetchers have `replica.socket.receive.buffer.bytes`.
    pub fn to_peer(config: &NodeConfig, lane: Lane) -> SocketOptions {
        let key = "replica.socket.receive.buffer.bytes";
        let is_set = matches!(lane, Lane::Fetch(_) | Lane::CatchUp(_)) && !config.has_default(key);
        let bytes = is_set.then(|| usize::try_from(config.int(key)).ok());
        SocketOptions {
            receive_bytes: bytes.flatten(),
            ..SocketOptions::default()
        }
    }

    /// It has no time limit of its own: the link gives the attempt up.
    pub async fn connect(&self, host: &str, port: u16) -> io::Result<TcpStream> {
        let stream = milena_http_client::connect_tcp(host, port, Duration::MAX).await?;
        self.apply(&stream)?;
        Ok(stream)
    }

    /// A listener's connections have what it has.
    pub fn apply(&self, socket: impl AsFd) -> io::Result<()> {
        let socket = socket.as_fd();
        sockopt::set_tcp_nodelay(socket, true)?;
        if let Some(bytes) = self.send_bytes {
            sockopt::set_socket_send_buffer_size(socket, bytes)?;
        }
        if let Some(bytes) = self.receive_bytes {
            sockopt::set_socket_recv_buffer_size(socket, bytes)?;
        }
        Ok(())
    }
}

/// Closes a connection so that the client still gets the last answer. A socket that is closed while it has unread bytes resets the
/// connection, and answers on their way are lost. So this reads until the client closes its end, but no longer than [`CLOSE_MAX`].
pub async fn close_gracefully(mut stream: TcpStream) {
    let closing = async {
        stream.shutdown().await?;
        let mut unread = [0; 1024];
        while stream.read(&mut unread).await? > 0 {}
        Ok::<_, io::Error>(())
    };
    let _ = timeout(CLOSE_MAX, closing).await;
}
