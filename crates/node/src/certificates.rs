//! The TLS configuration of this node's listeners and connections. It is read at the start, and again when configuration keys or
//! certificate files change. Open connections keep the configuration that they began with.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use arc_swap::ArcSwap;
use milena_broker::{Lane, ShownCertificate};
use milena_config::{NodeConfig, SecurityProtocol, TLS_STORES};
use milena_tls::{Certificate, ClientTls, ServerTls, Stores};
use tokio_rustls::rustls::pki_types::UnixTime;
use tracing::{info, warn};

use crate::edge::Edge;

/// How often keys and files are checked for changes.
const PAUSE: Duration = Duration::from_secs(1);
/// A new key and its certificate may be written one after the other. So a new configuration is tried this often before the log says
/// that it can't be used.
const TRIES: u32 = 5;
const DAY_SECONDS: i64 = 24 * 60 * 60;
/// The log warns this many days before a certificate expires.
const WARNINGS: [i64; 4] = [0, 1, 7, 30];

const FILES: [&str; 2] = ["ssl.keystore.location", "ssl.truststore.location"];
/// Keys that change the TLS configuration, beside those of the stores.
const KEYS: [&str; 6] = [
    "ssl.client.auth",
    "ssl.enabled.protocols",
    "ssl.cipher.suites",
    "ssl.endpoint.identification.algorithm",
    "ssl.engine.factory.class",
    "ssl.principal.mapping.rules",
];

/// A listener's keys, as the configuration has them now.
struct Listener<'a> {
    config: &'a NodeConfig,
    name: &'a str,
}

impl Listener<'_> {
    fn key(&self, key: &str) -> Option<String> {
        let own = format!("listener.name.{}.{key}", self.name.to_lowercase());
        let logs_in =
            self.config.security_protocols().get(self.name) == Some(&SecurityProtocol::SaslSsl);
        if key == "ssl.client.auth" && logs_in {
            // As in Kafka, a listener with SASL asks for certificates only where it has a key of its own that says so.
            return self.config.originals().get(&own).cloned();
        }
        self.config.at_listener(self.name, key)
    }

    fn is_between_nodes(&self) -> bool {
        let mut controllers = self.config.controller_listener_names().iter();
        self.name == self.config.inter_broker_listener()
            || controllers.any(|name| name == self.name)
    }

    fn make<T: TlsConfig>(&self) -> Result<(T, Stores), String> {
        Ok((T::make(self)?, Stores::new(&|key| self.key(key), &read)?))
    }

    /// Warns where clients need a certificate, and any public authority may have signed it.
    fn warn_of_public_trust(&self) {
        let asks = self
            .key("ssl.client.auth")
            .is_some_and(|auth| auth != "none");
        let trust = ["ssl.truststore.location", "ssl.truststore.certificates"];
        if asks && trust.iter().all(|key| self.key(key).is_none()) {
            warn!(
                listener = self.name,
                "no ssl.truststore.location is set: every client with a certificate of a public authority is accepted"
            );
        }
    }

    /// All keys and files that the configuration is made of. It has passwords, so it must not be logged.
    fn source(&self) -> Source {
        let stamp = |key: &&str| {
            let file = fs::metadata(self.key(key)?).ok()?;
            Some((file.ino(), file.len(), file.mtime(), file.mtime_nsec()))
        };
        Source {
            keys: TLS_STORES
                .iter()
                .chain(&KEYS)
                .map(|key| self.key(key))
                .collect(),
            files: FILES.iter().map(stamp).collect(),
        }
    }
}

#[derive(PartialEq)]
struct Source {
    keys: Vec<Option<String>>,
    files: Vec<Option<(u64, u64, i64, i64)>>,
}

