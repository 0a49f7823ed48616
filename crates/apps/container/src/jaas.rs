//! Adds the Java options to `KAFKA_OPTS` that the other images set by themselves: the JAAS file and the ZooKeeper
//! login.

use std::fs;
use std::io::Write;
use std::os::unix::fs::fchown;
use std::path::{Path, PathBuf};

use milena_config::SystemProperties;

use crate::bitnami::{self, Bitnami};
use crate::data_dir::Owner;
use crate::variables::{Environment, Image, get};
use crate::{file, warn};

const OPTIONS: &str = "KAFKA_OPTS";
const LOGIN_CONFIG: &str = "-Djava.security.auth.login.config";
pub const BITNAMI_NAME: &str = "kafka_jaas.conf";

/// Formats an option of a login module, with a leading space.
pub fn option(name: &str, value: &str) -> String {
    format!(
        " {name}=\"{}\"",
        value.replace('\\', "\\\\").replace('"', "\\\"")
    )
}

/// `owner` is the server's user, if it differs from the current one.
pub fn set_options(
    image: Image,
    environment: &mut Environment,
    owner: Option<Owner>,
) -> Result<(), String> {
    let is_set_to = |name: &str, value: &str| {
        get(environment, name).is_some_and(|actual| actual.eq_ignore_ascii_case(value))
    };
    // ACLs in ZooKeeper require the login.
    if is_set_to("ZOOKEEPER_SASL_ENABLED", "false") && !is_set_to("KAFKA_ZOOKEEPER_SET_ACL", "true")
    {
        add(environment, "-Dzookeeper.sasl.client=false");
    }
    if image != Image::Bitnami {
        return Ok(());
    }
    let configured =
        SystemProperties::from_environment(|name| environment.get(name).cloned()).login_config;
    // bitnami's image copies or generates this file, so compose files name it without mounting it.
    let is_generated = |path: &Path| {
        path.starts_with("/opt/bitnami") && path.ends_with(BITNAMI_NAME) && !path.exists()
    };
    let mut mounted = bitnami::DIRS
        .iter()
        .map(|dir| Path::new(dir).join(BITNAMI_NAME));
    let users_file = configured.clone().filter(|path| !is_generated(path));
    let users_file = users_file.or_else(|| mounted.find(|path| path.exists()));
    let path = match (users_file, Bitnami::new(environment).zookeeper_user()?) {
        (Some(path), Some(_)) => {
            warn(&format!(
                "KAFKA_ZOOKEEPER_USER and its password are ignored, because {} is used",
                path.display()
            ));
            Some(path)
        }
        (None, Some((name, password))) => Some(write_client_section(&name, &password, owner)?),
        (path, None) => path,
    };
    if path != configured {
        // The last occurrence of an option applies, and an empty value unsets it.
        add(
            environment,
            &format!("{LOGIN_CONFIG}={}", path.unwrap_or_default().display()),
        );
    }
    Ok(())
}

fn add(environment: &mut Environment, option: &str) {
    let options = environment.entry(OPTIONS.into()).or_default();
    *options = format!("{options} {option}");
}

fn write_client_section(
    name: &str,
    password: &str,
    owner: Option<Owner>,
) -> Result<PathBuf, String> {
    let path = std::env::temp_dir().join("milena-jaas.conf");
    let login = option("username", name) + &option("password", password);
    let text = format!(
        "Client {{ org.apache.zookeeper.server.auth.DigestLoginModule required{login}; }};\n"
    );
    // If this fails, so does the creation.
    let _ = fs::remove_file(&path);
    let written = file::create_private(&path).and_then(|mut file| {
        file.write_all(text.as_bytes())?;
        fchown(
            &file,
            owner.map(|owner| owner.user),
            owner.map(|owner| owner.group),
        )
    });
    written.map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::variables::pairs;

    fn options(image: Image, variables: &str) -> SystemProperties {
        let mut environment = pairs(variables);
        set_options(image, &mut environment, None).unwrap();
        SystemProperties::from_options(get(&environment, OPTIONS).unwrap_or_default())
    }

    #[test]
    fn the_zookeeper_login_can_be_disabled_unless_acls_need_it() {
        let disabled = "ZOOKEEPER_SASL_ENABLED=false";
        assert_eq!(
            options(Image::Apache, disabled)
                .zookeeper
                .get("sasl.client"),
            Some("false")
        );
        let with_acls = format!("{disabled} KAFKA_ZOOKEEPER_SET_ACL=true");
        assert_eq!(
            options(Image::Apache, &with_acls)
                .zookeeper
                .get("sasl.client"),
            None
        );
    }

    #[test]
    fn only_the_file_that_bitnami_generates_may_be_missing() {
        let file = |path: &str| {
            options(Image::Bitnami, &format!("{OPTIONS}={LOGIN_CONFIG}={path}")).login_config
        };
        assert_eq!(file("/opt/bitnami/kafka/config/kafka_jaas.conf"), None);
        assert_eq!(
            file("/missing/kafka_jaas.conf"),
            Some("/missing/kafka_jaas.conf".into())
        );
    }
}
