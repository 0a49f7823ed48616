//! Keeps the TLS configurations of a running node up to date.

use std::sync::Arc;
use std::time::Duration;

use crate::context::NodeContext;

/// How often settings and files are checked for changes.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Makes the broker reject a configuration change if the resulting stores cannot be used.
pub fn install_validator(node: &Arc<NodeContext>) {
    let weak_node = Arc::downgrade(node);
    node.broker
        .security
        .set_certificate_check(Box::new(move |config| {
            let node = weak_node.upgrade();
            let checked = node.map_or(Ok(()), |node| node.certificates.validate_change(config));
            checked.map_err(|error| error.to_string())
        }));
}

/// Polls settings and files until the node stops.
pub async fn poll_certificates(node: Arc<NodeContext>) {
    if node.certificates.is_empty() {
        return;
    }
    loop {
        node.refresh_certificates();
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
