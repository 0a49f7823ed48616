//! Java's system properties that Kafka's security reads: `-Dname=value` in `KAFKA_OPTS`. Scripts, unit files and
//! container images set them, so a node and the tools take them from there.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use milena_base::address::trim_brackets;

use crate::java::{split_list, trim};
use crate::proxy::Proxy;
use crate::value::Secret;
use crate::zookeeper_security::ZooKeeperSecurity;

const TRUST_STORE: &str = "javax.net.ssl.trustStore";
const TRUST_STORE_TYPE: &str = "javax.net.ssl.trustStoreType";
const PROXY_PORT: &str = "https.proxyPort";
/// Java's default for `https.proxyPort`.
const PROXY_PORT_DEFAULT: u16 = 443;

const ONLY_HTTPS_PROXY: &str = "only https URLs use a proxy, the one of -Dhttps.proxyHost";
const NO_PROXY_LOGIN: &str = "proxy authentication is not supported";
const USE_SSL_KEYS: &str = "use ssl.enabled.protocols and ssl.cipher.suites";
const NO_REVOCATION: &str = "certificates are not checked for revocation";
const USE_KRB5_CONF: &str = "set it in the file of -Djava.security.krb5.conf";
/// Properties that change how a JVM connects or whom it trusts, but have no effect here. A name that ends in a dot is a
/// prefix.
const UNSUPPORTED: &[(&str, &str)] = &[
    ("com.sun.net.ssl.checkRevocation", NO_REVOCATION),
    ("com.sun.security.enableCRLDP", NO_REVOCATION),
    ("http.proxyHost", ONLY_HTTPS_PROXY),
    ("http.proxyUser", NO_PROXY_LOGIN),
    ("https.cipherSuites", USE_SSL_KEYS),
    (
        "https.nonProxyHosts",
        "use -Dhttp.nonProxyHosts, as in Java",
    ),
    ("https.protocols", USE_SSL_KEYS),
    ("https.proxyUser", NO_PROXY_LOGIN),
    ("java.net.useSystemProxies", ONLY_HTTPS_PROXY),
    ("java.security.krb5.kdc", USE_KRB5_CONF),
    ("java.security.krb5.realm", USE_KRB5_CONF),
    ("java.security.properties", USE_SSL_KEYS),
    ("javax.net.ssl.keyStore", "use ssl.keystore.location"),
    (
        "jdk.certpath.",
        "certificate validation is not configurable",
    ),
    ("jdk.net.hosts.file", "the system resolves host names"),
    ("jdk.tls.", USE_SSL_KEYS),
    ("proxyHost", ONLY_HTTPS_PROXY),
    ("socksProxyHost", ONLY_HTTPS_PROXY),
    ("sun.security.krb5.debug", "set KRB5_TRACE=/dev/stderr"),
];

/// The trust store of TLS connections that have none configured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrustStore {
    pub location: String,
    pub password: Option<Secret>,
    /// `javax.net.ssl.trustStoreType`.
    pub kind: Option<String>,
}

/// A property that would matter to Apache Kafka and has no effect. It displays as a warning, without the value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IgnoredProperty {
    pub name: String,
    pub reason: &'static str,
}

impl fmt::Display for IgnoredProperty {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "-D{} in KAFKA_OPTS is ignored: {}",
            self.name, self.reason
        )
    }
}

/// The variables whose options reach the JVM of a broker that Kafka's scripts have started. A later one has precedence.
pub const JAVA_OPTION_VARIABLES: [&str; 5] = [
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "KAFKA_JMX_OPTS",
    "EXTRA_ARGS",
    "KAFKA_OPTS",
];

