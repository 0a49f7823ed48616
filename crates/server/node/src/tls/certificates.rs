//! The TLS configurations of this node's listeners and outgoing connections. They are loaded at startup, and reloaded
//! when settings or files change. An open connection keeps the configuration that it started with.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use arc_swap::ArcSwap;
use milena_broker::monitoring::ListenerCertificate;
use milena_broker::peers::PeerChannel;
use milena_config::{NodeConfig, Properties, SecurityProtocol, keys};
use milena_tls::{Certificate, ClientTls, Error, Keys, ServerTls, Stores};
use tokio_rustls::rustls::pki_types::UnixTime;
use tracing::{info, warn};

use crate::tls::error::{ListenerTlsError, TlsConfigError};
use crate::tls::java_options;
use crate::tls::tls_settings::{ListenerTlsSettings, ProviderReferences, TlsSnapshot, read};

/// A key and its certificate may be written one after the other, so a failure is logged only after this many polls.
const POLLS_BEFORE_WARNING: u64 = 5;
/// After that, the reload is retried once in this many polls, because a read can fail for reasons outside the file.
const POLLS_BETWEEN_RETRIES: u64 = 10;
const DAY_SECONDS: i64 = 24 * 60 * 60;
/// A warning is logged this many days before a certificate expires.
const EXPIRY_WARNING_DAYS: [i64; 4] = [0, 1, 7, 30];

/// Warns if a listener requests client certificates and trusts every public CA.
fn warn_if_trusting_public_cas(config: &NodeConfig, references: &ProviderReferences, name: &str) {
    let listener = ListenerTlsSettings {
        config,
        references,
        name,
    };
    let requests_certificates = listener
        .value_of("ssl.client.auth")
        .is_some_and(|auth| auth != "none");
    let trust = ["ssl.truststore.location", "ssl.truststore.certificates"];
    if requests_certificates && trust.iter().all(|key| listener.value_of(key).is_none()) {
        warn!(
            listener = name,
            "ssl.truststore.location is not set: every client with a certificate from a public CA is accepted"
        );
    }
}

/// The TLS configuration of either accepted or outgoing connections.
trait TlsConfig: Sized {
    /// Whether peers identify this end by the names in its certificate, so that those must not change.
    const REQUIRES_SAME_NAMES: bool;

    fn build(keys: Keys<'_>, stores: &Stores) -> Result<Self, Error>;
    fn certificates(&self) -> &[Certificate];
    fn unsupported_authorities(&self) -> &[String] {
        &[]
    }
}

impl TlsConfig for ServerTls {
    const REQUIRES_SAME_NAMES: bool = true;

    fn build(keys: Keys<'_>, stores: &Stores) -> Result<ServerTls, Error> {
        ServerTls::with_stores(keys, stores, &read)
    }

    fn certificates(&self) -> &[Certificate] {
        self.certificates()
    }

    fn unsupported_authorities(&self) -> &[String] {
        self.unsupported_authorities()
    }
}

impl TlsConfig for ClientTls {
    const REQUIRES_SAME_NAMES: bool = false;

    fn build(keys: Keys<'_>, stores: &Stores) -> Result<ClientTls, Error> {
        ClientTls::with_stores(keys, stores, &read)
    }

