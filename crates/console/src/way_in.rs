//! How the console reaches its node: by which listener, and how a user logs in there. It is the way that any client would take.

use std::collections::BTreeMap;

use milena_client::{Address, Client, ClientConfig, Error};
use milena_config::{NodeConfig, SecurityProtocol, TLS_STORES};
use milena_tls::ServerTls;
use milena_web::CurrentTls;

/// Mechanisms by which somebody logs in with a name and a password, those first that don't show it to the server.
const BY_PASSWORD: [(&str, &str); 3] = [
    ("SCRAM-SHA-512", "scram.ScramLoginModule"),
    ("SCRAM-SHA-256", "scram.ScramLoginModule"),
    ("PLAIN", "plain.PlainLoginModule"),
];
const MODULES: &str = "org.apache.kafka.common.security";
/// The console's own name among listeners, for keys such as `listener.name.console.ssl.keystore.location`.
const CONSOLE: &str = "console";

/// A listener of this node that serves.
#[derive(Clone, Debug)]
pub struct Own {
    /// In upper case.
    pub name: String,
    /// What clients are told.
    pub advertised: Address,
    /// Where this process reaches it.
    pub local: Address,
}

impl Own {
    /// A listener by its name, with host and port that clients are told, and those that it is bound to.
    pub fn new(name: &str, told: &(String, u16), bound: (&str, u16)) -> Own {
        let host = match bound.0 {
            "" | "0.0.0.0" => "127.0.0.1",
            "::" => "::1",
            host => host,
        };
        Own {
            name: name.to_uppercase(),
            advertised: Address::new(told.0.clone(), told.1),
            local: Address::new(host, bound.1),
        }
    }
}

/// The listener that the console uses.
pub struct WayIn {
    own: Own,
    protocol: SecurityProtocol,
    /// Kafka's keys for a client, without a login.
    properties: BTreeMap<String, String>,
    /// Mechanisms of the listener by which somebody logs in with a password.
    mechanisms: Vec<&'static (&'static str, &'static str)>,
}

impl WayIn {
    /// A listener with users wins, so that no page shows more than a user may see. Among equal ones that between brokers wins: its addresses reach every node.
    pub fn of(config: &NodeConfig, own: &[Own]) -> Result<WayIn, String> {
        let protocol = |own: &&Own| config.security_protocols().get(&own.name).copied();
        let is_controller = |own: &&Own| config.controller_listener_names().contains(&own.name);
        let all: Vec<&Own> = own.iter().filter(|own| !is_controller(own)).collect();
        let has_users = |own: &&Own| protocol(own).is_some_and(SecurityProtocol::has_sasl);
        let is_plain = |own: &&Own| protocol(own) == Some(SecurityProtocol::Plaintext);
        let any_users = all.iter().any(has_users);
        let rank = |own: &&Own| {
            let passwords = !any_users || !mechanisms(config, &own.name).is_empty();
            let between = own.name == config.inter_broker_listener();
            (has_users(own), passwords, is_plain(own), between)
        };
        let best = all.into_iter().max_by_key(rank);
        let best = best.ok_or("the console needs a broker, and this node is a controller")?;
        let protocol = protocol(&best).unwrap_or(SecurityProtocol::Plaintext);
        let mechanisms = match protocol.has_sasl() {
            true => mechanisms(config, &best.name),
            false => Vec::new(),
        };
        if protocol.has_sasl() && mechanisms.is_empty() {
            return Err("users of this cluster have no passwords: the console wants a listener with SCRAM or PLAIN".into());
        }
        let wants_certificate = config.at_listener(&best.name, "ssl.client.auth");
        if protocol == SecurityProtocol::Ssl && wants_certificate.as_deref() == Some("required") {
            return Err("users of this cluster have certificates and no passwords: the console wants a listener with SCRAM or PLAIN".into());
        }
        Ok(WayIn {
            properties: properties(config, best, protocol),
            own: best.clone(),
            protocol,
            mechanisms,
        })
    }

