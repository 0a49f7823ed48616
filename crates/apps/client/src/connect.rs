//! Connects to the first reachable address of a host.

use std::time::Duration;

use tokio::net::TcpStream;

/// `timeout` is the timeout for the DNS lookup and for each connection attempt.
pub async fn connect(host: &str, port: u16, timeout: Duration) -> Result<TcpStream, String> {
    let connected = milena_http_client::connect_tcp(host, port, timeout).await;
    connected.map_err(|error| error.to_string())
}
