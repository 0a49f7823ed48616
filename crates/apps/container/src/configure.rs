//! Builds the server's properties file from the user's file, the variables and the image's defaults.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use milena_config::{NodeConfig, Properties};
use milena_zk_migration::{ZooKeeperStart, trim_lists};

use crate::bitnami::Bitnami;
use crate::variables::{Environment, Image, Keys, get, overrides};
use crate::{
    commands, data_dir, defaults, file, hidden_volumes, ignored, metrics_listener, retention,
    secrets, warn, zookeeper,
};

/// The console requires a login. It listens on all addresses, so that its port can be published.
const CONSOLE_LISTENER: &str = ":9080";

/// Writes the file, runs the user's scripts, and prints the warnings. Returns the file's path.
pub fn write(image: Image, environment: &Environment) -> Result<PathBuf, String> {
    let (mut keys, warnings) = build(image, environment)?;
    warnings.iter().for_each(|warning| warn(warning));
    let mut path = file::write(&keys)?;
    if let Some(script) = environment.get("CUSTOM_INIT_SCRIPT") {
        commands::output_of("CUSTOM_INIT_SCRIPT", script, environment)?;
        // The script edits the file at the server's path, which is either ours or the user's.
        if file::user_file().is_some() {
            keys = build(image, environment)?.0;
            path = file::write(&keys)?;
        }
    }
    let scripts = commands::files_in(Path::new(commands::INIT_SCRIPTS_DIR));
    let dirs = data_dir::log_dirs(&keys, image, environment)?;
    let is_first_start = !data_dir::any_in_use(&dirs);
    if is_first_start && !scripts.is_empty() {
        path = run_init_scripts(&scripts, &path)?;
    }
    Ok(path)
}

/// Runs bitnami's initialization scripts, which expect to find and edit the server's file at bitnami's path.
fn run_init_scripts(scripts: &[PathBuf], path: &Path) -> Result<PathBuf, String> {
    let copy = Path::new(file::BITNAMI_FILE);
    let keys = file::read(path)?;
    let has_copy = file::write_to_first(&[copy.to_owned()], &keys).is_ok();
    scripts
        .iter()
        .try_for_each(|script| commands::run_script(script))?;
    if !has_copy {
        return Ok(path.to_owned());
    }
    let edited = file::read(copy)?;
    fs::remove_file(copy).map_err(|error| format!("{}: {error}", copy.display()))?;
    if edited != keys {
        warn(
            "the settings from the initialization scripts apply to the first start only; use variables to keep them",
        );
    }
    file::write(&edited)
}

/// Returns the keys of the user's file, variables and arguments.
pub fn user_keys(image: Image, environment: &Environment) -> Result<Keys, String> {
    let mut keys = file::user_keys(image)?;
    if uses_variables(image)? {
        keys.extend(image.keys(environment));
    }
    keys.extend(overrides(environment));
    trim_lists(&mut keys);
    Ok(keys)
}

/// In bitnami's image, a mounted file disables the variables.
pub fn uses_variables(image: Image) -> Result<bool, String> {
    Ok(file::replacing_variables(image).is_none() || file::user_keys(image)?.is_empty())
}

/// Returns the keys of the server's file, and the warnings for the user.
fn build(image: Image, environment: &Environment) -> Result<(Keys, Vec<String>), String> {
    let mut keys = user_keys(image, environment)?;
    let mut warnings = Vec::new();
    let mut reported = environment.clone();
    for applied in retention::apply_longest(&mut keys, environment) {
        reported.remove(&applied.variable);
        warnings.push(applied.warning);
    }
    zookeeper::remove_if_embedded(&mut keys, &mut warnings);
    let uses_variables = uses_variables(image)?;
    if uses_variables {
        defaults::complete(&mut keys, image, &mut warnings);
    }
    let mut consumed = BTreeSet::new();
    if image == Image::Bitnami {
        let bitnami = Bitnami::new(environment);
        if uses_variables {
            bitnami.complete(&mut keys)?;
        }
        bitnami.add_first_users(&mut keys)?;
        consumed = bitnami.into_consumed();
    }
    warnings.extend(secrets::resolve(&mut keys, Path::new(secrets::DIR))?);
    warnings.extend(open_web_listeners(&mut keys, environment));
    warnings.extend(set_log_dirs(&mut keys, image, environment)?);
    warnings.extend(ignored::variables(image, &reported, &consumed));
    warnings.extend(ignored::files(image, &reported, &keys));
    Ok((keys, warnings))
}

