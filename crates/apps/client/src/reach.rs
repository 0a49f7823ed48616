//! Opens a connection to a host, at the first of its addresses that answers.

use std::time::Duration;

use tokio::net::TcpStream;

/// `within` limits the lookup of the name, and each connection.
pub async fn reach(host: &str, port: u16, within: Duration) -> Result<TcpStream, String> {
    let reached = milena_http_client::connect_tcp(host, port, within).await;
    reached.map_err(|error| error.to_string())
}
