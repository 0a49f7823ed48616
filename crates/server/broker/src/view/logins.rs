//! Who may log in at each listener, as the configuration says it now. Apache Kafka stores such changes as well, but its listeners
//! follow them with a restart alone.

use std::sync::Arc;

use arc_swap::ArcSwap;
use milena_auth::ServerLogins;
use milena_config::NodeConfig;
use tracing::{info, warn};

use super::View;
use super::settings::Settings;

/// In the order of the listeners; `None` where nobody logs in.
pub struct CurrentLogins(Vec<Option<ArcSwap<ServerLogins>>>);

impl CurrentLogins {
    pub fn of(settings: &Settings) -> CurrentLogins {
        let listeners = settings.listeners.iter();
        let logins = listeners.map(|listener| listener.logins.clone().map(ArcSwap::new));
        CurrentLogins(logins.collect())
    }

    pub fn at(&self, listener: usize) -> Option<Arc<ServerLogins>> {
        Some(self.0[listener].as_ref()?.load_full())
    }

    /// What would follow from a changed configuration, for each listener that it changes.
    fn changed<'a>(
        &'a self,
        before: &'a NodeConfig,
        now: &'a NodeConfig,
    ) -> impl Iterator<Item = (&'a ArcSwap<ServerLogins>, Result<ServerLogins, String>)> {
        let changed = self.0.iter().flatten();
        let changed = changed
            .filter(|logins| !ServerLogins::is_same_at(logins.load().listener(), before, now));
        changed.map(|logins| {
            (
                logins,
                logins
                    .load()
                    .renewed(now)
                    .map_err(|error| error.to_string()),
            )
        })
    }

    /// Takes a change over. One that would leave nobody in is passed over.
    pub fn renew(&self, before: &NodeConfig, now: &NodeConfig) {
        for (logins, renewed) in self.changed(before, now) {
            match renewed {
                Ok(renewed) => {
                    let listener = renewed.listener();
                    info!(
                        listener,
                        "logins follow the changed configuration from now on"
                    );
                    logins.store(Arc::new(renewed));
                }
                Err(why) => warn!("the earlier logins stay: {why}"),
            }
        }
    }
}

impl View {
    /// Whether logins could go on with another configuration.
    pub(crate) fn check_logins(&self, config: &NodeConfig) -> Result<(), String> {
        let layers = self.layers();
        let now = layers.current();
        let mut changed = self.logins.changed(now, config);
        changed.try_for_each(|(_, renewed)| renewed.map(drop))?;
        self.settings.peer_logins.check(now, config)
    }
}
