//! The checks of a start that write and lock nothing. `milena doctor` runs them beside a running server, so a new check
//! of the configuration belongs in [`check_config`].

use std::sync::Arc;

use milena_auth::ServerLogins;
use milena_auth::oauth::Refresher;
use milena_config::{NodeConfig, keys};
use milena_disk::Disk;
use milena_node_dirs::metadata_log::metadata_partition_dir;
use milena_node_dirs::recovery::read_log_contents;

use super::{
    HostInfo, LEADER_SELECTOR, RACK_SELECTOR, StartError, dirs, fail, listeners, logins, unmounted,
};
use crate::view::peer_logins::PeerLogins;

/// How this node authenticates its clients, and itself to other nodes.
pub(super) struct NodeLogins {
    /// In the order of `listeners`. `None` for a listener without SASL.
    pub listeners: Vec<Option<Arc<ServerLogins>>>,
    pub peers: PeerLogins,
}

/// Returns the logins, because building them is what checks their settings.
pub(super) fn check_config(config: &NodeConfig, host: &HostInfo) -> Result<NodeLogins, StartError> {
    check_replica_selector(config)?;
    crate::remote_uploads::check(config).map_err(StartError::Other)?;
    Ok(NodeLogins {
        listeners: logins::listener_logins(config, host)?,
        peers: PeerLogins::new(config, host.random_seed, &host.kerberos)
            .map_err(StartError::Other)?,
    })
}

/// Fails if [`start`](super::start) would refuse this configuration. It returns the refreshers, whose files the caller
/// checks. Directories that are unformatted, foreign or unreadable are not reported.
pub fn dry_run(
    config: &NodeConfig,
    host: &HostInfo,
    disk: &dyn Disk,
) -> Result<Vec<Arc<dyn Refresher>>, StartError> {
    let logins = check_config(config, host)?;
    dirs::check_metadata_location(config, disk)?;

    let metadata_dir = metadata_partition_dir(config.metadata_log_dir());
    if listeners(config, host)
        .iter()
        .any(|listener| listener.advertises_local_address)
        && let Ok(contents) = read_log_contents(disk, &metadata_dir)
    {
        unmounted::require_single_broker(config, &contents.image)?;
    }

    let of_listeners = logins
        .listeners
        .iter()
        .flatten()
        .flat_map(|logins| logins.refreshers());
    Ok(of_listeners.chain(logins.peers.refreshers()).collect())
}

/// Only Kafka's built-in selectors are supported, because Java classes cannot be loaded.
fn check_replica_selector(config: &NodeConfig) -> Result<(), StartError> {
    match config.get(keys::REPLICA_SELECTOR_CLASS) {
        None | Some(RACK_SELECTOR | LEADER_SELECTOR) => Ok(()),
        Some(other) => fail(format!(
            "replica.selector.class={other}: the supported selectors are {RACK_SELECTOR} and {LEADER_SELECTOR}"
        )),
    }
}
