//! Skips the requests to a broker that is offline.
//!
//! Only a broker itself accepts changes of its throttle rates, and describes its log directories. However, the usual
//! reason to start or cancel a reassignment is that a broker has died. Waiting for it would fail the command halfway,
//! and leave the throttles of the topics behind.
//!
//! A broker is offline if the cluster does not list it. One that has just died stays listed until it is fenced, so the
//! list is read again while a request waits. If a broker stays listed, its timeout is still an error.

use std::time::Duration;

use milena_base::BrokerId;
use milena_cli::connect;
use milena_client::{Client, Error};

const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Runs a request to `broker`. Returns `None` if the broker is offline, or goes offline before it responds.
pub async fn unless_offline<T>(
    client: &mut Client,
    broker: BrokerId,
    request: impl AsyncFnOnce(&mut Client) -> Result<T, Error>,
) -> Result<Option<T>, Error> {
    if is_offline(client, broker).await? {
        return Ok(None);
    }

    // The request occupies its client, so the list is read by another one, which knows all brokers from the start.
    let mut config = client.config().clone();
    config
        .bootstrap
        .extend(client.nodes().values().map(|node| node.address.clone()));
    let observer = Client::new(config, connect::seed());
    tokio::select! {
        result = request(client) => result.map(Some),
        () = wait_until_offline(observer, broker) => Ok(None),
    }
}

async fn wait_until_offline(mut client: Client, broker: BrokerId) {
    loop {
        tokio::time::sleep(RECHECK_INTERVAL).await;
        if matches!(is_offline(&mut client, broker).await, Ok(true)) {
            return;
        }
    }
}

async fn is_offline(client: &mut Client, broker: BrokerId) -> Result<bool, Error> {
    // Controllers list only each other, which says nothing about a broker.
    if client.config().controllers {
        return Ok(false);
    }
    let listed = client.cluster("listNodes", false).await?.brokers;
    Ok(listed.iter().all(|live| live.broker_id != broker.0))
}
