//! Runs the automatic balancer (`balancer.mode`) beside the active controller, as a client of the cluster.

use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use milena_admin::balance::automatic::{self, Host, Mode, Settings};
use milena_auth::{LocalBroker, listener_key};
use milena_base::{BrokerId, Prng};
use milena_client::{Address, Client, ClientConfig, Error};
use milena_config::{NodeConfig, Scope, SecurityProtocol, keys};
use milena_node::{LocalView, ReadyNode};

use crate::node_tls;

/// While the mode is off, the thread only reads two values in memory this often.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The balancer only acts as a client, so a panic restarts it after this time and does not stop the node.
const RESTART_DELAY: Duration = Duration::from_mins(1);

/// The balancer's thread. It starts no more moves once this is dropped.
pub struct Balancer(Arc<AtomicBool>);

impl Balancer {
    pub fn start(ready: &ReadyNode) -> io::Result<Balancer> {
        let is_stopped = Arc::new(AtomicBool::new(false));
        let node = Node {
            view: ready.view.clone(),
            broker: ready.broker.clone(),
            is_stopped: is_stopped.clone(),
        };
        thread::Builder::new()
            .name("balancer".into())
            .spawn(move || node.watch())?;
        Ok(Balancer(is_stopped))
    }
}

impl Drop for Balancer {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

struct Node {
    view: LocalView,
    broker: Arc<dyn LocalBroker>,
    is_stopped: Arc<AtomicBool>,
}

impl Node {
    fn watch(&self) {
        while !self.is_stopped.load(Ordering::Relaxed) {
            if catch_unwind(AssertUnwindSafe(|| self.run_if_active())).is_err() {
                tracing::error!(
                    "the automatic balancer panicked, and restarts in {} s",
                    RESTART_DELAY.as_secs()
                );
                thread::sleep(RESTART_DELAY);
            }
            thread::sleep(CHECK_INTERVAL);
        }
    }

    fn run_if_active(&self) {
        if self.is_active_controller() && self.settings().mode != Mode::Off {
            milena_client::run(automatic::run(self));
        }
    }
}

impl Host for Node {
    fn is_active_controller(&self) -> bool {
        !self.is_stopped.load(Ordering::Relaxed) && self.view.is_active_controller()
    }

    fn settings(&self) -> Settings {
        self.view.with_config(|config| Settings {
            mode: match config.get(keys::BALANCER_MODE) {
                "on-join" => Mode::OnJoin,
                "continuous" => Mode::Continuous,
                _ => Mode::Off,
            },
            settle_time: config.millis(keys::BALANCER_SETTLE_MS),
            broker_lost_time: config.millis(keys::BALANCER_BROKER_LOST_MS),
            throttle: config
                .get(keys::BALANCER_THROTTLE_BYTES_PER_SECOND)
                .unsigned_abs(),
        })
    }

    fn broker_epochs(&self) -> BTreeMap<BrokerId, Option<i64>> {
        self.view.broker_epochs()
    }

    fn client(&self) -> Result<Client, Error> {
        let (listener, mut properties) = self.view.with_config(|config| {
            (
                config.inter_broker_listener().to_owned(),
                inter_broker_properties(config),
            )
        });
        let addresses = self.view.broker_addresses(&listener).into_iter();
        let addresses: Vec<String> = addresses
            .map(|(host, port)| Address::new(host, port).to_string())
            .collect();
        if addresses.is_empty() {
            return Err(Error::Config(format!(
                "no running broker has the listener {listener}, which is this node's inter.broker.listener.name"
            )));
        }
        properties.insert("bootstrap.servers".into(), addresses.join(","));
        let seed = milena_node::seed().unwrap_or_default();
        let mut config = ClientConfig::new(&properties)?;
        config.verifies_nodes = true;
        node_tls::follow_listener(&mut config, properties, self.broker.clone(), listener);
        Ok(Client::new(config, Prng::new(seed)))
    }
}

/// The client properties with which this node connects to brokers.
pub fn inter_broker_properties(config: &NodeConfig) -> BTreeMap<String, String> {
    let listener = config.inter_broker_listener();
    let protocol = config.security_protocols().get(listener).copied();
    let mechanism = config.get(keys::SASL_MECHANISM_INTER_BROKER_PROTOCOL);
    let is_shared = |key: &&str| {
        let prefixes = ["ssl.", "sasl.oauthbearer.", "sasl.login.", "sasl.kerberos."];
        prefixes.iter().any(|prefix| key.starts_with(prefix))
            && !(key.starts_with("sasl.") && key.ends_with(".class"))
    };
    let shared = keys(Scope::Broker)
        .iter()
        .map(|key| key.name)
        .filter(is_shared);
    let mut properties: BTreeMap<String, String> = shared
        .filter_map(|key| Some((key.to_owned(), config.at_listener(listener, key)?)))
        .collect();
    let prefix = listener_key(listener, mechanism, "");
    let originals = config.originals().iter();
    properties.extend(
        originals.filter_map(|(key, value)| {
            Some((key.strip_prefix(&prefix)?.to_owned(), value.clone()))
        }),
    );
    let fixed = [
        (
            "security.protocol",
            protocol.unwrap_or(SecurityProtocol::Plaintext).name(),
        ),
        ("sasl.mechanism", mechanism),
        ("client.id", "milena-balancer"),
        ("default.api.timeout.ms", "20000"),
        ("request.timeout.ms", "10000"),
    ];
    properties.extend(fixed.map(|(key, value)| (key.to_owned(), value.to_owned())));
    properties
}
