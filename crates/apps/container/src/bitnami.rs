//! Certificates and users from the variables of bitnami's image. A key that the user has set is never replaced.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use milena_config::SystemProperties;
use milena_zk_migration::ADD_SCRAM;

use crate::defaults::set;
use crate::jaas::{BITNAMI_NAME, option};
use crate::listeners::{self, Listener, list};
use crate::secrets::{read, set_from_file};
use crate::variables::{Environment, Keys, get};
use crate::warn;

/// The directories in which users mount configuration files.
pub const DIRS: [&str; 4] = [
    "/bitnami/kafka/config",
    "/opt/bitnami/kafka/config",
    "/bitnami/kafka/conf",
    "/opt/bitnami/kafka/conf",
];
const MODULES: &str = "org.apache.kafka.common.security";
const MECHANISMS: &str = "sasl.enabled.mechanisms";

/// A name and a password.
type User = (String, String);

pub struct Bitnami<'a> {
    environment: &'a Environment,
    dirs: &'a [&'a str],
    /// The variables that were read, so that the others can be reported.
    consumed: RefCell<BTreeSet<String>>,
}

impl<'a> Bitnami<'a> {
    pub fn new(environment: &'a Environment) -> Bitnami<'a> {
        Bitnami {
            environment,
            dirs: &DIRS,
            consumed: RefCell::default(),
        }
    }

    pub fn into_consumed(self) -> BTreeSet<String> {
        self.consumed.into_inner()
    }

    /// Returns the variable `KAFKA_{name}`.
    fn variable(&self, name: &str) -> Option<&'a str> {
        let name = format!("KAFKA_{name}");
        let value = get(self.environment, &name);
        self.consumed.borrow_mut().insert(name);
        value
    }

    /// Returns the content of the file that `KAFKA_{name}_FILE` names, or else the variable `KAFKA_{name}`.
    fn value(&self, name: &str) -> Result<Option<String>, String> {
        match self.variable(&format!("{name}_FILE")) {
            Some(path) => read(Path::new(path)).map(Some),
            None => Ok(self.variable(name).map(str::to_owned)),
        }
    }

    /// Like [`Bitnami::value`], for the variables that release 2.8 spells with `CFG_`.
    fn tls_value(&self, name: &str) -> Result<Option<String>, String> {
        self.value(name)?.map_or_else(
            || self.value(&format!("CFG_{name}")),
            |value| Ok(Some(value)),
        )
    }

    fn certificate_file(&self, name: &str) -> Option<PathBuf> {
        let mut paths = self
            .dirs
            .iter()
            .map(|dir| Path::new(dir).join("certs").join(name));
        paths.find(|path| path.exists())
    }

    /// Adds the key stores and the logins that the listeners and the connection to ZooKeeper need.
    pub fn complete(&self, keys: &mut Keys) -> Result<(), String> {
        for listener in listeners::all(keys) {
            if listener.has_tls() {
                self.add_stores(keys)?;
                if let Some(auth) = self.value(&format!("TLS_{}_CLIENT_AUTH", listener.name))? {
                    set(keys, listener.key("ssl.client.auth"), &auth);
                }
            }
            if listener.protocol.starts_with("SASL") {
                self.add_users(keys, &listener)?;
            }
        }
        if keys.contains_key("zookeeper.connect") {
            self.add_zookeeper_tls(keys)?;
        }
        Ok(())
    }

    fn add_stores(&self, keys: &mut Keys) -> Result<(), String> {
        let is_pem = self
            .tls_value("TLS_TYPE")?
            .is_some_and(|kind| kind.eq_ignore_ascii_case("PEM"));
        let extension = if is_pem { "pem" } else { "jks" };
        let auth = self.tls_value("TLS_CLIENT_AUTH")?;
        match self.certificate_file(&format!("kafka.keystore.{extension}")) {
            Some(keystore) if is_pem && !keys.contains_key("ssl.keystore.location") => {
                set_from_file(keys, "ssl.keystore.certificate.chain", &keystore);
                set_from_file(keys, "ssl.keystore.key", &keystore.with_extension("key"));
            }
            Some(keystore) => set(keys, "ssl.keystore.location", &keystore.to_string_lossy()),
            // Client authentication that the user has set also applies to a key store at another path.
            None if auth.is_some() => {}
            None => return Ok(()),
        }
        let configured = self.variable("TLS_TRUSTSTORE_FILE").map(PathBuf::from);
        let truststore =
            configured.or_else(|| self.certificate_file(&format!("kafka.truststore.{extension}")));
        if let Some(truststore) = truststore {
            set(
                keys,
                "ssl.truststore.location",
                &truststore.to_string_lossy(),
            );
        }
        if let Some(password) = self.value("CERTIFICATE_PASSWORD")? {
            for store in ["key", "keystore", "truststore"] {
                set(keys, format!("ssl.{store}.password"), &password);
            }
        }
        set(
            keys,
            "ssl.client.auth",
            auth.as_deref().unwrap_or("required"),
        );
        Ok(())
    }

