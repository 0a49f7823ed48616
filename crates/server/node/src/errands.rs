//! Looks after what logins need from outside, as long as the node runs.

use std::sync::Arc;

use tokio::time::sleep;

use crate::edge::Edge;

pub async fn watch(edge: Arc<Edge>) {
    loop {
        // A changed configuration may bring others.
        for refresher in &edge.broker.view.refreshers() {
            let clock = edge.clock;
            milena_http_client::refresh::poll(refresher, move || clock.now());
        }
        sleep(milena_http_client::refresh::POLL_INTERVAL).await;
    }
}