    /// Whether somebody has to log in.
    pub fn has_users(&self) -> bool {
        self.protocol.has_sasl()
    }

    /// What tools are told as `--bootstrap-server`.
    pub fn address(&self) -> String {
        self.own.advertised.to_string()
    }

    /// How anybody connects where there are no users.
    pub fn anonymous(&self) -> Result<ClientConfig, Error> {
        self.client(self.properties.clone())
    }

    /// Finds the mechanism by which the broker lets this user in. The error is the first one's.
    pub async fn log_in(&self, user: &str, password: &str) -> Result<ClientConfig, Error> {
        let mut first = None;
        for (mechanism, module) in &self.mechanisms {
            let mut properties = self.properties.clone();
            properties.insert("sasl.mechanism".into(), (*mechanism).into());
            let line = format!(
                "{MODULES}.{module} required username={} password={};",
                quoted(user),
                quoted(password)
            );
            properties.insert("sasl.jaas.config".into(), line);
            let config = self.client(properties)?;
            let mut client = Client::new(config.clone(), milena_base::Prng::new(0));
            match client.connection(milena_client::Target::Any).await {
                Ok(_) => return Ok(config),
                Err(error @ Error::Login { .. }) => drop(first.get_or_insert(error)),
                Err(error) => return Err(error),
            }
        }
        Err(first.unwrap_or_else(|| Error::Config("nobody can log in here".into())))
    }

    fn client(&self, properties: BTreeMap<String, String>) -> Result<ClientConfig, Error> {
        let mut config = ClientConfig::new(&properties)?;
        let (told, here) = (self.own.advertised.clone(), self.own.local.clone());
        config.detours.insert(told, here);
        Ok(config)
    }

    /// The certificate that browsers are shown: the console's own, or that of the listener.
    pub fn certificate(&self, config: &NodeConfig) -> Result<CurrentTls, String> {
        let has_own = |key: &&str| {
            let own = format!("listener.name.{CONSOLE}.{key}");
            config.originals().contains_key(&own)
        };
        let listener = match TLS_STORES.iter().any(has_own) {
            true => CONSOLE,
            false => &self.own.name,
        };
        let keys: BTreeMap<&str, Option<String>> = TLS_STORES
            .into_iter()
            .chain(["ssl.enabled.protocols", "ssl.cipher.suites"])
            .map(|key| (key, config.at_listener(listener, key)))
            .collect();
        let make = move || {
            let key = |name: &str| keys.get(name).cloned().flatten();
            ServerTls::new(&key, &|path| std::fs::read(path)).map_err(String::from)
        };
        milena_web::renewed(make)
    }
}

fn mechanisms(config: &NodeConfig, listener: &str) -> Vec<&'static (&'static str, &'static str)> {
    let enabled = config.at_listener(listener, "sasl.enabled.mechanisms");
    let enabled = enabled.unwrap_or_default();
    let enabled: Vec<&str> = enabled.split(',').map(str::trim).collect();
    let mut known = BY_PASSWORD.iter().collect::<Vec<_>>();
    known.retain(|(name, _)| enabled.contains(name));
    known
}

fn properties(
    config: &NodeConfig,
    own: &Own,
    protocol: SecurityProtocol,
) -> BTreeMap<String, String> {
    let mut properties = BTreeMap::from([
        ("bootstrap.servers".into(), own.advertised.to_string()),
        ("client.id".into(), "milena-console".into()),
        ("security.protocol".into(), protocol.name().into()),
        // Somebody waits before a page.
        ("request.timeout.ms".into(), "15000".into()),
        ("default.api.timeout.ms".into(), "15000".into()),
        ("socket.connection.setup.timeout.ms".into(), "3000".into()),
    ]);
    // Whom this node trusts, the console trusts. It shows no certificate, since that would be the server's name.
    for key in TLS_STORES.iter().filter(|key| key.contains("truststore")) {
        if let Some(value) = config.at_listener(&own.name, key) {
            properties.insert((*key).into(), value);
        }
    }
    properties
}

/// As a value in a JAAS line.
fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}