    /// Returns the login for ZooKeeper, unless the protocol excludes SASL.
    pub fn zookeeper_user(&self) -> Result<Option<User>, String> {
        let protocol = self.value("ZOOKEEPER_PROTOCOL")?;
        if protocol.is_some_and(|protocol| !protocol.contains("SASL")) {
            return Ok(None);
        }
        self.credentials("ZOOKEEPER")
    }

    fn add_zookeeper_tls(&self, keys: &mut Keys) -> Result<(), String> {
        if !self
            .value("ZOOKEEPER_PROTOCOL")?
            .is_some_and(|protocol| protocol.ends_with("SSL"))
        {
            return Ok(());
        }
        set(keys, "zookeeper.ssl.client.enable", "true");
        let kind = self
            .value("ZOOKEEPER_TLS_TYPE")?
            .unwrap_or_else(|| "jks".into())
            .to_lowercase();
        for store in ["keystore", "truststore"] {
            let variable = format!("ZOOKEEPER_TLS_{}", store.to_uppercase());
            let configured = self
                .variable(&format!("{variable}_FILE"))
                .map(PathBuf::from);
            let Some(path) =
                configured.or_else(|| self.certificate_file(&format!("zookeeper.{store}.{kind}")))
            else {
                continue;
            };
            set(
                keys,
                format!("zookeeper.ssl.{store}.location"),
                &path.to_string_lossy(),
            );
            if let Some(password) = self.value(&format!("{variable}_PASSWORD"))? {
                set(keys, format!("zookeeper.ssl.{store}.password"), &password);
            }
        }
        let verifies = self.value("ZOOKEEPER_TLS_VERIFY_HOSTNAME")?;
        if verifies.is_some_and(|value| matches!(value.to_lowercase().as_str(), "false" | "no")) {
            set(keys, "zookeeper.ssl.endpoint.identification.algorithm", "");
        }
        Ok(())
    }

    /// Returns `{prefix}_USER` and `{prefix}_PASSWORD`, if both are set.
    fn credentials(&self, prefix: &str) -> Result<Option<User>, String> {
        let password = format!("{prefix}_PASSWORD");
        let is_set = |suffix| get(self.environment, &format!("KAFKA_{password}{suffix}")).is_some();
        if !is_set("") && !is_set("_FILE") {
            return Ok(None);
        }
        let name = self.value(&format!("{prefix}_USER"))?;
        let default = match prefix {
            "CONTROLLER" => "controller_user",
            _ => "user",
        };
        Ok(self
            .value(&password)?
            .map(|password| (name.unwrap_or_else(|| default.into()), password)))
    }

    /// bitnami's image has a default password. It is publicly known, so a user without a password is not created.
    fn clients(&self) -> Result<Vec<User>, String> {
        // Older releases have variables for a single user.
        let mut users: Vec<User> = self
            .credentials("BROKER")?
            .into_iter()
            .chain(self.credentials("CLIENT")?)
            .collect();
        let Some(passwords) = self.value("CLIENT_PASSWORDS")? else {
            return Ok(users);
        };
        let names = self.value("CLIENT_USERS")?.unwrap_or_else(|| "user".into());
        let [names, passwords] = [names, passwords].map(|text| {
            let items = text.split([',', ';', ' ']).filter(|item| !item.is_empty());
            items.map(str::to_owned).collect::<Vec<_>>()
        });
        if names.len() != passwords.len() {
            return Err(
                "KAFKA_CLIENT_PASSWORDS must have one password for each of KAFKA_CLIENT_USERS"
                    .into(),
            );
        }
        users.extend(names.into_iter().zip(passwords));
        Ok(users)
    }

