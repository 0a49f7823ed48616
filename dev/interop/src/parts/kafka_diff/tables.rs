//! Milena's tables, with the names and the rows that `ReleaseFacts.java` prints for Apache Kafka.

use milena_base::ErrorCode;
use milena_config::{Key, Scope, keys};
use milena_metadata::{FEATURES, FeatureLevel, MetadataVersion};

use super::{Tables, messages};
use crate::parts::configs;

pub fn all() -> Result<Tables, String> {
    let mut tables = messages::all()?;
    for (scope, name) in configs::SCOPES {
        tables.insert(format!("{name} keys"), key_rows(scope));
    }
    let errors = ErrorCode::ALL.iter().copied().map(error_row);
    tables.insert("error codes".into(), errors.collect());

    let levels = MetadataVersion::MINIMUM.level()..=MetadataVersion::LATEST_TESTING.level();
    let rows = levels
        .filter_map(MetadataVersion::from_level)
        .map(metadata_version_row);
    tables.insert("feature metadata.version".into(), rows.collect());
    for feature in FEATURES {
        let rows = feature.levels.iter().map(level_row);
        tables.insert(format!("feature {}", feature.name), rows.collect());
    }
    Ok(tables)
}

fn key_rows(scope: Scope) -> Vec<String> {
    let mut shared: Vec<&Key> = keys(scope).iter().collect();
    shared.retain(|key| !configs::is_milena_only(key.name));
    shared.sort_by_key(|key| key.name);
    shared.into_iter().map(key_row).collect()
}

fn key_row(key: &Key) -> String {
    let columns = configs::row(key).trim().replace('\n', " | ");
    format!("{}: {columns}", key.name)
}

fn error_row(error: ErrorCode) -> String {
    let retry = if error.is_retriable() {
        "retriable"
    } else {
        "final"
    };
    format!("{} {} {retry}", error.code(), error.name())
}

fn metadata_version_row(version: MetadataVersion) -> String {
    let mut row = format!("{}: {}", version.level(), version.name());
    if version.did_metadata_change() {
        row += " | changes records";
    }
    if version > MetadataVersion::LATEST_PRODUCTION {
        row += " | unstable";
    }
    row
}

fn level_row(level: &FeatureLevel) -> String {
    let mut row = format!("{}: bootstrap {}", level.level, level.bootstrap.name());
    for (name, min) in level.dependencies {
        row += &format!(" | needs {name} {min}");
    }
    row
}