/// What was set, typed. `None` and an empty value differ where Kafka lets them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SystemProperties {
    /// `java.security.auth.login.config`: the JAAS file with sections such as `KafkaServer` and `KafkaClient`.
    pub login_config: Option<PathBuf>,
    /// `java.security.krb5.conf`; `None`: the system's.
    pub krb5_conf: Option<PathBuf>,
    /// `org.apache.kafka.sasl.oauthbearer.allowed.urls`: the only URLs that OAuth may ask. None, where it is not set.
    pub oauth_urls: Vec<String>,
    /// `org.apache.kafka.sasl.oauthbearer.allowed.files`: the only files that OAuth may read.
    pub oauth_files: Vec<PathBuf>,
    /// `org.apache.kafka.allowed.login.modules`: if it is set, no other JAAS module may be used.
    pub allowed_login_modules: Option<Vec<String>>,
    /// `org.apache.kafka.disallowed.login.modules`; `None`: Kafka's default.
    pub disallowed_login_modules: Option<Vec<String>>,
    /// ZooKeeper's own options, which begin with `zookeeper.`
    pub zookeeper: ZooKeeperSecurity,
    /// `javax.net.ssl.trustStore`, with its password and type.
    pub trust_store: Option<TrustStore>,
    /// `https.proxyHost`, `https.proxyPort` and `http.nonProxyHosts`: the proxy for requests to OAuth servers.
    pub https_proxy: Option<Proxy>,
    /// The argument of `-javaagent:…/kafka-agent-VERSION.jar`, which is the properties file of Strimzi's agent. It
    /// shows that the node runs under that operator.
    pub strimzi_agent: Option<PathBuf>,
    /// The properties to warn about.
    pub ignored: Vec<IgnoredProperty>,
}

impl SystemProperties {
    /// Reads `KAFKA_OPTS`. The files for logins can also be named in the other [`JAVA_OPTION_VARIABLES`].
    pub fn from_environment(variable: impl Fn(&str) -> Option<String>) -> SystemProperties {
        let mut applied = Vec::new();
        for name in JAVA_OPTION_VARIABLES {
            let mut options = variable(name).unwrap_or_default();
            // The JVM reads these two itself, and removes quotes. A shell expands the others, and keeps them.
            if matches!(name, "JAVA_TOOL_OPTIONS" | "JDK_JAVA_OPTIONS") {
                options.retain(|character| !matches!(character, '"' | '\''));
            }
            let options = options
                .split_whitespace()
                .filter(|option| SystemProperties::reads(name, option));
            applied.extend(options.map(str::to_owned));
        }
        SystemProperties::from_options(&applied.join(" "))
    }

    /// Whether an option is read from this variable. Those other than `KAFKA_OPTS` are often set for all Java programs of a
    /// machine, so a trust store or a proxy there does not apply.
    pub fn reads(variable: &str, option: &str) -> bool {
        variable == "KAFKA_OPTS"
            || option.starts_with("-Djava.security.auth.login.config=")
            || option.starts_with("-Djava.security.krb5.conf=")
    }

    /// Reads the options of a `java` command, as a shell splits an unquoted `$KAFKA_OPTS`. The last one of a name
    /// counts, and other options are left to Java.
    pub fn from_options(options: &str) -> SystemProperties {
        let mut system = SystemProperties {
            strimzi_agent: options.split_whitespace().find_map(strimzi_agent),
            ..SystemProperties::default()
        };
        let defined = options
            .split_whitespace()
            .filter_map(|word| word.strip_prefix("-D"));
        let mut values = BTreeMap::new();
        for option in defined {
            let (name, value) = option.split_once('=').unwrap_or((option, ""));
            system.set(name, trim(value));
            values.insert(name, trim(value));
        }
        values.retain(|_, value| !value.is_empty());
        system.read_trust_store(&values);
        system.read_proxy(&values);
        for name in values.keys() {
            let covers =
                |known: &str| known == *name || known.ends_with('.') && name.starts_with(known);
            if let Some((_, reason)) = UNSUPPORTED.iter().find(|(known, _)| covers(known)) {
                system.ignore(name, reason);
            }
        }
        system
    }

    /// Returns the trimmed value of `key` from `configured`. If `configured` has no trust store, the `ssl.truststore.*`
    /// keys come from `javax.net.ssl.trustStore` instead, as in Java.
    pub fn tls_value(
        &self,
        configured: &dyn Fn(&str) -> Option<String>,
        key: &str,
    ) -> Option<String> {
        let get = |key: &str| configured(key).map(|value| trim(&value).to_owned());
        let is_set = |key: &str| get(key).is_some_and(|value| !value.is_empty());
        let (Some(store), Some(part)) = (&self.trust_store, key.strip_prefix("ssl.truststore."))
        else {
            return get(key);
        };
        if is_set("ssl.truststore.location") || is_set("ssl.truststore.certificates") {
            return get(key);
        }
        match part {
            "location" => Some(store.location.clone()),
            "password" => Some(store.password.as_ref()?.reveal().to_owned()),
            "type" => store.kind.clone(),
            _ => None,
        }
    }