    fn certificates(&self) -> &[Certificate] {
        self.certificates()
    }
}

/// The current TLS configuration of one listener.
struct ReloadableTls<T> {
    /// In upper case.
    listener: String,
    references: Arc<ProviderReferences>,
    active: ArcSwap<T>,
    state: Mutex<ReloadState>,
}

struct ReloadState {
    /// What the current configuration was built from.
    applied_snapshot: TlsSnapshot,
    stores: Stores,
    /// A newer snapshot that could not be applied completely, and the number of polls that have seen it.
    failed_snapshot: Option<(TlsSnapshot, u64)>,
    /// The [`EXPIRY_WARNING_DAYS`] that were logged, each with the subject and expiry time of its certificate.
    logged_warnings: BTreeSet<(i64, String, i64)>,
}

/// A configuration that can replace the current one.
struct TlsUpdate<T> {
    tls: T,
    stores: Stores,
    snapshot: TlsSnapshot,
}

/// Why a snapshot cannot be applied completely.
struct ReloadFailure<T> {
    reason: TlsConfigError,
    /// A configuration with one new store and one current store, if that is usable.
    partial_update: Option<Box<TlsUpdate<T>>>,
}

impl ReloadState {
    /// Builds the configuration for `snapshot`, reading only what has changed. Until the node serves clients, the rules
    /// for replacing stores do not apply: the properties file may name stores that were replaced long ago.
    fn prepare_update<T: TlsConfig>(
        &self,
        listener: &ListenerTlsSettings<'_>,
        snapshot: &TlsSnapshot,
        is_serving: bool,
    ) -> Result<TlsUpdate<T>, ReloadFailure<T>> {
        let applied = &self.applied_snapshot;
        let current = &self.stores;
        let has_new_key_store = snapshot.key_store != applied.key_store;
        // A change of `ssl.client.auth` may put a trust store to use that was unreadable when it was last loaded.
        let has_new_trust_store = snapshot.trust_store != applied.trust_store
            || snapshot.non_store_settings != applied.non_store_settings;
        let key = if has_new_key_store {
            snapshot.load_key_store(current)
        } else {
            Ok(current.clone())
        };
        let trust = if has_new_trust_store {
            snapshot.load_trust_store(current)
        } else {
            Ok(current.clone())
        };
        let build_update = |stores: Result<Stores, TlsConfigError>,
                            snapshot: TlsSnapshot|
         -> Result<TlsUpdate<T>, TlsConfigError> {
            let stores = stores?;
            java_options::check_listener(listener.config, listener.name)?;
            let tls = T::build(&|key| listener.value_of(key), &stores)?;
            if is_serving {
                self.check_replacement(listener, &stores, T::REQUIRES_SAME_NAMES)?;
            }
            Ok(TlsUpdate {
                tls,
                stores,
                snapshot,
            })
        };
        let merged = key
            .clone()
            .and_then(|key| Ok(key.with_trust_store_of(trust.as_ref().map_err(Clone::clone)?)));
        build_update(merged, snapshot.clone()).map_err(|reason| {
            // One bad store must not hold back the other: removing a compromised CA cannot wait for a key store.
            let mut with_old_key_store = snapshot.clone();
            let mut with_old_trust_store = snapshot.clone();
            with_old_key_store.key_store = applied.key_store.clone();
            with_old_trust_store.trust_store = applied.trust_store.clone();
            let fallbacks = (has_new_key_store && has_new_trust_store)
                .then_some([(trust, with_old_key_store), (key, with_old_trust_store)]);
            let mut fallbacks = fallbacks.into_iter().flatten();
            let partial =
                fallbacks.find_map(|(stores, snapshot)| build_update(stores, snapshot).ok());
            ReloadFailure {
                reason,
                partial_update: partial.map(Box::new),
            }
        })
    }

