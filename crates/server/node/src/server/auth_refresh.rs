//! Runs the background refreshers that authentication needs, for the lifetime of the node.

use std::sync::Arc;

use tokio::time::sleep;

use crate::edge::Edge;

pub async fn watch(edge: Arc<Edge>) {
    loop {
        // A config change may add refreshers.
        for refresher in &edge.broker.view.refreshers() {
            let clock = edge.clock;
            milena_http_client::refresh::poll(refresher, move || clock.now());
        }
        sleep(milena_http_client::refresh::POLL_INTERVAL).await;
    }
}