    /// Falls back to the system's root certificates. Java does the same if the file of the trust store does not exist.
    pub fn discard_missing_trust_store(&mut self) {
        self.trust_store = None;
        self.ignore(
            TRUST_STORE,
            "the file does not exist, so the system's root certificates are used",
        );
    }

    fn ignore(&mut self, name: &str, reason: &'static str) {
        let name = name.to_owned();
        self.ignored.push(IgnoredProperty { name, reason });
    }

    fn read_trust_store(&mut self, values: &BTreeMap<&str, &str>) {
        let kind = values.get(TRUST_STORE_TYPE).map(|kind| kind.to_uppercase());
        let is_supported =
            |kind: &String| ["JKS", "JCEKS", "PKCS12", "PEM"].contains(&kind.as_str());
        if !kind.iter().all(is_supported) {
            self.ignore(
                TRUST_STORE_TYPE,
                "only JKS, JCEKS, PKCS12 and PEM files are supported",
            );
        }
        let password = values.get("javax.net.ssl.trustStorePassword");
        self.trust_store = values.get(TRUST_STORE).map(|location| TrustStore {
            location: (*location).to_owned(),
            password: password.map(|password| Secret::new(*password)),
            kind: kind.filter(is_supported),
        });
    }

    fn read_proxy(&mut self, values: &BTreeMap<&str, &str>) {
        let Some(host) = values.get("https.proxyHost") else {
            return;
        };
        let port = values.get(PROXY_PORT).map(|port| port.parse());
        if matches!(port, Some(Err(_))) {
            self.ignore(PROXY_PORT, "it is not a valid port, so 443 is used");
        }
        // The pattern list contains `|`, so people quote it. A shell does not remove quotes inside a variable.
        let excluded = values
            .get("http.nonProxyHosts")
            .copied()
            .unwrap_or_default();
        let excluded = excluded
            .trim_matches(['"', '\''])
            .split('|')
            .filter(|host| !host.is_empty());
        self.https_proxy = Some(Proxy {
            host: trim_brackets(host).to_owned(),
            port: port.and_then(Result::ok).unwrap_or(PROXY_PORT_DEFAULT),
            excluded_hosts: excluded.map(str::to_owned).collect(),
        });
    }

    fn set(&mut self, name: &str, value: &str) {
        let list = || {
            let mut list = split_list(value);
            list.retain(|item| !item.is_empty());
            list
        };
        match name {
            "java.security.auth.login.config" => self.login_config = path(value),
            "java.security.krb5.conf" => self.krb5_conf = path(value),
            "org.apache.kafka.sasl.oauthbearer.allowed.urls" => self.oauth_urls = list(),
            "org.apache.kafka.sasl.oauthbearer.allowed.files" => {
                self.oauth_files = list().into_iter().map(PathBuf::from).collect();
            }
            "org.apache.kafka.allowed.login.modules" => self.allowed_login_modules = Some(list()),
            "org.apache.kafka.disallowed.login.modules" => {
                self.disallowed_login_modules = Some(list());
            }
            _ => self.zookeeper.set_option(name, value),
        }
    }
}

fn strimzi_agent(option: &str) -> Option<PathBuf> {
    let (jar, file) = option.strip_prefix("-javaagent:")?.split_once('=')?;
    let version = jar.rsplit('/').next()?.strip_prefix("kafka-agent-")?;
    let is_strimzis =
        version.starts_with(|c: char| c.is_ascii_digit()) && file.ends_with(".properties");
    is_strimzis.then(|| file.into())
}

