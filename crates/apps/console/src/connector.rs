//! Chooses the listener through which the console connects to its node, and logs users in there like any client.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use milena_auth::{ForwardedClient, LocalBroker, OAUTHBEARER, PLAIN, Principal};
use milena_client::{Address, ClientConfig, Error, Forwarding};
use milena_config::{
    LOGIN_LISTENER, NoLoginListener, NodeConfig, PASSWORD_MECHANISMS, SecurityProtocol, TLS_STORES,
    keys,
};
use milena_registry::service::{Credentials, Login};
use milena_tls::ServerTls;
use milena_web::CurrentTls;

const LOGIN_MODULE_PACKAGE: &str = "org.apache.kafka.common.security";
/// The console's own name among listeners, for keys such as `listener.name.console.ssl.keystore.location`.
const CONSOLE_LISTENER_NAME: &str = "console";

/// A listener of this node that is serving.
#[derive(Clone, Debug)]
pub struct NodeListener {
    /// In upper case.
    pub name: String,
    pub advertised: Address,
    /// The address at which this process reaches it.
    pub local: Address,
}

impl NodeListener {
    /// Takes a listener's name, its advertised address and its bound address.
    pub fn new(name: &str, advertised: &(String, u16), bound: (&str, u16)) -> NodeListener {
        let (advertised_host, advertised_port) = advertised;
        let (bound_host, bound_port) = bound;
        let host = match bound_host {
            "" | "0.0.0.0" => "127.0.0.1",
            "::" => "::1",
            host => host,
        };
        NodeListener {
            name: name.to_uppercase(),
            advertised: Address::new(advertised_host.clone(), *advertised_port),
            local: Address::new(host, bound_port),
        }
    }
}

/// A listener that the console can use.
struct ListenerRoute {
    node_listener: NodeListener,
    protocol: SecurityProtocol,
    /// Kafka's keys for a client, without a login or a trust store.
    properties: BTreeMap<String, String>,
    is_inter_broker: bool,
    /// It is 0 without OAUTHBEARER.
    token_bytes_max: usize,
}

impl ListenerRoute {
    fn new(config: &NodeConfig, node_listener: &NodeListener) -> Result<ListenerRoute, String> {
        let protocol = protocol(config, node_listener);
        let name = &node_listener.name;
        if protocol.has_sasl()
            && !has_password_mechanism(config, name)
            && !is_chosen_for_tokens(config, name)
        {
            return Err(format!(
                "listener {name} has no password mechanism: the console needs a listener with SCRAM or PLAIN"
            ));
        }
        let client_auth = config.get_at_listener(name, keys::SSL_CLIENT_AUTH);
        if protocol == SecurityProtocol::Ssl && client_auth.as_deref() == Some("required") {
            return Err(format!(
                "listener {name} authenticates with certificates only: the console needs a listener with SCRAM or PLAIN"
            ));
        }
        Ok(ListenerRoute {
            properties: properties(node_listener, protocol),
            node_listener: node_listener.clone(),
            protocol,
            is_inter_broker: name == config.inter_broker_listener(),
            token_bytes_max: token_bytes_max(config, name),
        })
    }

    fn client_config(&self, properties: &BTreeMap<String, String>) -> Result<ClientConfig, Error> {
        let mut config = ClientConfig::new(properties)?;
        let advertised = self.node_listener.advertised.clone();
        let local = self.node_listener.local.clone();
        config.address_overrides.insert(advertised, local);
        config.verifies_nodes = true;
        Ok(config)
    }
}

/// The listeners that the console uses.
pub struct Connector {
    /// In order of preference, and never empty. Either all have users, or there is only one.
    routes: Vec<ListenerRoute>,
    broker: Arc<dyn LocalBroker>,
    /// Kept only if the users are anonymous and a listener may begin to require certificates.
    config: Option<NodeConfig>,
}