    fn add_users(&self, keys: &mut Keys, listener: &Listener) -> Result<(), String> {
        let is_named = |key| list(keys, key).contains(&listener.name);
        let is_controller = is_named("controller.listener.names");
        let (login, clients) = if is_controller {
            (self.credentials("CONTROLLER")?, Vec::new())
        } else if is_named("inter.broker.listener.name")
            || is_named("security.inter.broker.protocol")
        {
            (self.credentials("INTER_BROKER")?, self.clients()?)
        } else {
            (None, self.clients()?)
        };
        if login.is_none() && clients.is_empty() {
            return Ok(());
        }
        let jaas_file = self.jaas_file_of(listener);
        // The server does not start with PLAIN enabled and no users for it.
        let default = match jaas_file.as_deref().map(read).transpose()? {
            Some(text) if !text.contains("PlainLoginModule") => "SCRAM-SHA-256,SCRAM-SHA-512",
            _ => "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
        };
        set(keys, MECHANISMS, default);
        let mut mechanisms = list(keys, MECHANISMS);
        if is_controller {
            mechanisms = list(keys, "sasl.mechanism.controller.protocol");
            set(keys, listener.key(MECHANISMS), &mechanisms.join(","));
        }
        if let Some(file) = jaas_file {
            warn(&format!(
                "the listener {} takes its logins from {}; the variables only create SCRAM users",
                listener.name,
                file.display()
            ));
            return Ok(());
        }
        for mechanism in mechanisms {
            if let Some(line) = jaas_line(&mechanism, login.as_ref(), &clients) {
                set(
                    keys,
                    listener.key(&format!("{mechanism}.sasl.jaas.config")),
                    &line,
                );
            }
        }
        Ok(())
    }

    /// Returns the mounted `kafka_jaas.conf` if the server reads it and it has a section for this listener. A key would
    /// override that section.
    fn jaas_file_of(&self, listener: &Listener) -> Option<PathBuf> {
        let path = SystemProperties::from_environment(|name| self.environment.get(name).cloned())
            .login_config?;
        let is_mounted = self
            .dirs
            .iter()
            .any(|dir| Path::new(dir).join(BITNAMI_NAME) == path);
        let section = format!("{}.KafkaServer", listener.name.to_lowercase());
        let has_section = read(&path)
            .ok()?
            .split(|c: char| c.is_whitespace() || matches!(c, '{' | ';'))
            .any(|word| word == "KafkaServer" || word == section);
        (is_mounted && has_section).then_some(path)
    }

    /// Adds the SCRAM users as keys if the node starts through a ZooKeeper, because such a node formats itself.
    pub fn add_first_users(&self, keys: &mut Keys) -> Result<(), String> {
        let users = self.scram_users(keys)?;
        if keys.contains_key("zookeeper.connect") {
            // The first stage has used the login. Reading it here keeps it from being reported as ignored.
            self.zookeeper_user()?;
            for (number, user) in users.iter().enumerate() {
                set(keys, format!("{ADD_SCRAM}{number}"), user);
            }
        }
        Ok(())
    }

    /// Returns the values of `--add-scram` for a new cluster.
    pub fn scram_users(&self, keys: &Keys) -> Result<Vec<String>, String> {
        let mut all = BTreeMap::new();
        for (key, prefix) in [
            (MECHANISMS, None),
            ("sasl.mechanism.inter.broker.protocol", Some("INTER_BROKER")),
            ("sasl.mechanism.controller.protocol", Some("CONTROLLER")),
        ] {
            for mechanism in list(keys, key)
                .iter()
                .filter(|name| name.starts_with("SCRAM-"))
            {
                let users = match prefix {
                    Some(prefix) => Vec::from_iter(self.credentials(prefix)?),
                    None => self.clients()?,
                };
                for (name, password) in users {
                    let value = format!("{mechanism}=[name={name},password={password}]");
                    all.insert((mechanism.clone(), name), value);
                }
            }
        }
        Ok(all.into_values().collect())
    }
}

