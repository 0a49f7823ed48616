//! The schema registry: inside a broker, and as the command `milena schema-registry`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use milena_client::{ClientConfig, Error};
use milena_config::{BrokerKey, keys};
use milena_config::{NodeConfig, Properties};
use milena_console::{Connector, NodeListener, SchemaSource};
use milena_node::{AuditSettings, AuditWriter, Clock, ReadyNode};
pub use milena_registry::service::Registry;
use milena_registry::service::{
    Audit, ClusterUsers, Credentials, Login, LoginFuture, Settings, Users,
};
use milena_tools::settings;

use crate::local::with_remedy_if_in_use;
use crate::log::Log;
use crate::node_tls;

type Keys = BTreeMap<String, String>;

const PREFIX: &str = "schema.registry.";
/// The listener's own TLS keys start with this.
const TLS_PREFIX: &str = "listener.name.schema-registry.";
const PORT_HINT: &str = "Choose another port with --override schema.registry.listener=HOST:PORT, or with that key in \
                          the properties file; --port does not move it.";
const USAGE: &str = "\
Runs a schema registry for any Kafka cluster.

USAGE: milena schema-registry --bootstrap-server HOST:PORT[,…] [--listener ADDRESS] [--command-config FILE]
                              [--override KEY=VALUE]…

  --listener        host:port or https://host:port (default: localhost:8081)
  --command-config  the registry's client properties, and any keys of --override
  --override        a client property, a key schema.registry.*, or a key listener.name.schema-registry.ssl.*
";

/// Logs users in at this node, in the same way as the console.
struct NodeUsers {
    connector: Connector,
    has_acls: bool,
}

impl Users for NodeUsers {
    fn has_users(&self) -> bool {
        // Without a listener for passwords, every login then fails.
        self.connector.requires_login() || self.connector.check_access().is_err()
    }

    fn has_acls(&self) -> bool {
        self.has_acls
    }

    fn has_tokens(&self) -> bool {
        self.connector.token_bytes_max() > 0
    }

    fn log_in<'a>(
        &'a self,
        credentials: Option<&'a Credentials>,
        address: IpAddr,
    ) -> LoginFuture<'a> {
        Box::pin(async move {
            self.connector.check_access().map_err(Error::Config)?;
            if let Some(credentials) = credentials {
                return self.connector.log_in(credentials, address).await;
            }
            let mut config = self.connector.anonymous_config()?;
            config.forwarding = Some(self.connector.forwarding_for(address, None));
            Ok(Login::anonymous(config))
        })
    }
}

/// Starts the registry if `schema.registry.listener` is set.
pub fn start(
    config: &NodeConfig,
    own_listeners: &[NodeListener],
    ready: &ReadyNode,
) -> Result<Option<Registry>, String> {
    let text = |key: BrokerKey<Option<String>>| config.get(key).unwrap_or_default().trim();
    if text(keys::SCHEMA_REGISTRY_LISTENER).is_empty() {
        return Ok(None);
    }
    let name = config.inter_broker_listener();
    let listener = own_listeners
        .iter()
        .find(|it| config.is_broker() && it.name == name);
    let listener = listener.ok_or("it needs a broker, and this node is a controller")?;
    let mut properties = match text(keys::SCHEMA_REGISTRY_CLIENT_CONFIG) {
        "" => inter_broker_properties(config, name),
        path => settings::load(Path::new(path))?.as_map().clone(),
    };
    let bootstrap = properties.entry("bootstrap.servers".into());
    bootstrap.or_insert_with(|| listener.advertised.to_string());
    let mut client = ClientConfig::new(&properties).map_err(|error| error.to_string())?;
    if text(keys::SCHEMA_REGISTRY_CLIENT_CONFIG).is_empty() {
        node_tls::follow_listener(&mut client, properties, ready.broker.clone(), name.into());
    }
    let address_overrides = own_listeners
        .iter()
        .map(|it| (it.advertised.clone(), it.local.clone()));
    client.address_overrides.extend(address_overrides);
    client.verifies_nodes = true;
    let connector = Connector::from_config(config, own_listeners, ready.broker.clone())?;
    let has_own_tls = config
        .originals()
        .keys()
        .any(|it| it.starts_with(TLS_PREFIX));
    let tls_listener = if has_own_tls {
        "schema-registry"
    } else {
        connector.tls_listener()
    };
    let tls = |key: &str| config.at_listener(tls_listener, key);
    let settings = Settings::new(config.originals(), &tls, client, &listener.advertised.host)?;
    let broker = ready.broker.clone();
    let tls_listener = tls_listener.to_owned();
    let settings = settings.with_current_tls(move |key| broker.tls_setting(&tls_listener, key));
    let settings = settings.with_audit(node_audit(ready));
    let settings = settings.with_memory_budget(ready.view.memory_budget_bytes());
    let has_acls = config.has_authorizer();
    Registry::start(
        settings,
        Arc::new(NodeUsers {
            connector,
            has_acls,
        }),
    )
    .inspect(|registry| ready.metrics.add(registry.metrics()))
    .map(Some)
    .map_err(|error| with_remedy_if_in_use(error, PORT_HINT))
}

