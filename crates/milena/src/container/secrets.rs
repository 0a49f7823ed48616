//! Certificates, passwords and users that the images take from variables and files of their own. A key that the user has set stays.

use std::fs;
use std::path::{Path, PathBuf};

use milena_config::zookeeper::ADD_SCRAM;

use super::variables::{Environment, Keys, literal};

pub const CONFLUENT_DIR: &str = "/etc/kafka/secrets";
pub const BITNAMI_DIRS: [&str; 2] = ["/bitnami/kafka/config", "/opt/bitnami/kafka/config"];
const MODULES: &str = "org.apache.kafka.common.security";
const MECHANISMS: &str = "sasl.enabled.mechanisms";

fn read(path: &Path) -> Result<String, String> {
    let text = fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

fn set(keys: &mut Keys, key: impl Into<String>, value: &str) {
    keys.entry(key.into()).or_insert_with(|| literal(value));
}

/// Refers to a file through a config provider instead of copying its text, so that the node reloads it when it changes.
fn set_from_file(keys: &mut Keys, key: &str, file: &Path) {
    const PROVIDER: &str = "certfiles";
    let class_key = format!("config.providers.{PROVIDER}.class");
    if !keys.contains_key(&class_key) {
        set(
            keys,
            class_key,
            "org.apache.kafka.common.config.provider.DirectoryConfigProvider",
        );
        let providers = keys.entry("config.providers".into());
        providers
            .and_modify(|names| *names += &format!(",{PROVIDER}"))
            .or_insert_with(|| PROVIDER.into());
    }
    let dir = file.parent().unwrap_or(file).display();
    let name = file.file_name().unwrap_or_default().display();
    set(keys, key, &format!("${{{PROVIDER}:{dir}:{name}}}"));
}

/// Confluent's and Apache's images name stores, and files with their passwords, in one folder.
pub fn of_confluent(keys: &mut Keys, dir: &Path) -> Result<(), String> {
    let is_used = listeners(keys).iter().any(Listener::has_tls);
    for store in ["ssl.keystore", "ssl.truststore", "ssl.key"] {
        let mut file = |word| {
            keys.remove(&format!("{store}.{word}"))
                .filter(|_| is_used)
                .map(|name| dir.join(name))
        };
        let (location, password) = (file("filename"), file("credentials"));
        if let Some(location) = location {
            set(
                keys,
                format!("{store}.location"),
                &location.to_string_lossy(),
            );
        }
        if let Some(password) = password {
            set(keys, format!("{store}.password"), &read(&password)?);
        }
    }
    Ok(())
}

/// Name and protocol, in upper case.
struct Listener {
    name: String,
    protocol: String,
}

impl Listener {
    fn has_tls(&self) -> bool {
        self.protocol.ends_with("SSL")
    }

    fn key(&self, key: &str) -> String {
        format!("listener.name.{}.{key}", self.name).to_lowercase()
    }
}

fn list(keys: &Keys, key: &str) -> Vec<String> {
    let items = keys.get(key).into_iter().flat_map(|items| items.split(','));
    items.map(|item| item.trim().to_uppercase()).collect()
}

/// The node's own listeners, and those of the controllers that it connects to.
fn listeners(keys: &Keys) -> Vec<Listener> {
    let protocols = list(keys, "listener.security.protocol.map");
    let all = [
        list(keys, "listeners"),
        list(keys, "controller.listener.names"),
    ]
    .concat();
    let listener = |text: &String| {
        let name = text.split(':').next().unwrap_or_default();
        let protocol = protocols
            .iter()
            .find_map(|pair| pair.strip_prefix(name)?.strip_prefix(':'));
        Listener {
            name: name.to_owned(),
            protocol: protocol.unwrap_or(name).to_owned(),
        }
    };
    all.iter().map(listener).collect()
}

/// Name and password.
type User = (String, String);

/// bitnami's variables, and the folders in which users mount its files.
pub struct Bitnami<'a> {
    pub environment: &'a Environment,
    pub dirs: &'a [&'a str],
}

