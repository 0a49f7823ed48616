//! Keeps the TLS configurations of a running node up to date.

use std::sync::Arc;
use std::time::Duration;

use crate::edge::Edge;

/// How often settings and files are checked for changes.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Makes the broker reject a configuration change if the resulting stores cannot be used.
pub fn install_validator(edge: &Arc<Edge>) {
    let weak_edge = Arc::downgrade(edge);
    edge.broker
        .view
        .set_certificate_check(Box::new(move |config| {
            let edge = weak_edge.upgrade();
            let checked = edge.map_or(Ok(()), |edge| edge.certificates.check(config));
            checked.map_err(|error| error.to_string())
        }));
}

/// Polls settings and files until the node stops.
pub async fn watch(edge: Arc<Edge>) {
    if edge.certificates.is_empty() {
        return;
    }
    loop {
        edge.refresh_certificates();
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