    fn check_replacement(
        &self,
        listener: &ListenerTlsSettings<'_>,
        new: &Stores,
        requires_same_names: bool,
    ) -> Result<(), Error> {
        if requires_same_names {
            new.check_names(&self.stores, &|key| listener.value_of(key))?;
        }
        new.check_dates(&self.stores, UnixTime::now())?;
        if listener.is_inter_node() {
            new.check_between_nodes(&self.stores, &|key| listener.value_of(key), UnixTime::now())?;
        }
        Ok(())
    }
}

impl<T: TlsConfig> ReloadableTls<T> {
    fn new(
        config: &NodeConfig,
        references: &Arc<ProviderReferences>,
        name: &str,
    ) -> Result<ReloadableTls<T>, ListenerTlsError> {
        let listener = ListenerTlsSettings {
            config,
            references,
            name,
        };
        let applied_snapshot = listener.snapshot();
        let load = || -> Result<(T, Stores), TlsConfigError> {
            let stores = applied_snapshot
                .load_trust_store(&applied_snapshot.load_key_store(&Stores::default())?)?;
            Ok((T::build(&|key| listener.value_of(key), &stores)?, stores))
        };
        let (tls, stores) = load().map_err(|source| ListenerTlsError {
            listener: name.to_owned(),
            source: Box::new(source),
        })?;
        if !tls.unsupported_authorities().is_empty() {
            let all = tls.unsupported_authorities().join(", ");
            warn!(
                listener = name,
                "certificates issued by these CAs in the trust store are rejected, because their key types are \
                 unsupported: {all}"
            );
        }
        Ok(ReloadableTls {
            listener: name.to_owned(),
            references: references.clone(),
            active: ArcSwap::from_pointee(tls),
            state: Mutex::new(ReloadState {
                applied_snapshot,
                stores,
                failed_snapshot: None,
                logged_warnings: BTreeSet::new(),
            }),
        })
    }

    fn state(&self) -> MutexGuard<'_, ReloadState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn settings<'a>(&'a self, config: &'a NodeConfig) -> ListenerTlsSettings<'a> {
        ListenerTlsSettings {
            config,
            references: &self.references,
            name: &self.listener,
        }
    }

    fn is_affected_by(&self, config: &NodeConfig) -> bool {
        !self
            .settings(config)
            .snapshot()
            .has_same_settings(&self.state().applied_snapshot)
    }

    /// Checks a dynamic configuration change before it is stored.
    fn validate_change(&self, config: &NodeConfig) -> Result<(), TlsConfigError> {
        let listener = self.settings(config);
        let snapshot = listener.snapshot();
        let mut state = self.state();
        if snapshot == state.applied_snapshot {
            return Ok(());
        }
        let Err(ReloadFailure {
            reason,
            partial_update,
        }) = state.prepare_update::<T>(&listener, &snapshot, true)
        else {
            // Setting a location to its current value requests a reload, so the next poll must not be skipped.
            state.failed_snapshot = None;
            return Ok(());
        };
        // A bad file is no reason to reject a change that concerns only the other store.
        let covers_change = partial_update
            .is_some_and(|partial_update| partial_update.snapshot.has_same_settings(&snapshot));
        if covers_change && !snapshot.has_same_settings(&state.applied_snapshot) {
            Ok(())
        } else {
            Err(reason)
        }
    }

    /// Applies changed settings and files. A store that cannot be used is retried until it works or changes again.
    fn reload(&self, config: &NodeConfig, should_log: bool, is_serving: bool) {
        let listener = self.settings(config);
        let snapshot = listener.snapshot();
        let mut state = self.state();
        let failed = state
            .failed_snapshot
            .take()
            .filter(|(failed, _)| *failed == snapshot);
        if snapshot == state.applied_snapshot {
            return;
        }
        let polls = failed.map_or(0, |(_, polls)| polls) + 1;
        if polls <= POLLS_BEFORE_WARNING || polls.is_multiple_of(POLLS_BETWEEN_RETRIES) {
            match state.prepare_update(&listener, &snapshot, is_serving) {
                Ok(update) => return self.apply(update, &mut state, should_log),
                Err(ReloadFailure {
                    reason,
                    partial_update,
                }) => {
                    if let Some(update) = partial_update {
                        self.apply(*update, &mut state, should_log);
                    }
                    if polls == POLLS_BEFORE_WARNING && should_log {
                        warn!(
                            listener = self.listener,
                            "the previous store stays in use, because the new one cannot be used: {reason}"
                        );
                    }
                }
            }
        }
        state.failed_snapshot = Some((snapshot, polls));
    }