/// Java takes a path or a `file:` URL, and a second `=` before it says that no other file counts.
fn path(value: &str) -> Option<PathBuf> {
    let value = value.strip_prefix('=').unwrap_or(value);
    let value = match value.strip_prefix("file:") {
        Some(url) => url.strip_prefix("//").unwrap_or(url),
        None => value,
    };
    (!value.is_empty()).then(|| value.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_options_of_kafkas_security_are_taken_from_a_java_command() {
        let read = SystemProperties::from_options(
            "-Xmx1g -Djava.security.auth.login.config=/old.conf\n -Dcom.x=y \
             -Djava.security.auth.login.config==file:///etc/jaas.conf -Djava.security.krb5.conf=/etc/krb5.conf \
             -Dorg.apache.kafka.sasl.oauthbearer.allowed.urls=https://a/jwks,https://b/token \
             -Dorg.apache.kafka.allowed.login.modules= -Dorg.apache.kafka.sasl.oauthbearer.allowed.files=/etc/jwt",
        );
        let expected = SystemProperties {
            login_config: Some("/etc/jaas.conf".into()),
            krb5_conf: Some("/etc/krb5.conf".into()),
            oauth_urls: vec!["https://a/jwks".into(), "https://b/token".into()],
            oauth_files: vec!["/etc/jwt".into()],
            allowed_login_modules: Some(vec![]),
            ..SystemProperties::default()
        };
        assert_eq!(read, expected);
        assert_eq!(
            SystemProperties::from_options(""),
            SystemProperties::default()
        );
    }

    #[test]
    fn the_java_trust_store_applies_only_if_none_is_configured() {
        let system = SystemProperties::from_options(
            "-Djavax.net.ssl.trustStore=/java.jks -Djavax.net.ssl.trustStorePassword=changeit",
        );
        assert!(!format!("{system:?}").contains("changeit"));
        let store = |configured_key: &str| {
            let configured = |key: &str| (key == configured_key).then(|| "own\n".to_owned());
            ["location", "password"]
                .map(|part| system.tls_value(&configured, &format!("ssl.truststore.{part}")))
        };
        assert_eq!(
            store("ssl.truststore.password"),
            [Some("/java.jks".into()), Some("changeit".into())]
        );
        assert_eq!(store("ssl.truststore.location"), [Some("own".into()), None]);
        assert_eq!(store("ssl.truststore.certificates"), [None, None]);
    }

    #[test]
    fn the_proxy_is_read_as_in_java() {
        let proxy = |options| SystemProperties::from_options(options).https_proxy;
        assert_eq!(
            proxy("-Dhttps.proxyPort=1 -Dhttp.proxyHost=p -Dhttps.proxyHost="),
            None
        );
        assert_eq!(proxy("-Dhttps.proxyHost=p").unwrap().port, 443);
        let expected = Proxy {
            host: "p".into(),
            port: 3128,
            excluded_hosts: vec!["*.a".into(), "b".into()],
        };
        assert_eq!(
            proxy("-Dhttps.proxyHost=p -Dhttps.proxyPort=3128 -Dhttp.nonProxyHosts=\"*.a|b\""),
            Some(expected)
        );
    }

    #[test]
    fn properties_without_an_effect_are_reported() {
        let system = SystemProperties::from_options(
            "-Dfile.encoding=UTF-8 -Djavax.net.ssl.keyStore=/k -Djavax.net.ssl.keyStorePassword=secret \
             -Djdk.tls.client.protocols=TLSv1.3 -Dhttps.proxyHost=p -Dhttps.proxyPort=x \
             -Djavax.net.ssl.trustStoreType=PKCS11",
        );
        let names: Vec<&str> = system
            .ignored
            .iter()
            .map(|ignored| &*ignored.name)
            .collect();
        assert_eq!(
            names,
            [
                TRUST_STORE_TYPE,
                PROXY_PORT,
                "javax.net.ssl.keyStore",
                "jdk.tls.client.protocols"
            ]
        );
    }

    #[test]
    fn quotes_are_removed_as_by_the_jvm() {
        let option = r#"-Djava.security.auth.login.config="/jaas""#;
        let system = SystemProperties::from_environment(|name| {
            (name == "JAVA_TOOL_OPTIONS").then(|| option.into())
        });
        assert_eq!(system.login_config, Some("/jaas".into()));
    }

    #[test]
    fn other_variables_name_a_jaas_file_unless_kafka_opts_does() {
        for other in ["EXTRA_ARGS", "JAVA_TOOL_OPTIONS"] {
            for (kafka_opts, expected) in [
                ("", "/other"),
                ("-Djava.security.auth.login.config=/own", "/own"),
            ] {
                let system = SystemProperties::from_environment(|name| match name {
                    "KAFKA_OPTS" => Some(kafka_opts.into()),
                    _ => (name == other).then(|| {
                        "-Djava.security.auth.login.config=/other -Dhttps.proxyHost=p".into()
                    }),
                });
                assert_eq!(system.login_config, Some(expected.into()));
                assert_eq!(system.https_proxy, None);
            }
        }
    }
}
