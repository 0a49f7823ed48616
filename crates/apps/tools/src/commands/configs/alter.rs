//! `kafka-configs --alter`.

use milena_base::ScramMechanism;
use milena_cli::output::out;
use milena_client::{Client, users};
use milena_metadata::ConfigResource;

use super::describe::singular;
use super::flags::Entities;
use super::pairs::{self, Added};
use super::{Failure, policy_matches, quotas};
use crate::shared::config_resources;

const CLIENT_QUOTAS: [&str; 4] = [
    "consumer_byte_rate",
    "controller_mutation_rate",
    "producer_byte_rate",
    "request_percentage",
];
const IP_QUOTAS: [&str; 1] = ["connection_creation_rate"];

pub struct Changes {
    pub added: Added,
    pub deleted: Vec<String>,
    /// Whether they are sent to controllers instead of brokers.
    pub uses_controllers: bool,
}

pub async fn run(
    client: &mut Client,
    entities: &Entities,
    changes: Changes,
) -> Result<(), Failure> {
    let Changes {
        added,
        deleted,
        uses_controllers,
    } = changes;
    let kind = &entities.types[0];
    let name = &entities.names[0];
    match &kind[..] {
        "users" | "clients" => alter_client(client, entities, &added, &deleted).await?,
        "ips" => {
            check_ip_keys(&added, &deleted)?;
            alter_quotas(client, entities, &added, &deleted).await?;
        }
        _ => {
            let resource_type = config_resources::kind_of(kind).expect("the kinds were checked");
            if resource_type == ConfigResource::BROKER_LOGGER {
                check_loggers(client, name, &added, &deleted).await?;
            }
            let set = added.iter().map(|(k, v)| (k.as_str(), v.as_str()));
            let delete = deleted.iter().map(String::as_str);
            config_resources::alter(client, resource_type, name, set, delete).await?;
        }
    }
    if name.is_empty() {
        out(format_args!(
            "Completed updating default config for {kind} in the cluster.\n"
        ));
    } else {
        out(format_args!(
            "Completed updating config for {} {name}.\n",
            singular(kind)
        ));
    }
    policy_matches::report(client, &added, uses_controllers).await;
    Ok(())
}

async fn check_loggers(
    client: &mut Client,
    name: &str,
    added: &Added,
    deleted: &[String],
) -> Result<(), Failure> {
    let known = config_resources::describe(client, ConfigResource::BROKER_LOGGER, name).await?;
    let loggers = deleted.iter().chain(added.keys());
    let unknown = loggers.filter(|logger| !known.iter().any(|k| *k.name == ***logger));
    let unknown: Vec<&str> = unknown.map(String::as_str).collect();
    if unknown.is_empty() {
        Ok(())
    } else {
        Err(format!("Invalid broker logger(s): {}", unknown.join(",")).into())
    }
}

fn check_ip_keys(added: &Added, deleted: &[String]) -> Result<(), String> {
    let keys = added.keys().chain(deleted);
    let unknown: Vec<&str> = keys
        .map(String::as_str)
        .filter(|key| !IP_QUOTAS.contains(key))
        .collect();
    if unknown.is_empty() {
        Ok(())
    } else {
        Err(format!(
            "Only connection quota configs can be added for 'ips' using --bootstrap-server. Unexpected config names: {}",
            unknown.join(",")
        ))
    }
}

/// The keys to add or delete, grouped by kind.
struct Keys<'a> {
    quotas: bool,
    scram: Vec<&'a str>,
    unknown: Vec<&'a str>,
}

impl<'a> Keys<'a> {
    fn classify(keys: impl Iterator<Item = &'a String>) -> Keys<'a> {
        let mut classified = Keys {
            quotas: false,
            scram: Vec::new(),
            unknown: Vec::new(),
        };
        for key in keys {
            if CLIENT_QUOTAS.contains(&key.as_str()) {
                classified.quotas = true;
            } else if ScramMechanism::from_name(key).is_some() {
                classified.scram.push(key);
            } else {
                classified.unknown.push(key);
            }
        }
        classified
    }
}

/// Checks the keys for users and clients. The messages are Kafka's.
pub fn check_client_keys(
    entities: &Entities,
    added: &Added,
    deleted: &[String],
) -> Result<(), String> {
    let add = Keys::classify(added.keys());
    let delete = Keys::classify(deleted.iter());
    let is_client = entities.types.len() == 2 || entities.types[0] == "clients";
    for (keys, verb, list) in [(&add, "added", "Set"), (&delete, "deleted", "ArrayBuffer")] {
        let mut unexpected = keys.unknown.clone();
        if is_client {
            unexpected.extend(&keys.scram);
        }
        if unexpected.is_empty() {
            continue;
        }
        let (allowed, kind) = if is_client {
            ("quota", "clients")
        } else {
            ("quota and SCRAM credential", "users")
        };
        return Err(format!(
            "Only {allowed} configs can be {verb} for '{kind}' using --bootstrap-server. Unexpected config names: {list}({})",
            unexpected.join(", ")
        ));
    }
    if add.scram.is_empty() && delete.scram.is_empty() {
        return Ok(());
    }
    if entities.names.iter().any(String::is_empty) {
        return Err("The use of --entity-default or --user-defaults is not allowed with User SCRAM Credentials using --bootstrap-server.".into());
    }
    if add.quotas || delete.quotas {
        return Err("Cannot alter both quota and SCRAM credential configs simultaneously for 'users' using --bootstrap-server.".into());
    }
    Ok(())
}

async fn alter_client(
    client: &mut Client,
    entities: &Entities,
    added: &Added,
    deleted: &[String],
) -> Result<(), Failure> {
    check_client_keys(entities, added, deleted)?;
    let quotas = Keys::classify(added.keys()).quotas || Keys::classify(deleted.iter()).quotas;
    if quotas {
        return alter_quotas(client, entities, added, deleted).await;
    }
    let mut set = Vec::new();
    for (key, text) in added {
        let mechanism = ScramMechanism::from_name(key).expect("the keys were checked");
        let (iterations, password) = pairs::credential(key, text)?;
        set.push((mechanism, iterations, password));
    }
    let delete = deleted
        .iter()
        .filter_map(|key| ScramMechanism::from_name(key));
    let delete: Vec<ScramMechanism> = delete.collect();
    users::alter_credentials(client, &entities.names[0], &set, &delete).await?;
    if let Some(warning) =
        milena_auth::scram_name_warning(&entities.names[0]).filter(|_| !set.is_empty())
    {
        milena_cli::output::log("WARN", warning, "kafka-configs");
    }
    Ok(())
}

async fn alter_quotas(
    client: &mut Client,
    entities: &Entities,
    added: &Added,
    deleted: &[String],
) -> Result<(), Failure> {
    let current = quotas::describe(client, entities).await?;
    let has = |key: &String| {
        let mut values = current.iter().flat_map(|entry| &entry.values);
        values.any(|value| *value.key == **key)
    };
    let missing: Vec<&str> = deleted
        .iter()
        .filter(|key| !has(key))
        .map(String::as_str)
        .collect();
    if !missing.is_empty() {
        return Err(format!("Invalid config(s): {}", missing.join(",")).into());
    }
    let set = quotas::numbers(added)?;
    quotas::alter(client, entities, &set, deleted).await?;
    Ok(())
}