impl Connector {
    pub fn from_config(
        config: &NodeConfig,
        listeners: &[NodeListener],
        broker: Arc<dyn LocalBroker>,
    ) -> Result<Connector, String> {
        check_login_listener(config, &*broker)?;
        let routes = candidate_listeners(config, listeners)?.into_iter();
        let routes = routes.map(|listeners| ListenerRoute::new(config, listeners));
        let routes: Vec<ListenerRoute> = routes.collect::<Result<_, _>>()?;
        let has_tls = listeners
            .iter()
            .any(|listeners| protocol(config, listeners) == SecurityProtocol::Ssl);
        let may_require_certificates = has_tls && !routes[0].protocol.has_sasl();
        Ok(Connector {
            routes,
            broker,
            config: may_require_certificates.then(|| config.clone()),
        })
    }

    /// Returns the first listener that reaches every broker. Brokers come and go, so this is decided at each login.
    fn select_route(&self) -> &ListenerRoute {
        let mut routes = self.routes.iter();
        let reachable = routes.find(|route| {
            route.is_inter_broker || self.broker.reaches_every_broker(&route.node_listener.name)
        });
        reachable.unwrap_or(&self.routes[0])
    }

    /// Returns the client settings for a route, with the listener's current trust store. The console presents no
    /// certificate, because that would give it the node's principal.
    fn properties(&self, route: &ListenerRoute) -> Result<BTreeMap<String, String>, Error> {
        let mut properties = route.properties.clone();
        if matches!(
            route.protocol,
            SecurityProtocol::Ssl | SecurityProtocol::SaslSsl
        ) {
            for key in TLS_STORES
                .into_iter()
                .filter(|key| key.contains("truststore"))
            {
                let value = self
                    .broker
                    .tls_setting(&route.node_listener.name, key)
                    .map_err(Error::Config)?;
                properties.extend(value.map(|value| (key.to_owned(), value)));
            }
        }
        Ok(properties)
    }

    /// Whether users must log in.
    pub fn requires_login(&self) -> bool {
        self.routes[0].protocol.has_sasl()
    }

    /// Fails if a listener has begun to authenticate its clients, so that anonymous users must no longer be served.
    pub fn check_access(&self) -> Result<(), String> {
        let config = self.config.as_ref();
        config.map_or(Ok(()), |config| check_login_listener(config, &*self.broker))
    }

    /// The `--bootstrap-server` value for command lines.
    pub fn bootstrap_server(&self) -> String {
        self.select_route().node_listener.advertised.to_string()
    }

    /// The client configuration if there are no users.
    pub fn anonymous_config(&self) -> Result<ClientConfig, Error> {
        let route = self.select_route();
        route.client_config(&self.properties(route)?)
    }

    /// Makes brokers apply ACLs and write logs with the browser's address instead of this node's.
    pub fn forwarding_for(&self, browser_ip: IpAddr, user: Option<&str>) -> Forwarding {
        let anonymous = Principal::ANONYMOUS;
        let client = ForwardedClient {
            address: browser_ip,
            user: user.unwrap_or(anonymous.name()).to_owned(),
        };
        let broker = self.broker.clone();
        Forwarding(Arc::new(move || broker.sign_claim(&client)))
    }

    /// The size of the largest OAuth token with which a user can log in, or 0 if no listener accepts tokens.
    pub fn token_bytes_max(&self) -> usize {
        let routes = self.routes.iter().filter(|route| route.protocol.has_sasl());
        routes.map(|route| route.token_bytes_max).max().unwrap_or(0)
    }

