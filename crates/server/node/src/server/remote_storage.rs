//! Opens remote storage, probes it in the background, and logs when it fails and recovers.

use std::sync::Arc;
use std::time::Duration;

use milena_broker::settings::MemoryBudget;
use milena_broker::storage::{BACKUP_INTERVAL_KEY, start_backups};
use milena_config::{NodeConfig, keys};
use milena_object_store::{Opened, Settings, environment};
use milena_tiered::RemoteStorage;
use milena_tiered::storage::ReadLimits;
use tokio::time::{Instant, sleep};
use tracing::{error, info, warn};

use super::ServerError;
use crate::context::NodeContext;
use crate::os::clock::Clock;
use crate::os::thread;

const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);
/// How often a failing store is probed, so that its recovery is noticed even if nothing else uses it.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// How often a lasting failure is logged again.
const REMINDER_INTERVAL: Duration = Duration::from_mins(5);

/// Returns `None` unless this node is a broker with tiered storage. No request is sent yet.
pub fn open(
    config: &NodeConfig,
    clock: Clock,
    budget: MemoryBudget,
) -> Result<Option<Opened>, ServerError> {
    if config.is_broker()
        && !config.has_remote_storage()
        && config.get(keys::REMOTE_STORAGE_BACKUP_INTERVAL_MS) >= 0
    {
        return Err(ServerError::InvalidConfig(format!(
            "{BACKUP_INTERVAL_KEY} requires remote.storage.url"
        )));
    }
    if !config.is_broker() || !config.has_remote_storage() {
        return Ok(None);
    }
    let mut settings = Settings::of(config, &environment())?;
    settings.storage.cache_bytes = budget.remote_cache_bytes(config) as usize;
    let opened = Opened::new(settings, move || clock.now(), thread::lower_priority)?;
    for warning in &opened.warnings {
        warn!("{warning}");
    }
    Ok(Some(opened))
}

pub fn start_background_tasks(remote: &Opened, node: &Arc<NodeContext>) {
    let storage = &remote.storage;
    let location = remote.location.clone();
    remote.on_panic(node.panic_handler("remote"));
    let runtime = storage.runtime();
    let backup_node = node.clone();
    start_backups(&node.broker, move |action| {
        backup_node.dispatch_action(action)
    });
    let maintenance = run_maintenance(storage.clone(), node.clone());
    runtime.spawn(Box::pin(maintenance));
    let probes = probe_periodically(storage.clone(), node.clone(), location);
    runtime.spawn(Box::pin(probes));
}

async fn run_maintenance(storage: Arc<RemoteStorage>, node: Arc<NodeContext>) {
    loop {
        let limits = ReadLimits::of(node.broker.view.layers().current());
        storage.maintain(limits);
        sleep(MAINTENANCE_INTERVAL).await;
    }
}

async fn probe_periodically(storage: Arc<RemoteStorage>, node: Arc<NodeContext>, location: String) {
    // Only then is it known whether the cluster is read-only.
    node.wait_until_unfenced().await;
    storage
        .gate()
        .configure(node.broker.view.layers().current());
    let name = node.broker.view.node().to_string();
    let mut reported_at: Option<Instant> = None;
    let mut is_first = true;
    loop {
        let is_read_only = node
            .broker
            .view
            .layers()
            .current()
            .get(keys::REMOTE_STORAGE_READ_ONLY);
        match storage.probe(&name, !is_read_only).await {
            Ok(()) if is_first || reported_at.is_some() => {
                info!("remote storage at {location} is available");
                if !is_read_only && let Err(reason) = storage.protect_backups().await {
                    warn!(
                        "other users can still read some backups, which contain secrets: {reason}"
                    );
                }
                reported_at = None;
            }
            Err(reason) if reported_at.is_none_or(|at| at.elapsed() >= REMINDER_INTERVAL) => {
                error!(
                    "cannot use remote storage: {reason}. Tiered topics keep their segments on the local disks until \
                     this is fixed; other topics are not affected"
                );
                reported_at = Some(Instant::now());
            }
            _ => {}
        }
        is_first = false;
        sleep(PROBE_INTERVAL).await;
        while reported_at.is_none() && storage.status().failure().is_none() {
            sleep(MAINTENANCE_INTERVAL).await;
        }
    }
}
