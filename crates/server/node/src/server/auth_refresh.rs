//! Runs the background refreshers that authentication needs, for the lifetime of the node.

use std::sync::Arc;

use tokio::time::sleep;

use crate::context::NodeContext;

pub async fn poll_refreshers(node: Arc<NodeContext>) {
    loop {
        // A config change may add refreshers.
        for refresher in &node.broker.security.logins.refreshers() {
            let clock = node.clock;
            for task in milena_http_client::refresh::poll(refresher, move || clock.now()) {
                let on_panic = node.panic_handler("login");
                tokio::spawn(async move {
                    if task.await.is_err_and(|error| error.is_panic()) {
                        on_panic();
                    }
                });
            }
        }
        sleep(milena_http_client::refresh::POLL_INTERVAL).await;
    }
}
