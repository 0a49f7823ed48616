//! Connects to the first reachable address of a host.

use std::time::Duration;

use tokio::net::TcpStream;

/// `within` is the timeout for the DNS lookup and for each connection attempt.
pub async fn reach(host: &str, port: u16, within: Duration) -> Result<TcpStream, String> {
    let reached = milena_http_client::connect_tcp(host, port, within).await;
    reached.map_err(|error| error.to_string())
}
