//! Sets up authentication for this node's listeners.

use std::sync::Arc;

use milena_auth::ServerLogins;
use milena_config::NodeConfig;

use super::{HostInfo, StartError};
use crate::view::peer_logins::derived;

/// The SASL logins of each listener, in the order of `listeners`. `None` for a listener without SASL.
pub(super) fn of_listeners(
    config: &NodeConfig,
    bound: &HostInfo,
) -> Result<Vec<Option<Arc<ServerLogins>>>, StartError> {
    let listeners = config
        .listeners()
        .iter()
        .map(|l| l.endpoint.listener.as_str());
    let logins = listeners.map(|name| {
        if !config.takes_logins(name) {
            return Ok(None);
        }
        let logins = ServerLogins::new(config, name, derived(&bound.random, name), &bound.kerberos);
        logins
            .map(|logins| Some(Arc::new(logins)))
            .map_err(|error| StartError(error.to_string()))
    });
    logins.collect()
}