/// Sets the data directories, and returns the warnings.
fn set_log_dirs(
    keys: &mut Keys,
    image: Image,
    environment: &Environment,
) -> Result<Vec<String>, String> {
    let mut warnings = Vec::new();
    let dirs = data_dir::log_dirs(keys, image, environment)?;
    if get(keys, "log.dirs").is_none() {
        if keys.remove("log.dir").is_some_and(|dir| dir != dirs) {
            warnings.push(format!(
                "log.dir is ignored, because the data or its volume is at {dirs}"
            ));
        }
        let default = image.data_dir(&data_dir::host_name(environment));
        if dirs != default && data_dir::any_in_use(&dirs) {
            milena_tools::err(format_args!(
                "using the data of an earlier container: {dirs}\n"
            ));
        }
        keys.insert("log.dirs".into(), dirs);
    }
    let root = Path::new("/");
    warnings.extend(hidden_volumes::redirect(keys, root, &data_dir::mounts()));
    warnings.extend(data_dir::check_unused(keys, environment)?);
    Ok(warnings)
}

/// Opens the console and the metrics listener, unless the user has configured them. Returns a warning if the
/// metrics listener gets an unusual address.
fn open_web_listeners(keys: &mut Keys, environment: &Environment) -> Option<String> {
    defaults::set(keys, "console.listener", CONSOLE_LISTENER);
    if keys.contains_key("metrics.listener") {
        return None;
    }
    let authorizer = keys.get("authorizer.class.name");
    if authorizer.is_some_and(|class| !class.trim().is_empty()) || requires_login(keys) {
        // The user did not ask for this listener, so it must not reveal names that a login or ACLs protect.
        defaults::set(keys, "metrics.hide.names", "true");
    }
    let password = keys.get("metrics.password");
    let has_password = password.is_some_and(|it| !it.trim().is_empty());
    let (address, warning) = metrics_listener::default(environment, has_password);
    keys.insert("metrics.listener".into(), address);
    warning
}

/// Whether a listener other than the controller's has SASL or requests certificates.
fn requires_login(keys: &Keys) -> bool {
    let items = |key: &str| {
        let value = keys
            .get(key)
            .map(|it| it.to_uppercase())
            .unwrap_or_default();
        Vec::from_iter(value.split(',').map(|it| it.trim().to_owned()))
    };
    let listeners = [items("listeners"), items("advertised.listeners")].concat();
    let mut names = listeners
        .iter()
        .filter_map(|it| Some(it.split_once(':')?.0));
    let protocols = items("listener.security.protocol.map");
    names.any(|name| {
        let mut mapped = protocols.iter().filter_map(|it| it.split_once(':'));
        let protocol = mapped
            .find(|(it, _)| it.trim() == name)
            .map_or(name, |(_, it)| it.trim());
        let own_key = format!("listener.name.{}.ssl.client.auth", name.to_lowercase());
        let client_auth = keys.get(&own_key).or(keys.get("ssl.client.auth"));
        let wants_certificate =
            client_auth.is_some_and(|it| !it.trim().eq_ignore_ascii_case("none"));
        !items("controller.listener.names")
            .iter()
            .any(|it| it == name)
            && (protocol.starts_with("SASL") || protocol == "SSL" && wants_certificate)
    })
}

/// Returns the configuration that the server derives from its file, and whether the server starts through a ZooKeeper.
pub fn node_config(properties: &Properties) -> Result<(NodeConfig, bool), String> {
    let start = ZooKeeperStart::read(properties).map_err(|error| error.to_string())?;
    let derived = start.map(|(start, _)| start.node_properties(&Default::default()));
    let config = NodeConfig::from_properties(derived.as_ref().unwrap_or(properties));
    let (config, _) = config.map_err(|error| error.to_string())?;
    Ok((config, derived.is_some()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::variables::pairs;

    #[test]
    fn only_the_default_metrics_listener_of_a_node_with_acls_or_logins_hides_names() {
        let hides = |text| {
            let mut keys = pairs(text);
            open_web_listeners(&mut keys, &Environment::new());
            keys.remove("metrics.hide.names").as_deref() == Some("true")
        };
        assert!(hides("authorizer.class.name=Standard"));
        assert!(!hides(
            "authorizer.class.name=Standard metrics.listener=:9404"
        ));
        assert!(!hides(
            "authorizer.class.name=Standard metrics.hide.names=false"
        ));
        assert!(hides(
            "listeners=a://:1 listener.security.protocol.map=A:SASL_PLAINTEXT"
        ));
        assert!(hides("listeners=SSL://:1 ssl.client.auth=required"));
        assert!(!hides(
            "listeners=SSL://:1,SASL_SSL://:2 controller.listener.names=SASL_SSL"
        ));
        assert!(!hides("authorizer.class.name="));
        assert!(!hides(""));
    }
}
