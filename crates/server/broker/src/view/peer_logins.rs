//! The current settings with which this node authenticates to other nodes. As in Apache Kafka, a change applies to new
//! connections.

use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwap;
use milena_auth::oauth::Refresher;
use milena_auth::{Kerberos, Logins, ServerLogins, listener_key};
use milena_base::ScramMechanism;
use milena_config::NodeConfig;
use milena_config::{BrokerKey, keys};
use tracing::{info, warn};

const INTER_BROKER_MECHANISM: BrokerKey<String> = keys::SASL_MECHANISM_INTER_BROKER_PROTOCOL;
const CONTROLLER_MECHANISM: BrokerKey<String> = keys::SASL_MECHANISM_CONTROLLER_PROTOCOL;

/// The logins for brokers and controllers. Each is `None` if its listener has no SASL.
pub struct PeerLogins {
    random_seed: [u8; 32],
    kerberos: Arc<dyn Kerberos>,
    /// On `inter.broker.listener.name`.
    brokers: ArcSwap<Option<Arc<Logins>>>,
    /// On the first of `controller.listener.names`.
    controllers: ArcSwap<Option<Arc<Logins>>>,
    /// Whether this node has the credentials to reach brokers, or needs none.
    pub can_reach_brokers: bool,
}

impl fmt::Debug for PeerLogins {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerLogins").finish_non_exhaustive()
    }
}

/// The logins that are in use now.
type LoginsCell = ArcSwap<Option<Arc<Logins>>>;
/// New logins, or the error that prevented them.
type LoginsResult = Result<Option<Arc<Logins>>, String>;

impl PeerLogins {
    /// Apache Kafka's controllers never contact brokers, so their configuration may lack broker credentials. This
    /// controller then runs without them.
    pub fn new(
        config: &NodeConfig,
        random_seed: [u8; 32],
        kerberos: &Arc<dyn Kerberos>,
    ) -> Result<PeerLogins, String> {
        let build = |listener, key| build_logins(config, listener, key, &random_seed, kerberos);
        let brokers = build(config.inter_broker_listener(), INTER_BROKER_MECHANISM);
        let controllers = config.controller_listener_names().first();
        let controllers = controllers.map(|name| build(name, CONTROLLER_MECHANISM));
        let can_reach_brokers = config.is_broker() || brokers.is_ok();
        let brokers = if can_reach_brokers { brokers? } else { None };
        Ok(PeerLogins {
            random_seed,
            kerberos: kerberos.clone(),
            brokers: ArcSwap::from_pointee(brokers),
            controllers: ArcSwap::from_pointee(controllers.transpose()?.flatten()),
            can_reach_brokers,
        })
    }

    pub fn to_brokers(&self) -> Option<Arc<Logins>> {
        (**self.brokers.load()).clone()
    }

    pub fn to_controllers(&self) -> Option<Arc<Logins>> {
        (**self.controllers.load()).clone()
    }

    /// The new logins, if a config change affects them.
    fn changed_logins(
        &self,
        before: &NodeConfig,
        after: &NodeConfig,
    ) -> impl Iterator<Item = (&LoginsCell, LoginsResult)> {
        let brokers = self
            .can_reach_brokers
            .then(|| after.inter_broker_listener());
        let controllers = after.controller_listener_names().first();
        let targets = [
            (brokers, INTER_BROKER_MECHANISM, &self.brokers),
            (
                controllers.map(|name| &**name),
                CONTROLLER_MECHANISM,
                &self.controllers,
            ),
        ];
        let targets = targets
            .into_iter()
            .filter_map(|(name, key, cell)| Some((name?, key, cell)));
        let changed = targets.filter(|(listener, key, cell)| {
            let is_same = before.get(*key) == after.get(*key)
                && ServerLogins::is_same_at(listener, before, after);
            cell.load().is_some() && !is_same
        });
        changed.map(|(listener, key, cell)| {
            let created = build_logins(after, listener, key, &self.random_seed, &self.kerberos);
            (cell, created)
        })
    }

    /// Whether this node could log in with another configuration.
    pub fn check_config_change(
        &self,
        before: &NodeConfig,
        after: &NodeConfig,
    ) -> Result<(), String> {
        let mut changed = self.changed_logins(before, after);
        changed.try_for_each(|(_, created)| created.map(drop))
    }

    /// Applies a config change. A change that would make authentication impossible is ignored.
    pub fn apply_config_change(&self, before: &NodeConfig, after: &NodeConfig) {
        for (cell, created) in self.changed_logins(before, after) {
            match created {
                Ok(created) => {
                    info!("new connections to other nodes use the changed login configuration");
                    cell.store(Arc::new(created));
                }
                Err(reason) => warn!("keeping the previous login to other nodes: {reason}"),
            }
        }
    }

    pub(crate) fn refreshers(&self) -> impl Iterator<Item = Arc<dyn Refresher>> + use<> {
        let logins = [self.to_brokers(), self.to_controllers()];
        logins
            .into_iter()
            .flatten()
            .filter_map(|logins| logins.refresher())
    }
}

fn build_logins(
    config: &NodeConfig,
    listener: &str,
    mechanism_key: BrokerKey<String>,
    random: &[u8; 32],
    kerberos: &Arc<dyn Kerberos>,
) -> Result<Option<Arc<Logins>>, String> {
    let mechanism = config.get(mechanism_key);
    let protocol = config.security_protocols().get(listener);
    let keys = &|key: &str| match key {
        "security.protocol" => protocol.map(|protocol| protocol.name().to_owned()),
        "sasl.mechanism" => Some(mechanism.to_owned()),
        _ => {
            let listener_value = listener_key(listener, mechanism, key);
            let listener_value = config.originals().get(&listener_value).cloned();
            listener_value
                .or_else(|| is_inheritable_key(key).then(|| config.at_listener(listener, key))?)
        }
    };
    let random = derive_key(random, mechanism_key.name());
    let logins = Logins::new(keys, random, kerberos).and_then(|mut logins| {
        if let Some(logins) = &mut logins {
            logins.fetch_tokens(keys, config.system_properties(), random)?;
        }
        Ok(logins)
    });
    logins.map(|logins| logins.map(Arc::new)).map_err(|reason| {
        format!("this node cannot authenticate to listener {listener} of other nodes with {mechanism_key}={mechanism}: {reason}")
    })
}

/// Whether an OAuth or Kerberos key may also be set per listener or globally. Brokers have no key for the header
/// format.
fn is_inheritable_key(key: &str) -> bool {
    let is_class = key.starts_with("sasl.login.") && key.ends_with(".class");
    let is_known = ["sasl.oauthbearer.", "sasl.login.", "sasl.kerberos."]
        .iter()
        .any(|prefix| key.starts_with(prefix));
    is_known && !is_class && key != "sasl.oauthbearer.header.urlencode"
}

/// Random bytes for one purpose.
pub fn derive_key(random: &[u8; 32], purpose: &str) -> [u8; 32] {
    let bytes = ScramMechanism::Sha256.hmac(random, &[purpose.as_bytes()]);
    bytes.try_into().expect("SHA-256 has 32 bytes")
}