    /// Logs in at the broker with a single attempt.
    pub async fn log_in(
        &self,
        credentials: &Credentials,
        browser_ip: IpAddr,
    ) -> Result<Login, Error> {
        let route = self.select_route();
        let listener = &route.node_listener.name;
        let (user, secret) = match credentials {
            Credentials::Password { user, password } => (user.clone(), password),
            // An invalid token is sent too, so that the broker logs why it is rejected.
            Credentials::Token(token) => (
                self.broker
                    .token_subject(listener, token)
                    .unwrap_or_default(),
                token,
            ),
        };
        let Some(mechanism) = self.broker.mechanism_for(listener, &user, secret) else {
            let reason = format!("listener {listener} no longer has SCRAM or PLAIN enabled");
            return Err(Error::Config(reason));
        };
        let token = (mechanism == OAUTHBEARER).then_some(secret.as_str());
        if token.is_none() && matches!(credentials, Credentials::Token(_)) {
            return Err(Login::rejection(
                "the listener does not accept this kind of token",
            ));
        }
        let mut properties = self.properties(route)?;
        properties.insert("sasl.mechanism".into(), mechanism.into());
        properties.insert(
            "sasl.jaas.config".into(),
            jaas_config(mechanism, &user, secret),
        );
        let mut config = route.client_config(&properties)?;
        config.forwarding = Some(self.forwarding_for(browser_ip, Some(&user)));
        Login::verify(config, Some(&user), token).await
    }

    /// The listener whose certificate an HTTPS listener uses by default.
    pub fn tls_listener(&self) -> &str {
        let mut routes = self.routes.iter();
        let has_tls = |route: &&ListenerRoute| route.protocol == SecurityProtocol::SaslSsl;
        &routes
            .find(has_tls)
            .unwrap_or(&self.routes[0])
            .node_listener
            .name
    }

    /// The certificate presented to browsers: the console's own, or that of the listener.
    pub fn certificate(&self, config: &NodeConfig) -> Result<CurrentTls, String> {
        let has_console_key = |key: &&str| {
            let prefixed = format!("listener.name.{CONSOLE_LISTENER_NAME}.{key}");
            config.originals().contains_key(&prefixed)
        };
        let listener = if TLS_STORES.iter().any(has_console_key) {
            CONSOLE_LISTENER_NAME
        } else {
            self.tls_listener()
        };
        let broker = self.broker.clone();
        let listener = listener.to_owned();
        let build = move || {
            let mut keys = BTreeMap::new();
            for key in TLS_STORES
                .into_iter()
                .chain(["ssl.enabled.protocols", "ssl.cipher.suites"])
            {
                keys.insert(key, broker.tls_setting(&listener, key)?);
            }
            let key = |name: &str| keys.get(name).cloned().flatten();
            ServerTls::new(&key, &|path| std::fs::read(path)).map_err(String::from)
        };
        milena_web::reloading_tls(build)
    }
}

/// Fails if users would bypass a listener's authentication. `ssl.client.auth` can be set while the node is running.
fn check_login_listener(config: &NodeConfig, broker: &dyn LocalBroker) -> Result<(), String> {
    let setting = |listener: Option<&str>, key: &str| {
        let tls_listener = listener.filter(|_| key.starts_with("ssl."));
        let current = tls_listener.and_then(|name| broker.tls_setting(name, key).ok());
        current.unwrap_or_else(|| config.setting(listener, key))
    };
    match NoLoginListener::find(setting) {
        Some(found) => Err(format!("{}. {}", found.reason(), NoLoginListener::REMEDY)),
        None => Ok(()),
    }
}