impl Bitnami<'_> {
    /// A variable's value, or the text of the file that its name with `_FILE` names.
    fn value(&self, name: &str) -> Result<Option<String>, String> {
        let get = |name: String| {
            self.environment
                .get(&name)
                .filter(|value| !value.is_empty())
        };
        match get(format!("KAFKA_{name}_FILE")) {
            Some(path) => read(Path::new(path)).map(Some),
            None => Ok(get(format!("KAFKA_{name}")).cloned()),
        }
    }

    fn certificate_file(&self, name: &str) -> Option<PathBuf> {
        let mut paths = self
            .dirs
            .iter()
            .map(|dir| Path::new(dir).join("certs").join(name));
        paths.find(|path| path.exists())
    }

    pub fn complete(&self, keys: &mut Keys) -> Result<(), String> {
        for listener in listeners(keys) {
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
        Ok(())
    }

    fn add_stores(&self, keys: &mut Keys) -> Result<(), String> {
        let is_pem = self
            .value("TLS_TYPE")?
            .is_some_and(|kind| kind.eq_ignore_ascii_case("PEM"));
        let ending = if is_pem { "pem" } else { "jks" };
        let Some(own) = self.certificate_file(&format!("kafka.keystore.{ending}")) else {
            return Ok(());
        };
        if is_pem && !keys.contains_key("ssl.keystore.location") {
            set_from_file(keys, "ssl.keystore.certificate.chain", &own);
            set_from_file(keys, "ssl.keystore.key", &own.with_extension("key"));
        } else {
            set(keys, "ssl.keystore.location", &own.to_string_lossy());
        }
        let named = self
            .environment
            .get("KAFKA_TLS_TRUSTSTORE_FILE")
            .map(PathBuf::from);
        let trusted =
            named.or_else(|| self.certificate_file(&format!("kafka.truststore.{ending}")));
        if let Some(trusted) = trusted {
            set(keys, "ssl.truststore.location", &trusted.to_string_lossy());
        }
        if let Some(password) = self.value("CERTIFICATE_PASSWORD")? {
            for store in ["key", "keystore", "truststore"] {
                set(keys, format!("ssl.{store}.password"), &password);
            }
        }
        let auth = self.value("TLS_CLIENT_AUTH")?;
        set(
            keys,
            "ssl.client.auth",
            auth.as_deref().unwrap_or("required"),
        );
        Ok(())
    }

    /// The image has a password for users without one. Everybody knows it, so here there is no such user.
    fn clients(&self) -> Result<Vec<User>, String> {
        let Some(passwords) = self.value("CLIENT_PASSWORDS")? else {
            return Ok(Vec::new());
        };
        let names = self.value("CLIENT_USERS")?.unwrap_or_else(|| "user".into());
        let [names, passwords] = [names, passwords].map(|text| {
            let words = text.split([',', ';', ' ']).filter(|word| !word.is_empty());
            words.map(str::to_owned).collect::<Vec<_>>()
        });
        match names.len() == passwords.len() {
            true => Ok(names.into_iter().zip(passwords).collect()),
            false => Err(
                "KAFKA_CLIENT_PASSWORDS needs one password for each of KAFKA_CLIENT_USERS".into(),
            ),
        }
    }

    fn node(&self, role: &str, default_name: &str) -> Result<Option<User>, String> {
        let name = self.value(&format!("{role}_USER"))?;
        let name = name.unwrap_or_else(|| default_name.into());
        Ok(self
            .value(&format!("{role}_PASSWORD"))?
            .map(|password| (name, password)))
    }

    fn broker(&self) -> Result<Option<User>, String> {
        self.node("INTER_BROKER", "user")
    }

    fn controller(&self) -> Result<Option<User>, String> {
        self.node("CONTROLLER", "controller_user")
    }

    fn add_users(&self, keys: &mut Keys, listener: &Listener) -> Result<(), String> {
        let is_named = |key| list(keys, key).contains(&listener.name);
        let is_controllers = is_named("controller.listener.names");
        let (own, others) = match is_named("inter.broker.listener.name")
            || is_named("security.inter.broker.protocol")
        {
            _ if is_controllers => (self.controller()?, Vec::new()),
            true => (self.broker()?, self.clients()?),
            false => (None, self.clients()?),
        };
        if own.is_none() && others.is_empty() {
            return Ok(());
        }
        set(keys, MECHANISMS, "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512");
        let mechanisms = match is_controllers {
            true => list(keys, "sasl.mechanism.controller.protocol"),
            false => list(keys, MECHANISMS),
        };
        if is_controllers {
            set(keys, listener.key(MECHANISMS), &mechanisms.join(","));
        }
        for mechanism in mechanisms {
            if let Some(line) = jaas_line(&mechanism, own.as_ref(), &others) {
                set(
                    keys,
                    listener.key(&format!("{mechanism}.sasl.jaas.config")),
                    &line,
                );
            }
        }
        Ok(())
    }

    /// For a node that asks a ZooKeeper, and so formats itself.
    pub fn add_first_users(&self, keys: &mut Keys) -> Result<(), String> {
        for (number, user) in self.scram_users(keys)?.iter().enumerate() {
            set(keys, format!("{ADD_SCRAM}{number}"), user);
        }
        Ok(())
    }

    /// The values of `--add-scram` for a new cluster.
    pub fn scram_users(&self, keys: &Keys) -> Result<Vec<String>, String> {
        let mut all = std::collections::BTreeMap::new();
        for (key, users) in [
            (MECHANISMS, self.clients()?),
            (
                "sasl.mechanism.inter.broker.protocol",
                Vec::from_iter(self.broker()?),
            ),
            (
                "sasl.mechanism.controller.protocol",
                Vec::from_iter(self.controller()?),
            ),
        ] {
            for mechanism in list(keys, key)
                .iter()
                .filter(|name| name.starts_with("SCRAM-"))
            {
                for (name, password) in &users {
                    let value = format!("{mechanism}=[name={name},password={password}]");
                    all.insert((mechanism.clone(), name.clone()), value);
                }
            }
        }
        Ok(all.into_values().collect())
    }
}

