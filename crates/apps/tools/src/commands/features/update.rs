//! Upgrades, downgrades and disabling of features.

use std::collections::BTreeMap;

use milena_admin::controller;
use milena_cli::output::out;
use milena_cli::subcommands::Parsed;
use milena_client::{Client, Error};
use milena_metadata::{FEATURES, KRAFT_VERSION, METADATA_VERSION};
use milena_protocol::update_features_request::FeatureUpdateKey;
use milena_protocol::{Str, UpdateFeaturesRequest};

use crate::shared::feature_levels::metadata_version;

const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;
const UNSAFE_DOWNGRADE: i8 = 3;

/// The requested feature update.
#[derive(Clone, Debug)]
pub struct Update {
    pub command: String,
    pub upgrade_type: i8,
    pub levels: BTreeMap<String, i16>,
    pub dry_run: bool,
    /// The release's level of `kraft.version`, if the update leaves it out.
    pub omitted_kraft_level: Option<i16>,
}

/// `name=level`.
pub fn parse_level(text: &str) -> Result<(String, i16), String> {
    let invalid = |reason: &str| format!("Can't parse feature=level string {text}: {reason}");
    let (name, level) = text
        .split_once('=')
        .ok_or_else(|| invalid("equals sign not found."))?;
    let name = name.trim();
    let level = level.trim();
    let number = level
        .parse()
        .map_err(|_| invalid(&format!("unable to parse {level} as a short.")))?;
    Ok((name.to_owned(), number))
}

impl Update {
    pub fn from_args(command: &str, parsed: &Parsed) -> Result<Update, String> {
        let upgrade_type = match command {
            "upgrade" => UPGRADE,
            _ if parsed.has("unsafe") => UNSAFE_DOWNGRADE,
            _ => SAFE_DOWNGRADE,
        };
        let mut levels = match (command, parsed.value("release-version")) {
            ("disable", _) => levels_to_disable(parsed)?,
            (_, Some(release)) => {
                if parsed.has("metadata") || parsed.has("feature") {
                    let text = "Can not specify `release-version` with other feature flags.";
                    return Err(text.into());
                }
                release_levels(release, upgrade_type)?
            }
            (_, None) => explicit_levels(parsed)?,
        };
        if levels.is_empty() {
            return Err(format!(
                "You must specify at least one feature to {command}"
            ));
        }
        // Raising it makes a static quorum dynamic, in which a replaced controller has no vote (KAFKA-21426).
        let is_release_upgrade = upgrade_type == UPGRADE && parsed.has("release-version");
        let omitted_kraft_level = if is_release_upgrade {
            levels.remove(KRAFT_VERSION)
        } else {
            None
        };
        Ok(Update {
            omitted_kraft_level,
            command: command.to_owned(),
            upgrade_type,
            levels,
            dry_run: parsed.has("dry-run"),
        })
    }

    fn request(&self, timeout_ms: i32) -> UpdateFeaturesRequest {
        let updates = self.levels.iter().map(|(name, level)| FeatureUpdateKey {
            feature: Str::copy(name),
            max_version_level: *level,
            upgrade_type: self.upgrade_type,
            ..Default::default()
        });
        UpdateFeaturesRequest {
            timeout_ms,
            feature_updates: updates.collect(),
            validate_only: self.dry_run,
        }
    }

    /// The result for one feature.
    pub fn line(&self, feature: &str, failure: Option<&str>) -> String {
        let command = &self.command;
        let level = self.levels[feature];
        let disable = command == "disable";
        match failure {
            Some(reason) => {
                let prefix = if self.dry_run { "Can not" } else { "Could not" };
                let action = if disable {
                    format!("disable {feature}")
                } else {
                    format!("{command} {feature} to {level}")
                };
                format!("{prefix} {action}. {reason}\n")
            }
            None => {
                let verb = if self.dry_run { "can be" } else { "was" };
                let action = if disable {
                    "disabled.".to_owned()
                } else {
                    format!("{command}d to {level}.")
                };
                format!("{feature} {verb} {action}\n")
            }
        }
    }
}

fn levels_to_disable(parsed: &Parsed) -> Result<BTreeMap<String, i16>, String> {
    let mut levels = BTreeMap::new();
    for feature in parsed.values("feature") {
        if levels.insert(feature.to_owned(), 0).is_some() {
            return Err(format!("Feature {feature} was specified more than once."));
        }
    }
    Ok(levels)
}

/// The feature levels of a release. An upgrade omits levels of 0.
fn release_levels(release: &str, upgrade_type: i8) -> Result<BTreeMap<String, i16>, String> {
    let version = metadata_version(release)?;
    let mut levels = BTreeMap::from([(METADATA_VERSION.to_owned(), version.level())]);
    for feature in &FEATURES {
        let level = feature.default_level(version);
        if upgrade_type != UPGRADE || level > 0 {
            levels.insert(feature.name.to_owned(), level);
        }
    }
    Ok(levels)
}

fn explicit_levels(parsed: &Parsed) -> Result<BTreeMap<String, i16>, String> {
    let mut levels = BTreeMap::new();
    if let Some(text) = parsed.value("metadata") {
        out(" `metadata` flag is deprecated and may be removed in a future release.\n");
        levels.insert(METADATA_VERSION.to_owned(), metadata_version(text)?.level());
    }
    for feature in parsed.values("feature") {
        let (name, level) = parse_level(feature)?;
        if levels.insert(name.clone(), level).is_some() {
            return Err(format!("Feature {name} was specified more than once."));
        }
    }
    Ok(levels)
}

/// Sends the update and prints the result of each feature.
pub async fn run(mut client: Client, update: &Update) -> Result<(), String> {
    let request = update.request(client.request_timeout_ms());
    let call = controller::call(&mut client, "updateFeatures", &request, |response| {
        Error::check(response.error_code, response.error_message.as_deref())?;
        let per_feature = response.results.iter().map(|result| {
            let failure = Error::check(result.error_code, result.error_message.as_deref()).err();
            (
                result.feature.to_string(),
                failure.map(|error| error.to_string()),
            )
        });
        Ok(per_feature.collect::<BTreeMap<_, _>>())
    });
    let result = call.await;
    let mut failures = 0;
    for feature in update.levels.keys() {
        let failure = match &result {
            Ok(results) => results.get(feature).cloned().flatten(),
            Err(error) => Some(error.to_string()),
        };
        failures += usize::from(failure.is_some());
        out(update.line(feature, failure.as_deref()));
    }
    if let Some(level) = update.omitted_kraft_level {
        out(format_args!(
            "{KRAFT_VERSION} is left as it is. To make a static quorum dynamic, use --feature {KRAFT_VERSION}={level}.\n"
        ));
    }
    match failures {
        0 => Ok(()),
        _ => Err(format!(
            "{failures} out of {} operation(s) failed.",
            update.levels.len()
        )),
    }
}
