//! Creates a client from flags: property files, bootstrap addresses and a random seed.

use std::collections::BTreeMap;
use std::net::ToSocketAddrs;
use std::path::Path;

use milena_base::{ErrorCode, Prng};
use milena_client::{Address, Client, ClientConfig, Error};

use crate::options::Options;
use crate::output::{self, Stop};
use crate::settings;
use crate::subcommands::Parsed;

pub const SERVERS: &str = "bootstrap.servers";

/// Properties by key.
pub type Properties = BTreeMap<String, String>;

/// Reads a text file.
pub fn read_text(path: &str) -> Result<String, String> {
    let bytes = std::fs::read(path).map_err(|error| format!("{path}: {error}"))?;
    milena_config::settings_text(&bytes).map_err(|error| format!("{path}: {error}"))
}

/// Reads a Java properties file.
pub fn load(path: &str) -> Result<Properties, String> {
    Ok(settings::load(Path::new(path))?.as_map().clone())
}

/// Reads the properties file of the first of these flags that is given. Without one, there are no properties.
pub fn load_flag(options: &Options, flags: &[&str]) -> Result<Properties, String> {
    let mut path = None;
    for flag in flags {
        path = path.or(options.value(flag)?);
    }
    path.map_or(Ok(Properties::new()), load)
}

/// Sets the bootstrap addresses to those of `--bootstrap-server`.
pub fn set_servers(properties: &mut Properties, options: &Options) -> Result<(), String> {
    let servers = options.value("bootstrap-server")?.unwrap_or_default();
    properties.insert(SERVERS.into(), servers.into());
    Ok(())
}

/// The client's properties: those of `--command-config`, and the bootstrap addresses.
pub fn properties_from_flags(options: &Options) -> Result<Properties, Stop> {
    let mut properties = load_flag(options, &["command-config"])?;
    set_servers(&mut properties, options)?;
    Ok(properties)
}

/// The client's properties in Milena's own commands. The flag `servers` overrides the addresses in the file of the flag
/// `file`. There may be no addresses.
pub fn properties_with_override(
    options: &Options,
    servers: &str,
    file: &str,
) -> Result<Properties, String> {
    let mut properties = load_flag(options, &[file])?;
    if let Some(addresses) = options.value(servers)? {
        properties.insert(SERVERS.into(), addresses.into());
    }
    Ok(properties)
}

/// Fails if the result of [`properties_with_override`] has no addresses.
pub fn require_servers(properties: &Properties, servers: &str, file: &str) -> Result<(), String> {
    if properties.contains_key(SERVERS) {
        return Ok(());
    }
    Err(format!(
        "Give --{servers}, or a --{file} file with {SERVERS}."
    ))
}

/// The client's properties in those of Milena's own commands that have no default address.
pub fn properties_with_servers(options: &Options) -> Result<Properties, String> {
    let properties = properties_with_override(options, "bootstrap-server", "command-config")?;
    require_servers(&properties, "bootstrap-server", "command-config")?;
    Ok(properties)
}

/// Like [`properties_with_servers`], with defaults for the addresses and the client id.
pub fn properties_with_defaults(options: &Options, client_id: &str) -> Result<Properties, String> {
    let mut properties = properties_with_override(options, "bootstrap-server", "command-config")?;
    for (key, value) in [(SERVERS, "localhost:9092"), ("client.id", client_id)] {
        properties.entry(key.into()).or_insert_with(|| value.into());
    }
    Ok(properties)
}

/// Like [`properties_from_flags`], for a command line with subcommands.
pub fn properties_from_subcommand(parsed: &Parsed) -> Result<Properties, String> {
    let mut properties = match parsed.value("command-config").or(parsed.value("config")) {
        Some(path) => load(path)?,
        None => Properties::new(),
    };
    for flag in ["bootstrap-server", "bootstrap-controller"] {
        if let Some(addresses) = parsed.value(flag) {
            let key = format!("{}s", flag.replace('-', "."));
            properties.insert(key, addresses.into());
        }
    }
    Ok(properties)
}

/// Parses `key=value` arguments like Kafka's `parseKeyValueArgs`: a key without `=` has an empty value.
pub fn parse_pairs(args: &[&str]) -> Properties {
    let non_empty = args.iter().filter(|arg| !arg.is_empty());
    let pair = |arg: &&str| {
        let (key, value) = arg.split_once('=').unwrap_or((arg, ""));
        (key.to_string(), value.to_string())
    };
    non_empty.map(pair).collect()
}

/// Adds `key=value` arguments to the properties of a client. They can use the config providers of the properties file.
pub fn add_pairs(properties: &mut Properties, args: &[&str]) -> Result<(), String> {
    let mut overrides: milena_config::Properties = parse_pairs(args).into_iter().collect();
    let mut all = properties.clone();
    all.extend(overrides.as_map().clone());
    settings::resolve_with(&mut overrides, &all.into_iter().collect())?;
    properties.extend(overrides.as_map().clone());
    Ok(())
}

/// A client for a producer or a consumer. It reports each error once while it retries.
pub fn client(properties: &Properties) -> Result<Client, Error> {
    Ok(Client::new(ClientConfig::new(properties)?, seed()).with_error_listener(warn))
}

/// A client for an admin tool. It reports each error once while it retries.
pub fn admin(properties: &Properties) -> Result<Client, Error> {
    let mut properties = properties.clone();
    let id = properties.entry("client.id".into()).or_default();
    if id.is_empty() {
        *id = "adminclient-1".into();
    }
    let config = ClientConfig::new(&properties)?;
    check_resolvable(&config)?;
    Ok(Client::new(config, seed()).with_error_listener(warn))
}

/// Fails immediately if no bootstrap address resolves, instead of retrying for a minute.
fn check_resolvable(config: &ClientConfig) -> Result<(), Error> {
    let resolves = |address: &Address| {
        (address.host.as_str(), address.port)
            .to_socket_addrs()
            .is_ok()
    };
    if config.bootstrap.iter().any(resolves) {
        return Ok(());
    }
    let hosts: Vec<&str> = config
        .bootstrap
        .iter()
        .map(|address| address.host.as_str())
        .collect();
    Err(Error::Config(format!(
        "No resolvable bootstrap urls given in bootstrap.servers: cannot resolve {}",
        hosts.join(", ")
    )))
}

/// Like [`admin`], but error messages have the same prefix as in Kafka's tools.
pub fn open(properties: &Properties) -> Result<Client, Stop> {
    admin(properties)
        .map_err(|error| Stop::Message(format!("Failed to create new KafkaAdminClient\n{error}")))
}

/// Prints an error after which the client retries, but not the same error twice.
pub fn warn(error: &Error) {
    static LAST: std::sync::Mutex<String> = std::sync::Mutex::new(String::new());
    if crate::coordinator_wait::is_routine(error) {
        return;
    }
    let text = error.to_string();
    let mut last = LAST.lock().expect("the lock is not poisoned");
    if *last != text {
        let message = match error.code() {
            Some(ErrorCode::OffsetOutOfRange) => text.clone(),
            _ => format!("{}; trying again", text.trim_end_matches('.')),
        };
        output::log("WARN", message, "milena");
        *last = text;
    }
}

/// A random seed from the operating system, obtained through std's hash keys.
pub fn seed() -> Prng {
    use std::hash::{BuildHasher, Hasher};
    Prng::new(
        std::collections::hash_map::RandomState::new()
            .build_hasher()
            .finish(),
    )
}