/// `own` is the login of this node at the others. `None` for a mechanism without passwords.
fn jaas_line(mechanism: &str, own: Option<&User>, others: &[User]) -> Option<String> {
    let option =
        |name: &str, value: &str| format!(" {name}=\"{}\"", literal(value).replace('"', "\\\""));
    let login =
        own.map(|(name, password)| option("username", name) + &option("password", password));
    let login = login.unwrap_or_default();
    if mechanism.starts_with("SCRAM-") {
        return Some(format!("{MODULES}.scram.ScramLoginModule required{login};"));
    }
    let users = others.iter().chain(own);
    let users: String = users
        .map(|(name, password)| option(&format!("user_{name}"), password))
        .collect();
    (mechanism == "PLAIN")
        .then(|| format!("{MODULES}.plain.PlainLoginModule required{login}{users};"))
}

#[cfg(test)]
mod tests {
    use super::super::variables::pairs;
    use super::*;

    #[test]
    fn confluents_files_give_stores_and_passwords() {
        let dir = tempfile::tempdir().expect("a directory");
        fs::write(dir.path().join("word"), "a\\b\n").expect("it is written");
        let mut keys =
            pairs("listeners=SSL://:1 ssl.keystore.filename=k.jks ssl.key.credentials=word");
        of_confluent(&mut keys, dir.path()).expect("they are there");
        let dir = dir.path().display();
        assert_eq!(
            keys,
            pairs(&format!(
                r"listeners=SSL://:1 ssl.keystore.location={dir}/k.jks ssl.key.password=a\\b"
            ))
        );
    }

    #[test]
    fn pem_files_are_referenced_through_a_config_provider() {
        let mut keys = pairs("config.providers=env");
        set_from_file(&mut keys, "a", Path::new("/certs/a.pem"));
        set_from_file(&mut keys, "b", Path::new("/certs/a.key"));
        assert_eq!(keys["config.providers"], "env,certfiles");
        assert_eq!(keys["b"], "${certfiles:/certs:a.key}");
    }

    #[test]
    fn bitnamis_variables_give_stores_and_users() {
        let dir = tempfile::tempdir().expect("a directory");
        fs::create_dir(dir.path().join("certs")).expect("it is made");
        for (name, text) in [("certs/kafka.keystore.jks", ""), ("words", "1,2\n")] {
            fs::write(dir.path().join(name), text).expect("it is written");
        }
        let dir = dir.path().to_str().expect("it is text");
        let environment = &pairs(&format!(
            "KAFKA_CLIENT_USERS=a,b KAFKA_CLIENT_PASSWORDS_FILE={dir}/words KAFKA_CONTROLLER_PASSWORD=3 KAFKA_CERTIFICATE_PASSWORD=4"
        ));
        let mut keys = pairs(
            "listeners=SASL_SSL://:1 controller.listener.names=C listener.security.protocol.map=C:SASL_PLAINTEXT \
             sasl.mechanism.controller.protocol=PLAIN ssl.key.password=5",
        );
        let bitnami = Bitnami {
            environment,
            dirs: &[dir],
        };
        bitnami.complete(&mut keys).expect("they are in order");
        for (key, end) in [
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
            assert!(keys[key].ends_with(end), "{key}={}", keys[key]);
        }
        let users = bitnami.scram_users(&keys).expect("they are in order");
        assert_eq!(
            (users.len(), &*users[3]),
            (4, "SCRAM-SHA-512=[name=b,password=2]")
        );
    }
}
