//! The current authentication settings of each listener. Apache Kafka also stores dynamic changes to them, but applies
//! them only after a restart.

use std::sync::Arc;

use arc_swap::ArcSwap;
use milena_auth::ServerLogins;
use milena_config::NodeConfig;
use tracing::{info, warn};

use super::View;
use super::settings::Settings;

/// In listener order. `None` for a listener without SASL.
pub struct CurrentLogins(Vec<Option<ArcSwap<ServerLogins>>>);

impl CurrentLogins {
    pub fn new(settings: &Settings) -> CurrentLogins {
        let listeners = settings.listeners.iter();
        let logins = listeners.map(|listener| listener.logins.clone().map(ArcSwap::new));
        CurrentLogins(logins.collect())
    }

    pub fn for_listener(&self, listener: usize) -> Option<Arc<ServerLogins>> {
        Some(self.0[listener].as_ref()?.load_full())
    }

    /// The new logins of each listener that a config change affects.
    fn changed_logins<'a>(
        &'a self,
        before: &'a NodeConfig,
        after: &'a NodeConfig,
    ) -> impl Iterator<Item = (&'a ArcSwap<ServerLogins>, Result<ServerLogins, String>)> {
        let changed = self.0.iter().flatten();
        let changed = changed
            .filter(|logins| !ServerLogins::is_same_at(logins.load().listener(), before, after));
        changed.map(|logins| {
            (
                logins,
                logins
                    .load()
                    .renewed(after)
                    .map_err(|error| error.to_string()),
            )
        })
    }

    /// Applies a config change. A change that would lock everyone out is ignored.
    pub fn apply_config_change(&self, before: &NodeConfig, after: &NodeConfig) {
        for (logins, renewed) in self.changed_logins(before, after) {
            match renewed {
                Ok(renewed) => {
                    let listener = renewed.listener();
                    info!(listener, "applied the changed login configuration");
                    logins.store(Arc::new(renewed));
                }
                Err(reason) => warn!("keeping the previous login configuration: {reason}"),
            }
        }
    }
}

impl View {
    /// Checks that authentication would still work with another configuration.
    pub(crate) fn check_logins(&self, config: &NodeConfig) -> Result<(), String> {
        let layers = self.layers();
        let current = layers.current();
        let mut changed = self.logins.changed_logins(current, config);
        changed.try_for_each(|(_, renewed)| renewed.map(drop))?;
        self.settings
            .peer_logins
            .check_config_change(current, config)
    }
}
