//! Reads and replaces the config of a subject in a schema registry, and copies and compares the global settings.
//!
//! These settings, such as the compatibility level, decide which schemas producers can register after a move. A
//! subject's config is copied (see `subjects.rs`). The global ones also apply to the target's own subjects, so they
//! are copied only if the target has none, or still has an earlier copy. A note records which config was copied.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::percent;
use milena_client::Client;
use milena_http_client::Method;
use serde_json::{Map, Value};

use super::Registry;
use crate::Error;
use crate::notes::{self, Subject};

/// The members of a response to `GET /config` that are set. It is empty if the subject has no config.
pub(super) type Config = Map<String, Value>;

fn members(response: Option<Value>) -> Config {
    let Some(Value::Object(mut config)) = response else {
        return Config::new();
    };
    config.retain(|_, value| !value.is_null());
    config
}

fn config_path(subject: &str) -> String {
    format!("/config/{}", percent::encode(subject))
}

pub(super) fn is_alias(config: &Config) -> bool {
    config.get("alias").is_some_and(|alias| alias != "")
}

impl Registry {
    pub(super) async fn config(&self, subject: &str) -> Result<Config, Error> {
        Ok(members(self.get(&config_path(subject)).await?))
    }

    pub(super) async fn configs(
        &self,
        subjects: BTreeSet<String>,
    ) -> Result<BTreeMap<String, Config>, Error> {
        let paths = subjects.iter().map(|subject| config_path(subject));
        let found = self.get_all(paths.collect(), |config| config).await?;
        Ok(subjects
            .into_iter()
            .zip(found.into_iter().map(members))
            .collect())
    }

    pub(super) async fn replace_config(&self, subject: &str, config: &Config) -> Result<(), Error> {
        let current = self.config(subject).await?;
        let path = config_path(subject);
        if current == *config {
            return Ok(());
        }
        if config.is_empty() {
            return self.call(Method::DELETE, &path, None).await.map(drop);
        }
        self.put_config(&path, &current, config).await
    }

    async fn put_config(&self, path: &str, current: &Config, config: &Config) -> Result<(), Error> {
        // A request keeps the members that it omits.
        let mut request = Config::from_iter(current.keys().map(|key| (key.clone(), Value::Null)));
        request.extend(config.clone());
        // A request has another name for the level than a response.
        if let Some(level) = request.remove("compatibilityLevel") {
            request.insert("compatibility".into(), level);
        }
        self.require(Method::PUT, path, Some(&request.into()))
            .await
            .map(drop)
    }

    /// The default context, `.`, comes first, because the others inherit from it.
    async fn contexts(&self) -> Result<BTreeSet<String>, Error> {
        let listed = self.get("/contexts").await?.unwrap_or_default();
        let listed = listed
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Value::as_str);
        Ok(listed.chain(["."]).map(String::from).collect())
    }

    /// The members of these resources that the subjects of a context inherit.
    async fn defaults(&self, context: &str, resources: &[&str]) -> Result<Config, Error> {
        let scope = scope_path(context);
        let mut settings = Config::new();
        for resource in resources {
            let path = format!("/{resource}{scope}?defaultToGlobal=true");
            settings.extend(members(self.get(&path).await?));
        }
        // Only some registries list these defaults.
        settings.retain(|key, value| match key.as_str() {
            "normalize" | "validateFields" => *value != false,
            "mode" => *value != "READWRITE",
            _ => true,
        });
        Ok(settings)
    }
}

fn scope_path(context: &str) -> String {
    match context {
        "." => String::new(),
        _ => format!("/{}", percent::encode(&format!(":{context}:"))),
    }
}

/// Copies the config of each context that differs, unless a user has set one in the target. If the mirror may not
/// access its notes, it cannot recognize an earlier copy, and leaves that alone too.
pub(crate) async fn copy_global_configs(
    mirror: &crate::Config,
    [source, target]: &[Registry; 2],
    cluster: &mut Client,
) -> Result<(), Error> {
    for context in source.contexts().await? {
        let config = source.defaults(&context, &["config"]).await?;
        let current = target.defaults(&context, &["config"]).await?;
        if config == current {
            continue;
        }

        let path = format!("/config{}", scope_path(&context));
        // Other registries ignore the parameter, so their default level counts as set.
        let stored = members(target.get(&format!("{path}?storedOnly=true")).await?);
        let outdated = note(&context, &current);
        if !stored.is_empty() && !notes::has_if_permitted(cluster, &outdated).await? {
            continue;
        }

        // Wherever the mirror is killed, the target's config has a note.
        notes::store_if_permitted(mirror, note(&context, &config), Some(0)).await?;
        target.put_config(&path, &stored, &config).await?;
        if !stored.is_empty() {
            notes::store_if_permitted(mirror, outdated, None).await?;
        }
    }
    Ok(())
}

fn note(context: &str, config: &Config) -> Subject {
    // Registries return the members in different orders.
    let mut config = Value::Object(config.clone());
    config.sort_all_objects();
    Subject::GlobalConfig(context.into(), config.to_string())
}

/// A warning for each global setting that differs, or one if they cannot be read.
pub(crate) async fn compare_global_settings([source, target]: &[Registry; 2]) -> Vec<String> {
    let compared = differences(source, target).await;
    compared.unwrap_or_else(|error| vec![format!("{NOT_COMPARED}: {error}")])
}

pub(crate) const NOT_COMPARED: &str = "the registries' global settings were not compared";

async fn differences(source: &Registry, target: &Registry) -> Result<Vec<String>, Error> {
    let mut warnings = Vec::new();
    for context in source.contexts().await? {
        let resources = ["config", "mode"];
        let both = [
            source.defaults(&context, &resources).await?,
            target.defaults(&context, &resources).await?,
        ];
        let scope = match &*context {
            "." => String::new(),
            _ => format!(" of context {context}"),
        };
        for key in BTreeSet::from_iter(both.iter().flat_map(Config::keys)) {
            let values = both.each_ref().map(|settings| settings.get(key));
            if values[0] != values[1] {
                let [from, to] = values.map(describe);
                warnings.push(format!(
                    "the registry's global {key}{scope} is {from} in the source, but {to} in the target"
                ));
            }
        }
    }
    Ok(warnings)
}

fn describe(value: Option<&Value>) -> String {
    match value {
        None => "the default".into(),
        Some(Value::String(text)) => text.clone(),
        Some(value) => value.to_string(),
    }
}
