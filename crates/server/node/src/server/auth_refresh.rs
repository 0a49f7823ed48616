//! Runs the background refreshers that authentication needs, for the lifetime of the node.

use std::sync::Arc;

use tokio::time::sleep;

use crate::context::NodeContext;

pub async fn poll_refreshers(node: Arc<NodeContext>) {
    loop {
        // A config change may add refreshers.
        for refresher in &node.broker.view.refreshers() {
            let clock = node.clock;
            milena_http_client::refresh::poll(refresher, move || clock.now());
        }
        sleep(milena_http_client::refresh::POLL_INTERVAL).await;
    }
}