/// `node_user` is this node's login at other nodes. Returns `None` for a mechanism without passwords.
fn jaas_line(mechanism: &str, node_user: Option<&User>, clients: &[User]) -> Option<String> {
    let login =
        node_user.map(|(name, password)| option("username", name) + &option("password", password));
    let login = login.unwrap_or_default();
    if mechanism.starts_with("SCRAM-") {
        return Some(format!("{MODULES}.scram.ScramLoginModule required{login};"));
    }
    let users = clients.iter().chain(node_user);
    let users: String = users
        .map(|(name, password)| option(&format!("user_{name}"), password))
        .collect();
    (mechanism == "PLAIN")
        .then(|| format!("{MODULES}.plain.PlainLoginModule required{login}{users};"))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::variables::pairs;

    #[test]
    fn the_variables_of_older_releases_apply() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("certs")).unwrap();
        for name in [
            "kafka.keystore.pem",
            "kafka.keystore.key",
            "zookeeper.truststore.jks",
        ] {
            fs::write(dir.path().join("certs").join(name), name).unwrap();
        }
        let environment = pairs(
            "KAFKA_CFG_TLS_TYPE=PEM KAFKA_CFG_TLS_CLIENT_AUTH=none KAFKA_BROKER_USER=a KAFKA_BROKER_PASSWORD=1 \
             KAFKA_ZOOKEEPER_PROTOCOL=SASL_SSL KAFKA_ZOOKEEPER_USER=z KAFKA_ZOOKEEPER_PASSWORD=2",
        );
        let bitnami = Bitnami {
            dirs: &[dir.path().to_str().unwrap()],
            ..Bitnami::new(&environment)
        };
        let mut keys = pairs("listeners=SASL_SSL://:1 zookeeper.connect=z");
        bitnami.complete(&mut keys).unwrap();
        assert!(keys["ssl.keystore.key"].ends_with("/certs:kafka.keystore.key}"));
        assert_eq!(keys["ssl.client.auth"], "none");
        assert!(keys["listener.name.sasl_ssl.plain.sasl.jaas.config"].ends_with(r#" user_a="1";"#));
        assert!(keys["zookeeper.ssl.truststore.location"].ends_with("zookeeper.truststore.jks"));
        assert_eq!(bitnami.zookeeper_user(), Ok(Some(("z".into(), "2".into()))));
        let consumed = bitnami.into_consumed();
        assert!(environment.keys().all(|name| consumed.contains(name)));
    }

    #[test]
    fn variables_provide_stores_and_users() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("certs")).unwrap();
        for (name, text) in [("certs/kafka.keystore.jks", ""), ("words", "1,2\n")] {
            fs::write(dir.path().join(name), text).unwrap();
        }
        let dir = dir.path().to_str().unwrap();
        let environment = &pairs(&format!(
            "KAFKA_CLIENT_USERS=a,b KAFKA_CLIENT_PASSWORDS_FILE={dir}/words KAFKA_CONTROLLER_PASSWORD=3 KAFKA_CERTIFICATE_PASSWORD=4"
        ));
        let mut keys = pairs(
            "listeners=SASL_SSL://:1 controller.listener.names=C listener.security.protocol.map=C:SASL_PLAINTEXT \
             sasl.mechanism.controller.protocol=PLAIN ssl.key.password=5",
        );
        let bitnami = Bitnami {
            dirs: &[dir],
            ..Bitnami::new(environment)
        };
        bitnami.complete(&mut keys).unwrap();
        for (key, suffix) in [
            (
                "listener.name.sasl_ssl.plain.sasl.jaas.config",
                r#"required user_a="1" user_b="2";"#,
            ),
            (
                "listener.name.c.plain.sasl.jaas.config",
                r#" password="3" user_controller_user="3";"#,
            ),
            ("ssl.keystore.location", "certs/kafka.keystore.jks"),
            ("ssl.keystore.password", "4"),
            ("ssl.key.password", "5"),
            ("ssl.client.auth", "required"),
        ] {
            assert!(keys[key].ends_with(suffix), "{key}={}", keys[key]);
        }
        let users = bitnami.scram_users(&keys).unwrap();
        assert_eq!(
            (users.len(), &*users[3]),
            (4, "SCRAM-SHA-512=[name=b,password=2]")
        );
    }

    #[test]
    fn client_authentication_applies_to_a_key_store_at_another_path() {
        let environment =
            pairs("KAFKA_TLS_CLIENT_AUTH=required KAFKA_TLS_TRUSTSTORE_FILE=/own/ca.jks");
        let bitnami = Bitnami {
            dirs: &[],
            ..Bitnami::new(&environment)
        };
        let mut keys = pairs("listeners=SSL://:1 ssl.keystore.location=/own/node.jks");
        bitnami.complete(&mut keys).unwrap();
        assert_eq!(keys["ssl.client.auth"], "required");
        assert_eq!(keys["ssl.truststore.location"], "/own/ca.jks");
    }

    #[test]
    fn the_variables_do_not_override_a_mounted_jaas_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join(BITNAMI_NAME);
        let environment = pairs(&format!(
            "KAFKA_CLIENT_PASSWORDS=1 KAFKA_OPTS=-Djava.security.auth.login.config={}",
            file.display()
        ));
        let bitnami = Bitnami {
            dirs: &[dir.path().to_str().unwrap()],
            ..Bitnami::new(&environment)
        };
        for (section, uses_variables) in [
            ("KafkaServer", false),
            ("sasl_plaintext.KafkaServer", false),
            ("other.KafkaServer", true),
            ("Client", true),
        ] {
            fs::write(
                &file,
                format!("{section} {{ ScramLoginModule required; }};"),
            )
            .unwrap();
            let mut keys = pairs("listeners=SASL_PLAINTEXT://:1");
            bitnami.complete(&mut keys).unwrap();
            let has_line = keys.contains_key("listener.name.sasl_plaintext.plain.sasl.jaas.config");
            assert_eq!(has_line, uses_variables, "{section}");
            assert_eq!(keys[MECHANISMS].contains("PLAIN"), uses_variables);
        }
    }
}