/// The TLS configuration for accepted connections, or for those to other nodes.
trait TlsConfig: Sized {
    fn make(listener: &Listener<'_>) -> Result<Self, String>;
    fn certificates(&self) -> &[Certificate];
    fn unusable_authorities(&self) -> &[String] {
        &[]
    }
    fn check_successor_of(&self, _earlier: &Self, _listener: &Listener<'_>) -> Result<(), String> {
        Ok(())
    }
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    fs::read(path)
}

impl TlsConfig for ServerTls {
    fn make(listener: &Listener<'_>) -> Result<ServerTls, String> {
        ServerTls::new(&|key| listener.key(key), &read)
    }

    fn unusable_authorities(&self) -> &[String] {
        self.unusable_authorities()
    }

    fn certificates(&self) -> &[Certificate] {
        self.certificates()
    }

    fn check_successor_of(
        &self,
        earlier: &ServerTls,
        listener: &Listener<'_>,
    ) -> Result<(), String> {
        self.check_successor_of(earlier, &|key| listener.key(key))
    }
}

impl TlsConfig for ClientTls {
    fn make(listener: &Listener<'_>) -> Result<ClientTls, String> {
        ClientTls::new(&|key| listener.key(key), &read)
    }

    fn certificates(&self) -> &[Certificate] {
        self.certificates()
    }
}

/// The current TLS configuration of one listener.
struct Current<T> {
    /// In upper case.
    listener: String,
    now: ArcSwap<T>,
    state: Mutex<State>,
}

struct State {
    made_of: Source,
    /// A newer configuration that can't be used, and how often it was tried.
    tried: Option<(Source, u32)>,
    stores: Stores,
    /// The [`WARNINGS`] that were logged, each with the subject and end of its certificate.
    warned: BTreeSet<(i64, String, i64)>,
}

impl<T: TlsConfig> Current<T> {
    fn new(config: &NodeConfig, name: &str) -> Result<Current<T>, String> {
        let listener = Listener { config, name };
        let made_of = listener.source();
        let (made, stores) = listener
            .make::<T>()
            .map_err(|why| format!("listener {name}: {why}"))?;
        if let [_, ..] = made.unusable_authorities() {
            let all = made
                .unusable_authorities()
                .join(", ")
                .escape_debug()
                .to_string();
            warn!(
                listener = name,
                "clients are refused whose certificates these authorities of the trust store have signed, since their keys \
                 can't be used here: {all}"
            );
        }
        Ok(Current {
            listener: name.to_owned(),
            now: ArcSwap::from_pointee(made),
            state: Mutex::new(State {
                made_of,
                tried: None,
                stores,
                warned: BTreeSet::new(),
            }),
        })
    }

    /// Makes the configuration that the listener's keys ask for, if it may follow the current one.
    fn successor(&self, listener: &Listener<'_>, earlier: &Stores) -> Result<(T, Stores), String> {
        let (made, stores) = listener.make::<T>()?;
        made.check_successor_of(&self.now.load(), listener)?;
        stores.check_dates(earlier, UnixTime::now())?;
        if listener.is_between_nodes() {
            stores.check_between_nodes(earlier, UnixTime::now())?;
        }
        Ok((made, stores))
    }

    fn check(&self, config: &NodeConfig) -> Result<(), String> {
        let name = &self.listener;
        let listener = Listener { config, name };
        let state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        match listener.source() == state.made_of {
            true => Ok(()),
            false => self.successor(&listener, &state.stores).map(drop),
        }
    }

