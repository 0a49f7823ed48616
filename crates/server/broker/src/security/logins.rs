//! The current authentication settings of each listener. Apache Kafka also stores dynamic changes to them, but applies
//! them only after a restart.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use milena_auth::oauth::Refresher;
use milena_auth::{Principal, ServerLogins, Session};
use milena_base::Offset;
use milena_config::NodeConfig;
use milena_metadata::Security;
use tracing::{info, warn};

use crate::view::View;
use crate::view::settings::{ListenerKind, Settings};

pub struct CurrentLogins {
    pub(super) view: Arc<View>,
    /// In listener order. `None` for a listener without SASL.
    listeners: Vec<Option<ArcSwap<ServerLogins>>>,
    bootstrap_users: OnceLock<Security>,
}

impl CurrentLogins {
    pub(super) fn new(view: Arc<View>) -> CurrentLogins {
        let listeners = view.settings.listeners.iter();
        let logins = listeners.map(|listener| listener.logins.clone().map(ArcSwap::new));
        CurrentLogins {
            listeners: logins.collect(),
            bootstrap_users: OnceLock::new(),
            view,
        }
    }

    pub(super) fn for_listener(&self, listener: usize) -> Option<Arc<ServerLogins>> {
        Some(self.listeners[listener].as_ref()?.load_full())
    }

    /// The new logins of each listener that a config change affects.
    fn changed_logins<'a>(
        &'a self,
        before: &'a NodeConfig,
        after: &'a NodeConfig,
    ) -> impl Iterator<Item = (&'a ArcSwap<ServerLogins>, Result<ServerLogins, String>)> {
        let changed = self.listeners.iter().flatten();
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
    pub(crate) fn apply_config_change(&self, before: &NodeConfig, after: &NodeConfig) {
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

    /// Starts the session of a client that connected from this address. `certificate_principal` is the name in its
    /// certificate, if it presented one. If SASL is also required, the certificate is only a precondition.
    pub fn begin_session(
        &self,
        listener: usize,
        peer: IpAddr,
        certificate_principal: Option<Principal>,
    ) -> Arc<Session> {
        Arc::new(match self.for_listener(listener) {
            Some(logins) => Session::with_login(logins, peer),
            None => Session::without_login(certificate_principal.unwrap_or(Principal::ANONYMOUS)),
        })
    }

    /// Sets the users with which controllers authenticate each other before metadata is available. Called once at
    /// startup.
    pub(crate) fn set_bootstrap_users(&self, users: Security) {
        let result = self.bootstrap_users.set(users);
        assert!(result.is_ok(), "a node reads its users once");
    }

    /// The users that a listener accepts before any metadata is published.
    pub(crate) fn bootstrap_users(&self, listener: usize) -> Option<&Security> {
        let is_before_metadata = self.view.published_offset() < Offset::ZERO;
        let applies =
            is_before_metadata && self.view.listener_kind(listener) == ListenerKind::Controller;
        self.bootstrap_users.get().filter(|_| applies)
    }

    /// The background refreshers that incoming and outgoing authentication needs.
    pub fn refreshers(&self) -> Vec<Arc<dyn Refresher>> {
        let Settings {
            listeners,
            peer_logins,
            ..
        } = &self.view.settings;
        let server_logins = listeners
            .iter()
            .filter_map(|listener| listener.logins.as_ref());
        server_logins
            .flat_map(|logins| logins.refreshers())
            .chain(peer_logins.refreshers())
            .collect()
    }

    /// Checks that authentication would still work with another configuration.
    pub(crate) fn check_logins(&self, config: &NodeConfig) -> Result<(), String> {
        let layers = self.view.layers();
        let current = layers.current();
        let mut changed = self.changed_logins(current, config);
        changed.try_for_each(|(_, renewed)| renewed.map(drop))?;
        self.view
            .settings
            .peer_logins
            .check_config_change(current, config)
    }
}