/// Returns the listeners to use, in order of preference. Listeners with users win, so that no page shows more than a
/// user may see. Among those the inter-broker listener is the last resort, because it often has only the nodes' users.
fn candidate_listeners<'a>(
    config: &NodeConfig,
    listeners: &'a [NodeListener],
) -> Result<Vec<&'a NodeListener>, String> {
    let is_controller =
        |listeners: &&NodeListener| config.controller_listener_names().contains(&listeners.name);
    let mut broker_listeners = listeners
        .iter()
        .filter(|listeners| !is_controller(listeners));
    let configured_name = config
        .get(keys::CONSOLE_LOGIN_LISTENER)
        .unwrap_or_default()
        .trim();
    if !configured_name.is_empty() {
        let found =
            broker_listeners.find(|listeners| listeners.name.eq_ignore_ascii_case(configured_name));
        let missing =
            || format!("{LOGIN_LISTENER}={configured_name} is not a broker listener of this node");
        return Ok(vec![found.ok_or_else(missing)?]);
    }
    let has_sasl = |listeners: &&NodeListener| protocol(config, listeners).has_sasl();
    let is_inter_broker =
        |listeners: &&NodeListener| listeners.name == config.inter_broker_listener();
    let with_sasl = broker_listeners.clone().filter(has_sasl);
    let mut usable: Vec<&NodeListener> = with_sasl
        .filter(|listeners| has_password_mechanism(config, &listeners.name))
        .collect();
    if !usable.is_empty() {
        usable.sort_by_key(is_inter_broker);
        return Ok(usable);
    }
    let is_plain =
        |listeners: &&NodeListener| protocol(config, listeners) == SecurityProtocol::Plaintext;
    let best = broker_listeners.max_by_key(|listeners| {
        (
            has_sasl(listeners),
            is_plain(listeners),
            is_inter_broker(listeners),
        )
    });
    let best = best.ok_or("the console needs a broker, but this node is only a controller")?;
    Ok(vec![best])
}

fn protocol(config: &NodeConfig, node_listener: &NodeListener) -> SecurityProtocol {
    let protocol = config.security_protocols().get(&node_listener.name);
    protocol.copied().unwrap_or(SecurityProtocol::Plaintext)
}

fn has_password_mechanism(config: &NodeConfig, listener: &str) -> bool {
    let enabled = config.get_at_listener(listener, keys::SASL_ENABLED_MECHANISMS);
    let enabled = enabled.unwrap_or_default();
    let mut enabled = enabled.split(',');
    enabled.any(|name| PASSWORD_MECHANISMS.contains(&name.trim()))
}

/// Whether the operator has named a listener at which users can log in with an OAuth token.
fn is_chosen_for_tokens(config: &NodeConfig, listener: &str) -> bool {
    let chosen = config.get(keys::CONSOLE_LOGIN_LISTENER).unwrap_or_default();
    chosen.trim().eq_ignore_ascii_case(listener) && token_bytes_max(config, listener) > 0
}

fn token_bytes_max(config: &NodeConfig, listener: &str) -> usize {
    let enabled = config.get_at_listener(listener, keys::SASL_ENABLED_MECHANISMS);
    if !enabled.unwrap_or_default().contains(OAUTHBEARER) {
        return 0;
    }
    let size = config.get_at_listener(listener, keys::SASL_SERVER_MAX_RECEIVE_SIZE);
    size.and_then(|it| it.trim().parse().ok()).unwrap_or(0)
}

fn properties(
    node_listener: &NodeListener,
    protocol: SecurityProtocol,
) -> BTreeMap<String, String> {
    BTreeMap::from([
        (
            "bootstrap.servers".into(),
            node_listener.advertised.to_string(),
        ),
        ("client.id".into(), "milena-console".into()),
        ("security.protocol".into(), protocol.name().into()),
        // A user is waiting for the page.
        ("request.timeout.ms".into(), "15000".into()),
        ("default.api.timeout.ms".into(), "15000".into()),
        ("socket.connection.setup.timeout.ms".into(), "3000".into()),
    ])
}

/// With OAUTHBEARER, the password is a token. The broker compares its subject with the user of the forwarded address.
fn jaas_config(mechanism: &str, user: &str, password: &str) -> String {
    let [user, password] = [user, password].map(jaas_quoted);
    let module = match mechanism {
        OAUTHBEARER => {
            format!("oauthbearer.OAuthBearerLoginModule required accessToken={password}")
        }
        PLAIN => format!("plain.PlainLoginModule required username={user} password={password}"),
        _ => format!("scram.ScramLoginModule required username={user} password={password}"),
    };
    format!("{LOGIN_MODULE_PACKAGE}.{module};")
}

/// Quotes a value for a JAAS configuration.
fn jaas_quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}