    fn apply(&self, update: TlsUpdate<T>, state: &mut ReloadState, should_log: bool) {
        let listener = &self.listener;
        let has_new_key_store = update.snapshot.key_store != state.applied_snapshot.key_store;
        let has_new_trust_store = update.stores.authorities() != state.stores.authorities();
        let leaf = update.tls.certificates().first().cloned();
        self.active.store(Arc::new(update.tls));
        state.applied_snapshot = update.snapshot;
        state.stores = update.stores;
        if let Some(leaf) = leaf.filter(|_| should_log && has_new_key_store) {
            let subject = &leaf.subject;
            let expiry_date = &leaf.end_date;
            info!(
                listener,
                "new certificate of {subject}, valid until {expiry_date}"
            );
        }
        if should_log && has_new_trust_store {
            let count = state.stores.authorities().len();
            info!(listener, "new trust store with {count} certificates");
        }
    }

    /// Warns about certificates that expire soon. Expired CAs are ignored, because trust stores often keep them.
    fn warn_of_expiry(&self, now_seconds: i64) {
        let tls = self.active.load();
        let mut state = self.state();
        let ReloadState {
            stores,
            logged_warnings,
            ..
        } = &mut *state;
        let authorities = stores
            .authorities()
            .iter()
            .filter(|c| c.expires_at > now_seconds);
        for certificate in tls.certificates().iter().chain(authorities) {
            let Certificate {
                subject,
                expires_at,
                end_date: expiry_date,
                ..
            } = certificate;
            let due_days = due_warning_days(expires_at - now_seconds);
            let due_days = due_days
                .filter(|days| logged_warnings.insert((*days, subject.clone(), *expires_at)));
            let listener = &self.listener;
            match due_days {
                None => {}
                Some(0) => warn!(
                    listener,
                    "the certificate of {subject} expired on {expiry_date}: clients will reject it"
                ),
                Some(days) => warn!(
                    listener,
                    "the certificate of {subject} expires on {expiry_date}, within {days} days"
                ),
            }
        }
    }
}

/// The warning that is due for a certificate that expires in this many seconds.
fn due_warning_days(seconds: i64) -> Option<i64> {
    EXPIRY_WARNING_DAYS
        .into_iter()
        .find(|days| seconds <= days * DAY_SECONDS)
}

/// All certificates of a node.
pub struct Certificates {
    /// In the order of `listeners`; `None` for a listener without TLS.
    listeners: Vec<Option<ReloadableTls<ServerTls>>>,
    /// For connections to other nodes; `None` if they do not use TLS.
    broker_client_tls: Option<ReloadableTls<ClientTls>>,
    controller_client_tls: Option<ReloadableTls<ClientTls>>,
    /// For `metrics.listener`, if it begins with `https://`.
    metrics: Option<ReloadableTls<ServerTls>>,
    references: Arc<ProviderReferences>,
}

/// The keys of `metrics.listener` are those of a listener with this name.
const METRICS_LISTENER_NAME: &str = "METRICS";

fn for_metrics(
    config: &NodeConfig,
    references: &Arc<ProviderReferences>,
) -> Option<ReloadableTls<ServerTls>> {
    let listener = config.get(keys::METRICS_LISTENER)?.trim();
    let has_tls = listener.to_ascii_lowercase().starts_with("https://");
    let loaded = has_tls.then(|| ReloadableTls::new(config, references, METRICS_LISTENER_NAME))?;
    // A failure here does not prevent startup.
    loaded.inspect_err(|reason| warn!("{reason}")).ok()
}