    /// Makes the configuration anew where keys or files have changed. Where the new one can't be used, the earlier one stays. Until the
    /// node serves any configuration may follow: the properties file may name stores that were replaced long ago.
    fn reload(&self, config: &NodeConfig, logs: bool, serves: bool) {
        let listener = Listener {
            config,
            name: &self.listener,
        };
        let source = listener.source();
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if source == state.made_of {
            state.tried = None;
            return;
        }
        let tries = match &state.tried {
            Some((tried, tries)) if *tried == source => *tries,
            _ => 0,
        };
        if tries >= TRIES {
            return;
        }
        let made = match serves {
            true => self.successor(&listener, &state.stores),
            false => listener.make(),
        };
        let name = &self.listener;
        match made {
            Ok((made, stores)) => {
                if let Some(own) = made.certificates().first().filter(|_| logs) {
                    let (subject, end) = (own.subject.escape_debug(), &own.end_date);
                    info!(
                        listener = name,
                        "new certificate of {subject}, valid until {end}"
                    );
                }
                self.now.store(Arc::new(made));
                (state.made_of, state.tried, state.stores) = (source, None, stores);
            }
            Err(why) => {
                if tries + 1 == TRIES && logs {
                    let why = why.escape_debug();
                    warn!(
                        listener = name,
                        "the earlier certificate stays, and so does the trust store, since the new stores can't be used: {why}"
                    );
                }
                state.tried = Some((source, tries + 1));
            }
        }
    }

    /// Warns where a certificate expires soon. Trust stores often keep authorities that expired long ago: those are passed over.
    fn warn(&self, now_seconds: i64) {
        let made = self.now.load();
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let State { stores, warned, .. } = &mut *state;
        let authorities = stores.authorities().iter().filter(|c| c.ends > now_seconds);
        for certificate in made.certificates().iter().chain(authorities) {
            let Certificate {
                subject,
                ends,
                end_date: end,
                ..
            } = certificate;
            let due = warning(ends - now_seconds);
            let due = due.filter(|days| warned.insert((*days, subject.clone(), *ends)));
            let (listener, subject) = (&self.listener, subject.escape_debug());
            match due {
                None => {}
                Some(0) => warn!(
                    listener,
                    "the certificate of {subject} expired on {end}: clients refuse it"
                ),
                Some(days) => warn!(
                    listener,
                    "the certificate of {subject} expires on {end}, within {days} days"
                ),
            }
        }
    }
}

/// The warning that is due for a certificate that expires in so many seconds.
fn warning(seconds: i64) -> Option<i64> {
    WARNINGS
        .into_iter()
        .find(|days| seconds <= days * DAY_SECONDS)
}

/// All certificates of a node.
pub struct Certificates {
    /// In the order of `listeners`; `None` where a listener has no TLS.
    listeners: Vec<Option<Current<ServerTls>>>,
    /// For connections to other nodes; `None` where they go without TLS.
    to_brokers: Option<Current<ClientTls>>,
    to_controllers: Option<Current<ClientTls>>,
    /// For `metrics.listener`, where it begins with `https://`.
    metrics: Option<Current<ServerTls>>,
}

/// The keys of `metrics.listener` are those of a listener with this name.
const METRICS: &str = "METRICS";

fn of_metrics(config: &NodeConfig) -> Option<Current<ServerTls>> {
    let listener = config.text("metrics.listener")?.trim();
    let has_tls = listener.to_ascii_lowercase().starts_with("https://");
    let made = has_tls.then(|| Current::new(config, METRICS))?;
    // The node starts without metrics, too.
    made.inspect_err(|why| warn!("{}", why.escape_debug())).ok()
}

impl Certificates {
    /// Reads them at the start. An error ends the start.
    pub fn read(config: &NodeConfig) -> Result<Certificates, String> {
        let has_tls = |name: &str| {
            let protocol = config.security_protocols().get(name);
            matches!(
                protocol,
                Some(SecurityProtocol::Ssl | SecurityProtocol::SaslSsl)
            )
        };
        let own = config.listeners().iter().map(|listener| {
            let name = listener.endpoint.listener.as_str();
            if has_tls(name) {
                Listener { config, name }.warn_of_public_trust();
            }
            has_tls(name)
                .then(|| Current::new(config, name))
                .transpose()
        });
        let to = |name: &str| {
            has_tls(name)
                .then(|| Current::new(config, name))
                .transpose()
        };
        let controllers = config.controller_listener_names().first();
        // A controller sends no requests to brokers: its configuration may lack the keys of their listener.
        let to_brokers = match to(config.inter_broker_listener()) {
            Err(_) if !config.is_broker() => None,
            made => made?,
        };
        Ok(Certificates {
            listeners: own.collect::<Result<_, String>>()?,
            to_brokers,
            to_controllers: controllers.map_or(Ok(None), |name| to(name))?,
            metrics: of_metrics(config),
        })
    }