fn node_audit(ready: &ReadyNode) -> Option<Audit> {
    let broker = ready.broker.clone();
    Some(Audit {
        log: broker.audit_log()?,
        now: Arc::new(move || broker.now()),
    })
}

/// The client properties with which this broker connects to the others.
fn inter_broker_properties(config: &NodeConfig, listener: &str) -> Keys {
    let mechanism = config.get(keys::SASL_MECHANISM_INTER_BROKER_PROTOCOL);
    let listener_prefix = format!("listener.name.{}.", listener.to_lowercase());
    let mechanism_prefix = format!("{listener_prefix}{}.", mechanism.to_lowercase());
    let mut properties = Keys::new();
    for prefix in ["", &listener_prefix, &mechanism_prefix] {
        let keys = without_prefix(config.originals(), prefix);
        properties.extend(keys.filter(|it| it.0.starts_with("ssl.") || it.0.starts_with("sasl.")));
    }
    properties.insert("sasl.mechanism".into(), mechanism.into());
    if let Some(protocol) = config.security_protocols().get(listener) {
        properties.insert("security.protocol".into(), protocol.name().into());
    }
    properties
}

fn without_prefix<'a>(keys: &'a Keys, prefix: &'a str) -> impl Iterator<Item = (String, String)> {
    let pairs = keys.iter();
    pairs.filter_map(move |(key, value)| Some((key.strip_prefix(prefix)?.into(), value.clone())))
}

/// Lets the console use the registry.
pub fn source(registry: &Registry) -> SchemaSource {
    SchemaSource::new(registry)
}

/// `milena schema-registry`.
pub fn main(args: &[String]) -> i32 {
    if args.iter().any(|arg| arg == "--help" || arg == "-h") {
        milena_tools::print_help(USAGE);
        return 0;
    }
    let failed = |reason: String, status| {
        milena_tools::err(format_args!("milena schema-registry: {reason}\n"));
        status
    };
    let keys = match parse(args) {
        Ok(keys) => keys,
        Err(reason) => return failed(reason, 2),
    };
    let log = Log::init();
    match start_standalone(&keys) {
        Ok((_audit_writer, registry)) => {
            let message = format!("The schema registry serves on {}", registry.url);
            let stopped = milena_tools::wait_for_stop(|| log.announcer()(&message));
            stopped.map_or_else(|error| failed(error.to_string(), 1), |()| 0)
        }
        Err(reason) => failed(
            with_remedy_if_in_use(reason, "Choose another port with --listener HOST:PORT."),
            1,
        ),
    }
}

fn parse(args: &[String]) -> Result<Keys, String> {
    let mut properties = Properties::default();
    let mut overrides = Vec::new();
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        let (flag, inline) = arg
            .split_once('=')
            .map_or((&**arg, None), |(flag, value)| (flag, Some(value)));
        let value = inline.or_else(|| args.next().map(String::as_str));
        let value = value.ok_or_else(|| format!("{flag} needs a value"));
        match flag {
            "--bootstrap-server" => overrides.push(format!("bootstrap.servers={}", value?)),
            "--listener" => overrides.push(format!("{PREFIX}listener={}", value?)),
            "--override" => overrides.push(value?.into()),
            "--command-config" => properties = settings::read(Path::new(value?))?,
            _ => return Err(format!("unknown option {flag}; see --help")),
        }
    }
    for text in overrides {
        properties
            .set_override(&text)
            .map_err(|error| error.to_string())?;
    }
    settings::resolve(&mut properties)?;
    let keys = properties.as_map().clone();
    if let Some((key, _)) =
        without_prefix(&keys, PREFIX).find(|it| !Settings::KEYS.contains(&&*it.0))
    {
        return Err(format!("{PREFIX}{key} is not a key of this command"));
    }
    if !keys.contains_key("bootstrap.servers") {
        return Err("--bootstrap-server is required".into());
    }
    Ok(keys)
}

fn start_standalone(keys: &Keys) -> Result<(Option<AuditWriter>, Registry), String> {
    let client = ClientConfig::new(keys).map_err(|error| error.to_string())?;
    let tls = |key: &str| {
        keys.get(&format!("{TLS_PREFIX}{key}"))
            .or(keys.get(key))
            .cloned()
    };
    let settings = Settings::new(keys, &tls, client, &milena_node::host_name())?;
    let (audit, writer) = start_audit(keys)?.unzip();
    let registry = Registry::start(
        settings.with_audit(audit),
        Arc::new(ClusterUsers::new(keys)?),
    )?;
    Ok((writer, registry))
}

fn start_audit(keys: &Keys) -> Result<Option<(Audit, AuditWriter)>, String> {
    let Some(settings) = AuditSettings::read(|key| keys.get(key).map(String::as_str))? else {
        return Ok(None);
    };
    let clock = Clock::start();
    let audit = Audit::standalone(move || clock.now());
    let writer = AuditWriter::start(settings, audit.log.clone(), clock, |_| {});
    Ok(Some((audit, writer.map_err(|error| error.to_string())?)))
}