impl Certificates {
    /// Loads the stores at startup. `unresolved_properties` holds the properties before config providers were applied.
    pub fn read(
        config: &NodeConfig,
        unresolved_properties: Properties,
    ) -> Result<Certificates, ListenerTlsError> {
        java_options::check(config)?;
        let references = &Arc::new(ProviderReferences::new(unresolved_properties, config));
        let has_tls = |name: &str| {
            let protocol = config.security_protocols().get(name);
            matches!(
                protocol,
                Some(SecurityProtocol::Ssl | SecurityProtocol::SaslSsl)
            )
        };
        let listeners = config.listeners().iter().map(|listener| {
            let name = listener.endpoint.listener.as_str();
            if has_tls(name) {
                warn_if_trusting_public_cas(config, references, name);
            }
            has_tls(name)
                .then(|| ReloadableTls::new(config, references, name))
                .transpose()
        });
        let client_tls = |name: &str| {
            has_tls(name)
                .then(|| ReloadableTls::new(config, references, name))
                .transpose()
        };
        let controllers = config.controller_listener_names().first();
        // A controller sends no requests to brokers: its configuration may lack the keys of their listener.
        let broker_client_tls = match client_tls(config.inter_broker_listener()) {
            Err(_) if !config.is_broker() => None,
            loaded => loaded?,
        };
        Ok(Certificates {
            listeners: listeners.collect::<Result<_, ListenerTlsError>>()?,
            broker_client_tls,
            controller_client_tls: controllers.map_or(Ok(None), |name| client_tls(name))?,
            metrics: for_metrics(config, references),
            references: references.clone(),
        })
    }

    /// The value of a listener's TLS setting, with references to files resolved again.
    pub fn setting(
        &self,
        config: &NodeConfig,
        name: &str,
        key: &str,
    ) -> Result<Option<String>, TlsConfigError> {
        java_options::check_listener(config, name)?;
        let listener = ListenerTlsSettings {
            config,
            references: &self.references,
            name,
        };
        listener
            .value_of(key)
            .map(|value| listener.resolve_current(key, value))
            .transpose()
    }

    /// The current configuration of a listener.
    pub fn for_listener(&self, index: usize) -> Option<Arc<ServerTls>> {
        Some(self.listeners[index].as_ref()?.active.load_full())
    }

    /// For `metrics.listener`.
    pub fn for_metrics(&self) -> Option<Arc<ServerTls>> {
        Some(self.metrics.as_ref()?.active.load_full())
    }

    fn server_configs(&self) -> impl Iterator<Item = &ReloadableTls<ServerTls>> {
        self.listeners.iter().flatten().chain(&self.metrics)
    }

    /// For a connection to another node; `None` without TLS.
    pub fn for_peer(&self, channel: PeerChannel) -> Option<Arc<ClientTls>> {
        let tls = if channel.is_to_controller() {
            &self.controller_client_tls
        } else {
            &self.broker_client_tls
        };
        Some(tls.as_ref()?.active.load_full())
    }

    pub fn is_empty(&self) -> bool {
        self.server_configs().next().is_none()
            && self.broker_client_tls.is_none()
            && self.controller_client_tls.is_none()
    }

    /// Checks a dynamic configuration change for the listeners that it affects. A change that sets the current values
    /// again affects none: it requests a reload, so all files are checked.
    pub fn validate_change(&self, config: &NodeConfig) -> Result<(), TlsConfigError> {
        // This also covers the console and the registry, which build their own configurations.
        java_options::check(config).map_err(|error| *error.source)?;
        let clients = || {
            self.broker_client_tls
                .iter()
                .chain(&self.controller_client_tls)
        };
        let is_reload = !self.server_configs().any(|tls| tls.is_affected_by(config))
            && !clients().any(|tls| tls.is_affected_by(config));
        let mut servers = self
            .server_configs()
            .filter(|tls| is_reload || tls.is_affected_by(config));
        servers.try_for_each(|tls| tls.validate_change(config))?;
        let mut clients = clients().filter(|tls| is_reload || tls.is_affected_by(config));
        clients.try_for_each(|tls| tls.validate_change(config))
    }