    /// The current configuration of a listener.
    pub fn of_listener(&self, index: usize) -> Option<Arc<ServerTls>> {
        Some(self.listeners[index].as_ref()?.now.load_full())
    }

    /// For `metrics.listener`.
    pub fn of_metrics(&self) -> Option<Arc<ServerTls>> {
        Some(self.metrics.as_ref()?.now.load_full())
    }

    fn servers(&self) -> impl Iterator<Item = &Current<ServerTls>> {
        self.listeners.iter().flatten().chain(&self.metrics)
    }

    /// For a connection to another node; `None` without TLS.
    pub fn to_peer(&self, lane: Lane) -> Option<Arc<ClientTls>> {
        let kept = match lane.leads_to_controllers() {
            true => &self.to_controllers,
            false => &self.to_brokers,
        };
        Some(kept.as_ref()?.now.load_full())
    }

    fn are_none(&self) -> bool {
        self.servers().next().is_none()
            && self.to_brokers.is_none()
            && self.to_controllers.is_none()
    }

    /// Whether the TLS configuration that these keys ask for can be used.
    pub fn check(&self, config: &NodeConfig) -> Result<(), String> {
        for kept in self.servers() {
            kept.check(config)?;
        }
        for kept in self.to_brokers.iter().chain(&self.to_controllers) {
            kept.check(config)?;
        }
        Ok(())
    }

    fn reload(&self, config: &NodeConfig, now_seconds: i64, serves: bool) {
        for kept in self.servers() {
            kept.reload(config, true, serves);
            kept.warn(now_seconds);
        }
        for kept in self.to_brokers.iter().chain(&self.to_controllers) {
            // Where this node has a listener of this name, that one has logged already.
            let logs = !self.has_listener(&kept.listener);
            kept.reload(config, logs, serves);
            if logs {
                kept.warn(now_seconds);
            }
        }
    }

    /// All that listeners show, for those who watch their ends.
    fn shown(&self) -> Vec<ShownCertificate> {
        let shown = |kept: &Current<ServerTls>| {
            let of_listener = |certificate: &Certificate| ShownCertificate {
                listener: kept.listener.clone(),
                subject: certificate.subject.clone(),
                ends: certificate.ends,
            };
            let certificates = kept.now.load_full();
            let shown = certificates.certificates().iter().map(of_listener);
            shown.collect::<Vec<_>>()
        };
        self.listeners.iter().flatten().flat_map(shown).collect()
    }

    fn has_listener(&self, name: &str) -> bool {
        let mut listeners = self.listeners.iter().flatten();
        listeners.any(|kept| kept.listener == name)
    }
}

/// Makes the broker refuse a change of its configuration where the certificates can't be used.
pub fn check_changes_of(edge: &Arc<Edge>) {
    let itself = Arc::downgrade(edge);
    edge.broker.view.certify_by(Box::new(move |config| {
        let edge = itself.upgrade();
        edge.map_or(Ok(()), |edge| edge.certificates.check(config))
    }));
}

/// Takes the keys and files as they are now.
pub fn refresh(edge: &Edge) {
    let now_seconds = edge.clock.now().wall.0 / 1000;
    let (view, serves) = (&edge.broker.view, edge.serves());
    edge.certificates
        .reload(view.layers().current(), now_seconds, serves);
    view.counts.certificates.set(edge.certificates.shown());
}

/// Checks keys and files until the node stops.
pub async fn watch(edge: Arc<Edge>) {
    if edge.certificates.are_none() {
        return;
    }
    loop {
        refresh(&edge);
        tokio::time::sleep(PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_certificate_is_told_four_times() {
        let days = |days: i64| warning(days * DAY_SECONDS + 1);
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
