//! Connects to the first reachable address of a host.

use std::time::Duration;

use rustix::net::sockopt;
use tokio::net::TcpStream;

/// Load balancers and NAT gateways drop a connection silently after four minutes or more without a packet.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(30);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_PROBES: u32 = 3;

/// `timeout` is the timeout for the DNS lookup and for each connection attempt.
pub async fn connect(host: &str, port: u16, timeout: Duration) -> Result<TcpStream, String> {
    let connected = milena_http_client::connect_tcp(host, port, timeout).await;
    let stream = connected.map_err(|error| error.to_string())?;
    // Without the probes, only the next request's timeout shows that an idle connection is dead.
    enable_keepalive(&stream).ok();
    Ok(stream)
}

fn enable_keepalive(stream: &TcpStream) -> rustix::io::Result<()> {
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, KEEPALIVE_IDLE)?;
    sockopt::set_tcp_keepintvl(stream, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepcnt(stream, KEEPALIVE_PROBES)
}
