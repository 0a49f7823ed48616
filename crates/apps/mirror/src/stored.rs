//! The JSON that a mirror stores in the target: three topic configs, its own group's commit metadata, and its notes.
//!
//! Mirrors of different releases take over from each other, so these structs are separate from the types that the code
//! works with. `docs/internals/mirror.md` describes the formats. All times are in milliseconds since the Unix epoch.

use std::collections::{BTreeMap, BTreeSet};

use milena_stored_json::{or_default, parse};
use serde::{Deserialize, Serialize};

/// The version of all these formats. Optional fields are added without a new version.
pub(crate) const VERSION: u32 = 1;

/// The topic config `mirror.settings`. Each list has regular expressions.
#[derive(Deserialize, Serialize)]
pub(crate) struct SettingsJson {
    pub acls: bool,
    pub exclude: Vec<String>,
    pub groups: Vec<String>,
    pub schemas: bool,
    pub standby: bool,
    pub topics: Vec<String>,
    pub version: u32,
}

/// The topic config `mirror.gaps`.
#[derive(Deserialize, Serialize)]
pub(crate) struct GapsJson {
    /// Each gap's partition, its first offset, and the offset after its last one.
    pub gaps: Vec<(i32, i64, i64)>,
    pub version: u32,
}

/// The topic config `mirror.configs`. Its fields have different readers, so each is valid without the others.
#[derive(Default, Deserialize, Serialize)]
pub(crate) struct ConfigsJson {
    /// The keys and values that a mirror has set in the target.
    #[serde(default, deserialize_with = "or_default")]
    pub configs: BTreeSet<(String, String)>,
    /// The configs that are set on the source's topic. Release 0.3.0 did not store them.
    #[serde(default, deserialize_with = "or_default")]
    pub source: Option<BTreeMap<String, String>>,
    #[serde(default, deserialize_with = "or_default")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undo: Option<UndoSummary>,
    #[serde(default, deserialize_with = "or_default")]
    pub version: u32,
}

impl ConfigsJson {
    /// Text that is not JSON counts as an object without fields.
    pub fn read(text: &str) -> ConfigsJson {
        parse(text.as_bytes()).unwrap_or_default()
    }
}

/// The options and losses of the `milena undo` command that has returned a topic, or has begun to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct UndoSummary {
    /// The time of `--as-of`.
    #[serde(default, deserialize_with = "or_default")]
    pub as_of: Option<i64>,
    /// Whether records were left out.
    #[serde(default, deserialize_with = "or_default")]
    pub lacks_records: bool,
    /// Whether anything was left out, so that the command needed `--accept-loss`.
    #[serde(default, deserialize_with = "or_default", rename = "loss")]
    pub has_loss: bool,
    /// The flags that decide the result.
    #[serde(default, deserialize_with = "or_default")]
    pub options: String,
}

impl UndoSummary {
    /// Reads the value of `mirror.configs`. Release 0.4.0 stored no summary, which counts as no options and no loss.
    pub fn from_mirror_configs(text: &str) -> UndoSummary {
        ConfigsJson::read(text).undo.unwrap_or_default()
    }
}

/// The metadata of one commit of the group `__milena_mirror`. `ledger::Entry` explains the fields.
#[derive(Deserialize, Serialize)]
pub(crate) struct EntryJson {
    pub commits: Vec<(u32, i64)>,
    #[serde(default, deserialize_with = "or_default")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub heartbeat: Option<HeartbeatJson>,
    pub position: i64,
    /// `retention_ms` of `tombstones::Timeliness`.
    #[serde(default, deserialize_with = "or_default")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retention_ms: Option<i64>,
    /// `complete_at`, `read_to` and `late_end` of `tombstones::Timeliness`.
    #[serde(default, deserialize_with = "or_default")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeliness: Option<[i64; 3]>,
    pub version: u32,
}

/// The key of a record in the topic `__milena_mirror`.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum NoteKeyJson {
    /// The source's cluster id; the codes of the resource type, pattern type, operation and permission; and the
    /// resource's name, the principal and the host.
    Acl(String, [i8; 4], [String; 3]),
    /// The id of the target's topic, and the partition.
    Verified(String, i32),
    /// The registry's context, and its config as JSON with sorted members.
    Config(String, String),
}

#[derive(Deserialize, Serialize)]
pub(crate) struct NoteValueJson {
    pub offset: i64,
    pub version: u32,
}

/// The stored form of `ledger::Heartbeat`.
#[derive(Deserialize, Serialize)]
pub(crate) struct HeartbeatJson {
    pub at: i64,
    #[serde(default, deserialize_with = "or_default")]
    pub cut_at: Option<i64>,
    #[serde(default, deserialize_with = "or_default")]
    pub errors: Vec<String>,
    #[serde(default, deserialize_with = "or_default")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<i64>,
    #[serde(default, deserialize_with = "or_default")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub omitted: Vec<String>,
    #[serde(default, deserialize_with = "or_default")]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub outage: bool,
    #[serde(default, deserialize_with = "or_default")]
    pub source_at: Option<i64>,
    #[serde(default, deserialize_with = "or_default")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topics: Option<u64>,
    #[serde(default, deserialize_with = "or_default")]
    pub uncut: Vec<String>,
    pub until: i64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_field_of_an_undo_is_optional() {
        let read = UndoSummary::from_mirror_configs;
        let of_0_5 =
            r#"{"undo":{"as_of":5,"lacks_records":false,"loss":true,"options":"--x"},"version":1}"#;
        let expected = UndoSummary {
            as_of: Some(5),
            lacks_records: false,
            has_loss: true,
            options: "--x".into(),
        };
        assert_eq!(read(of_0_5), expected);
        assert!(read(r#"{"undo":{"as_of":"x","lacks_records":true,"new":1}}"#).lacks_records);

        let of_0_4 = r#"{"configs":[],"source":{},"version":1}"#;
        for text in [of_0_4, "", r#"{"undo":7}"#] {
            assert_eq!(read(text), UndoSummary::default(), "{text}");
        }
    }
}