    pub fn reload(&self, config: &NodeConfig, now_seconds: i64, is_serving: bool) {
        for tls in self.server_configs() {
            tls.reload(config, true, is_serving);
            tls.warn_of_expiry(now_seconds);
        }
        for tls in self
            .broker_client_tls
            .iter()
            .chain(&self.controller_client_tls)
        {
            // If this node has a listener with this name, that listener has already logged the change.
            let should_log = !self.has_listener(&tls.listener);
            tls.reload(config, should_log, is_serving);
            if should_log {
                tls.warn_of_expiry(now_seconds);
            }
        }
    }

    /// The certificates that listeners present, for the expiry metrics.
    pub fn presented_certificates(&self) -> Vec<ListenerCertificate> {
        let presented = |tls: &ReloadableTls<ServerTls>| {
            let describe = |certificate: &Certificate| ListenerCertificate {
                listener: tls.listener.clone(),
                subject: certificate.subject.clone(),
                expires_at: certificate.expires_at,
            };
            let certificates = tls.active.load_full();
            let presented = certificates.certificates().iter().map(describe);
            presented.collect::<Vec<_>>()
        };
        self.listeners
            .iter()
            .flatten()
            .flat_map(presented)
            .collect()
    }

    fn has_listener(&self, name: &str) -> bool {
        let mut listeners = self.listeners.iter().flatten();
        listeners.any(|tls| tls.listener == name)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    static IS_FAILING: AtomicBool = AtomicBool::new(false);

    /// A configuration that fails to build for a reason that no snapshot reflects, like a read without free file
    /// descriptors.
    struct FlakyTlsConfig;

    impl TlsConfig for FlakyTlsConfig {
        const REQUIRES_SAME_NAMES: bool = false;

        fn build(_: Keys<'_>, _: &Stores) -> Result<FlakyTlsConfig, Error> {
            if IS_FAILING.load(Ordering::Relaxed) {
                Err(Error::NoSystemRoots)
            } else {
                Ok(FlakyTlsConfig)
            }
        }

        fn certificates(&self) -> &[Certificate] {
            &[]
        }
    }

    fn config(client_auth: &str) -> NodeConfig {
        let text = format!(
            "process.roles=broker\nnode.id=1\ncontroller.quorum.voters=2@localhost:9093\n\
             controller.listener.names=CONTROLLER\nssl.client.auth={client_auth}"
        );
        let properties = Properties::parse(text.as_bytes()).expect("valid syntax");
        NodeConfig::from_properties(&properties)
            .expect("valid settings")
            .0
    }

    #[test]
    fn a_failed_reload_is_retried_periodically_and_on_request() {
        let initial = config("none");
        let references = Arc::new(ProviderReferences::new(Properties::default(), &initial));
        let current =
            ReloadableTls::<FlakyTlsConfig>::new(&initial, &references, "SSL").expect("it builds");
        let poll = |config: &NodeConfig, count| {
            (0..count).for_each(|_| current.reload(config, false, true))
        };
        for (config, is_requested) in [(config("requested"), false), (config("required"), true)] {
            IS_FAILING.store(true, Ordering::Relaxed);
            poll(&config, 3 * POLLS_BETWEEN_RETRIES);
            assert!(current.is_affected_by(&config));
            IS_FAILING.store(false, Ordering::Relaxed);
            if is_requested {
                assert_eq!(current.validate_change(&config), Ok(()));
            }
            poll(
                &config,
                if is_requested {
                    1
                } else {
                    POLLS_BETWEEN_RETRIES
                },
            );
            assert!(!current.is_affected_by(&config));
        }
    }

    #[test]
    fn four_warnings_precede_the_expiry_of_a_certificate() {
        let days = |days: i64| due_warning_days(days * DAY_SECONDS + 1);
        assert_eq!(
            [40, 30, 29, 7, 6, 1, 0, -5].map(days),
            [
                None,
                None,
                Some(30),
                Some(30),
                Some(7),
                Some(7),
                Some(1),
                Some(0)
            ]
        );
    }
}
