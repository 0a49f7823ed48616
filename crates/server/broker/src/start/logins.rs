//! Sets up authentication for this node's listeners.

use std::sync::Arc;

use milena_auth::ServerLogins;
use milena_config::NodeConfig;

use super::{HostInfo, StartError};
use crate::view::peer_logins::derive_key;

/// The SASL logins of each listener, in the order of `listeners`. `None` for a listener without SASL.
pub(super) fn listener_logins(
    config: &NodeConfig,
    host: &HostInfo,
) -> Result<Vec<Option<Arc<ServerLogins>>>, StartError> {
    let listeners = config
        .listeners()
        .iter()
        .map(|l| l.endpoint.listener.as_str());
    let logins = listeners.map(|name| {
        if !config.uses_sasl(name) {
            return Ok(None);
        }
        let logins = ServerLogins::new(
            config,
            name,
            derive_key(&host.random_seed, name),
            &host.kerberos,
        );
        logins
            .map(|logins| Some(Arc::new(logins)))
            .map_err(|error| StartError::Other(error.to_string()))
    });
    logins.collect()
}
