//! The keys `schema.registry.*`, and the logins of a registry that runs outside a broker.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use milena_auth::OAUTHBEARER;
use milena_auth::oauth::UserToken;
use milena_client::{ClientConfig, Error};
use milena_config::{TLS_STORES, Url};
use milena_http_client::Tls;
use milena_tls::ServerTls;
use milena_web::{Address, CurrentTls, TrustedProxies};

use super::access::{LoginFuture, Users};
use super::login::{Credentials, Login};
use super::topic;
use crate::rules::Level;

type Keys = BTreeMap<String, String>;
type TlsKeys = Arc<dyn Fn(&str) -> Option<String> + Send + Sync>;

/// How a registry runs.
#[derive(Clone)]
pub struct Settings {
    pub(super) listener: Address,
    pub(super) advertised: Option<String>,
    /// The name of this machine, for a listener on all of its addresses.
    pub(super) host: String,
    pub(super) hosts: Vec<String>,
    pub(super) proxies: TrustedProxies,
    pub(super) topic: String,
    pub(super) replication_factor: i16,
    pub(super) group: String,
    pub(super) level: Level,
    pub(super) client: ClientConfig,
    pub(super) audit: Option<super::Audit>,
    pub(super) request_memory_max: usize,
    tls: TlsKeys,
}

impl Settings {
    /// The keys that [`Settings::new`] reads, without the prefix `schema.registry.`.
    pub const KEYS: [&str; 8] = [
        "listener",
        "advertised.listener",
        "hosts",
        "proxies",
        "topic",
        "topic.replication.factor",
        "group.id",
        "compatibility.level",
    ];

    /// Reads the settings from `keys`. `tls` returns the `ssl.*` keys of the listener, `client` is the registry's own
    /// connection to the cluster, and `host` is the name of this machine.
    pub fn new(
        keys: &Keys,
        tls: &dyn Fn(&str) -> Option<String>,
        mut client: ClientConfig,
        host: &str,
    ) -> Result<Settings, String> {
        let get = |key: &str| {
            let value = keys.get(&format!("schema.registry.{key}"));
            value.map(|it| it.trim()).filter(|it| !it.is_empty())
        };
        let invalid = |key: &str, reason: &dyn ToString| {
            let value = get(key).unwrap_or_default();
            let reason = reason.to_string();
            format!("schema.registry.{key}={value}: {reason}")
        };
        let listener = get("listener").unwrap_or("localhost:8081").parse();
        let advertised = get("advertised.listener").map(|it| it.trim_end_matches('/'));
        if let Some(Err(error)) = advertised.map(Url::parse) {
            return Err(invalid("advertised.listener", &error));
        }
        let factor = get("topic.replication.factor").unwrap_or("3").parse();
        let factor = factor.ok().filter(|it| *it > 0);
        let level = Level::parse(get("compatibility.level").unwrap_or("BACKWARD"));
        let hosts = get("hosts").into_iter().flat_map(|it| it.split(','));
        let proxies = get("proxies").into_iter().flat_map(|it| it.split(','));
        let extra_keys = ["ssl.enabled.protocols", "ssl.cipher.suites"];
        let tls_keys = TLS_STORES.into_iter().chain(extra_keys);
        let tls: BTreeMap<_, _> = tls_keys.filter_map(|key| Some((key, tls(key)?))).collect();
        client.request_timeout = client.request_timeout.min(topic::REQUEST_TIMEOUT);
        client.connect_timeout = client.connect_timeout.min(topic::CONNECT_TIMEOUT);
        client.client_id.get_or_insert(topic::CLIENT_ID.into());
        Ok(Settings {
            listener: listener.map_err(|reason: String| invalid("listener", &reason))?,
            advertised: advertised.map(Into::into),
            host: host.into(),
            hosts: hosts.map(|it| it.trim().into()).collect(),
            proxies: TrustedProxies::parse(proxies.map(str::trim))
                .map_err(|reason| invalid("proxies", &reason))?,
            topic: get("topic").unwrap_or("_schemas").into(),
            replication_factor: factor
                .ok_or_else(|| invalid("topic.replication.factor", &"expected 1 to 32767"))?,
            group: get("group.id").unwrap_or("schema-registry").into(),
            level: level.map_err(|error| invalid("compatibility.level", &error))?,
            client,
            audit: None,
            request_memory_max: usize::MAX,
            tls: Arc::new(move |key| tls.get(key).cloned()),
        })
    }

    /// Refuses a request that would need more than half of the node's memory, which leaves the rest to the broker.
    pub fn with_memory_budget(mut self, bytes: u64) -> Settings {
        self.request_memory_max = usize::try_from(bytes / 2).unwrap_or(usize::MAX);
        self
    }

    /// Writes changes and denials to an audit log.
    pub fn with_audit(mut self, audit: Option<super::Audit>) -> Settings {
        self.audit = audit;
        self
    }

