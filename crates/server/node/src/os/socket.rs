//! Socket options and an orderly close, for connections in both directions.

use std::io;
use std::os::fd::AsFd;
use std::time::Duration;

use milena_broker::peers::PeerChannel;
use milena_config::NodeConfig;
use milena_config::{BrokerKey, keys};
use milena_http_client::connect_tcp_with_buffer;
use rustix::net::sockopt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::yield_now;
use tokio::time::timeout;

/// How long a rejected client may take to close its end.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The bytes that a slow reader can leave queued in a send buffer that the system sizes. Unlike a fixed buffer, this does
/// not limit the bytes in flight to a distant one.
pub const UNSENT_BYTES_MAX: i32 = 128 * 1024;

/// Socket options. Most apply only if they are configured, because the system's buffers grow on demand, and its backlog is
/// longer. The listeners' receive buffer always applies: in an overload, requests would time out in a larger one, and
/// their retries would be stored again.
#[derive(Clone, Copy, Debug, Default)]
pub struct SocketOptions {
    /// `socket.listen.backlog.size`.
    pub backlog: Option<i32>,
    /// `socket.send.buffer.bytes`, where −1 selects the system default.
    pub send_bytes: Option<usize>,
    /// `socket.receive.buffer.bytes`, where −1 selects the system default.
    pub receive_bytes: Option<usize>,
}

impl SocketOptions {
    pub fn from_config(config: &NodeConfig) -> SocketOptions {
        let non_default_value =
            |key: BrokerKey<i32>| (!config.has_default(key)).then(|| config.get(key));
        let bytes = |key| non_default_value(key).and_then(|value| usize::try_from(value).ok());
        SocketOptions {
            backlog: non_default_value(keys::SOCKET_LISTEN_BACKLOG_SIZE),
            send_bytes: bytes(keys::SOCKET_SEND_BUFFER_BYTES),
            receive_bytes: config
                .get(keys::SOCKET_RECEIVE_BUFFER_BYTES)
                .try_into()
                .ok(),
        }
    }

    /// The options of an outgoing connection. Fetchers use `replica.socket.receive.buffer.bytes`.
    pub fn for_peer(config: &NodeConfig, channel: PeerChannel) -> SocketOptions {
        let key = keys::REPLICA_SOCKET_RECEIVE_BUFFER_BYTES;
        let is_set = matches!(channel, PeerChannel::Fetch(_) | PeerChannel::CatchUp(_))
            && config.is_set(key);
        let bytes = is_set.then(|| usize::try_from(config.get(key)).ok());
        SocketOptions {
            receive_bytes: bytes.flatten(),
            ..SocketOptions::default()
        }
    }

    /// Connects without a timeout, because the link enforces one.
    pub async fn connect(&self, host: &str, port: u16) -> io::Result<TcpStream> {
        // Linux 6.1 keeps the window of the handshake if the receive buffer is set after it.
        let stream = connect_tcp_with_buffer(host, port, Duration::MAX, self.receive_bytes).await?;
        self.apply(&stream)?;
        Ok(stream)
    }

    /// A listener's connections have what it has.
    pub fn apply(&self, socket: impl AsFd) -> io::Result<()> {
        let socket = socket.as_fd();
        sockopt::set_tcp_nodelay(socket, true)?;
        // As in Kafka, the system's settings decide when a silent peer is probed.
        sockopt::set_socket_keepalive(socket, true)?;
        match self.send_bytes {
            Some(bytes) => sockopt::set_socket_send_buffer_size(socket, bytes)?,
            None => super::platform::limit_unsent_bytes(socket, UNSENT_BYTES_MAX),
        }
        if let Some(bytes) = self.receive_bytes {
            sockopt::set_socket_recv_buffer_size(socket, bytes)?;
        }
        Ok(())
    }
}

/// Closes a connection without losing the last response. Closing a socket with unread bytes resets the connection and
/// discards responses in transit. This therefore reads until the client closes its end, for at most [`CLOSE_TIMEOUT`].
pub async fn close_gracefully(mut stream: TcpStream) {
    let closing = async {
        stream.shutdown().await?;
        let mut unread = [0; 16 * 1024];
        while stream.read(&mut unread).await? > 0 {
            // The network threads never interrupt a task, and a fast sender always has more.
            yield_now().await;
        }
        Ok::<_, io::Error>(())
    };
    let _ = timeout(CLOSE_TIMEOUT, closing).await;
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn closing_yields_although_more_bytes_have_arrived() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        client.write_all(b"rejected").unwrap();
        client.shutdown(std::net::Shutdown::Write).unwrap();
        let (stream, _) = listener.accept().unwrap();
        stream.set_nonblocking(true).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        let _context = runtime.enter();
        let stream = TcpStream::from_std(stream).unwrap();
        runtime.block_on(stream.readable()).unwrap();
        // As on a network thread, the task is polled outside of the runtime's scheduler.
        let mut closing = pin!(close_gracefully(stream));
        assert!(
            closing
                .as_mut()
                .poll(&mut Context::from_waker(Waker::noop()))
                .is_pending()
        );
        runtime.block_on(closing);
    }
}