    /// Takes the listener's stores from `current` whenever they are loaded. If it fails, the initial value applies.
    pub fn with_current_tls(
        mut self,
        current: impl Fn(&str) -> Result<Option<String>, String> + Send + Sync + 'static,
    ) -> Settings {
        let initial = self.tls;
        self.tls = Arc::new(move |key| {
            let current = TLS_STORES.contains(&key).then(|| current(key).ok());
            current.flatten().unwrap_or_else(|| initial(key))
        });
        self
    }

    pub(super) fn server_tls(&self) -> Result<Option<CurrentTls>, String> {
        let keys = self.tls.clone();
        let load = move || {
            let tls = ServerTls::new(&*keys, &|path| std::fs::read(path));
            tls.map_err(String::from)
        };
        let tls = self.listener.tls.then(|| milena_web::reloading_tls(load));
        tls.transpose()
    }

    /// Verifies the writer's certificate with the listener's trust store.
    pub(super) fn peer_tls(&self) -> Tls {
        let keys = self.tls.clone();
        Tls::from_keys(move |key| key.contains("truststore").then(|| keys(key)).flatten())
    }
}

const TOKEN_MODULE: &str = "oauthbearer.OAuthBearerLoginModule";

/// Logs users in at any Kafka cluster, with the protocol of the registry's own client. Passwords also use its mechanism.
pub struct ClusterUsers {
    /// The client's properties without its credentials.
    properties: Keys,
    /// The JAAS module, if the cluster has users.
    module: Option<&'static str>,
}

impl ClusterUsers {
    pub fn new(client_properties: &Keys) -> Result<ClusterUsers, String> {
        let get = |key: &str| {
            client_properties
                .get(key)
                .map(|it| it.trim().to_uppercase())
        };
        let has_sasl = get("security.protocol").is_some_and(|it| it.starts_with("SASL"));
        let module =
            match get("sasl.mechanism").as_deref() {
                _ if !has_sasl => None,
                Some("PLAIN") => Some("plain.PlainLoginModule"),
                Some("SCRAM-SHA-256" | "SCRAM-SHA-512") => Some("scram.ScramLoginModule"),
                Some(OAUTHBEARER) => Some(TOKEN_MODULE),
                _ => return Err(
                    "sasl.mechanism must be PLAIN, SCRAM or OAUTHBEARER, so that users can log in"
                        .into(),
                ),
            };
        let mut properties = client_properties.clone();
        // With its login handler, a user's connection would fetch the registry's own token.
        let own = ["sasl.jaas.config", "sasl.login.", "ssl.key"];
        properties.retain(|key, _| !own.iter().any(|prefix| key.starts_with(prefix)));
        Ok(ClusterUsers { properties, module })
    }

    async fn log_in_with_password(&self, user: &str, password: &str) -> Result<Login, Error> {
        let module = self.module.filter(|it| *it != TOKEN_MODULE);
        let module = module.ok_or_else(|| Login::rejection("a token is required"))?;
        let properties = self.with_module(module, &[("username", user), ("password", password)]);
        Login::verify(ClientConfig::new(&properties)?, Some(user), None).await
    }

    async fn log_in_with_token(&self, token: &str) -> Result<Login, Error> {
        // A listener that accepts unsigned tokens may be private, so the operator must have chosen this mechanism.
        let parsed = UserToken::parse(token)
            .filter(|it| it.has_signature() || self.module == Some(TOKEN_MODULE));
        let parsed = parsed.ok_or_else(|| Login::rejection("the token is not signed"))?;
        let claim = self.properties.get("sasl.oauthbearer.sub.claim.name");
        let user = parsed
            .text_claim(claim.map_or("sub", |it| it.trim()))
            .unwrap_or_default();
        let mut properties = self.with_module(TOKEN_MODULE, &[("accessToken", token)]);
        properties.insert("sasl.mechanism".into(), OAUTHBEARER.into());
        Login::verify(ClientConfig::new(&properties)?, Some(&user), Some(token)).await
    }

    fn with_module(&self, module: &str, options: &[(&str, &str)]) -> Keys {
        let mut line = format!("org.apache.kafka.common.security.{module} required");
        for (name, value) in options {
            let escaped = value.replace('\\', "\\\\").replace('"', "\\\"");
            line += &format!(r#" {name}="{escaped}""#);
        }
        let mut properties = self.properties.clone();
        properties.insert("sasl.jaas.config".into(), line + ";");
        properties
    }
}

impl Users for ClusterUsers {
    fn has_users(&self) -> bool {
        self.module.is_some()
    }

    fn has_acls(&self) -> bool {
        true
    }

    fn has_tokens(&self) -> bool {
        self.has_users()
    }

    fn log_in<'a>(&'a self, credentials: Option<&'a Credentials>, _: IpAddr) -> LoginFuture<'a> {
        Box::pin(async move {
            match credentials {
                Some(Credentials::Password { user, password }) => {
                    self.log_in_with_password(user, password).await
                }
                Some(Credentials::Token(token)) => self.log_in_with_token(token).await,
                None => Login::verify(ClientConfig::new(&self.properties)?, None, None).await,
            }
        })
    }
}
