//! How long a topic keeps its records, and which of them a change of its configs would delete.

use maud::{Html, html};
use milena_admin::configs::Configs;
use milena_client::{Client, now_millis};
use milena_config::{ConfigSource, Scope, keys};
use milena_protocol::metadata_response::MetadataResponseTopic;

use crate::parts::{
    Quantity, format_approximate, format_bytes, format_exact_duration, quantity_of,
};
use crate::queries::{self, OffsetSpec};

/// With this config, turning off remote storage deletes the remote records.
const DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";

/// A limit is `None` if there is none, or if the cleanup policy ignores it.
#[derive(Hash)]
pub struct Retention {
    is_compacted: bool,
    millis: Option<i64>,
    bytes: Option<i64>,
}

impl Retention {
    fn read<'a>(value: impl Fn(&str) -> Option<&'a str>) -> Retention {
        let [policy, millis, bytes] = ["cleanup.policy", "retention.ms", "retention.bytes"]
            .map(|key| value(key).unwrap_or_default());
        let limit = |text: &str| {
            text.parse()
                .ok()
                .filter(|limit| *limit >= 0 && policy.contains("delete"))
        };
        Retention {
            is_compacted: policy.contains("compact"),
            millis: limit(millis),
            bytes: limit(bytes),
        }
    }

    pub fn of(configs: &Configs) -> Retention {
        Retention::read(|key| configs.value(key))
    }
}

/// A warning for a retention limit that the cleanup policy ignores.
pub fn no_effect_warning(policy: &str, key: &str, value: &str) -> Option<String> {
    let is_limit = key.starts_with("retention.") && value != "-1";
    (is_limit && policy == "compact")
        .then(|| "Its retention has no effect until its cleanup policy includes delete.".into())
}

/// The tiles of a topic's overview.
pub fn figures(configs: &Configs) -> [(&'static str, Html); 2] {
    let Retention { millis, bytes, .. } = Retention::of(configs);
    let retention = html! {
        @match (millis, bytes) {
            (None, None) => "unlimited",
            (Some(millis), None) => (format_exact_duration(millis)),
            (None, Some(bytes)) => { (format_bytes(bytes)) " " small { "per partition" } },
            (Some(millis), Some(bytes)) => { (format_exact_duration(millis)) " " small { "or " (format_bytes(bytes)) " per partition" } },
        }
    };
    let policy = configs.value("cleanup.policy").unwrap_or("–");
    [
        ("Retention", retention),
        ("Cleanup policy", html! { (policy.replace(',', ", ")) }),
    ]
}

/// The value that a key has without the topic's own, in the key's unit. The broker's key can have another one.
fn inherited_value(configs: &Configs, key: &str) -> Option<String> {
    let synonyms = configs.0.get(key)?.synonyms.iter();
    let mut inherited = synonyms.filter(|it| it.source != ConfigSource::DynamicTopic as i8);
    let Some((name, value)) = inherited.find_map(|it| Some((&it.name, it.value.as_deref()?)))
    else {
        // Brokers do not list the built-in default of every key.
        return keys(Scope::Topic).get(key)?.default_text();
    };
    Some(match (quantity_of(name), value.parse::<i64>()) {
        (Some(Quantity::Duration(unit_ms)), Ok(number @ 1..)) => {
            number.saturating_mul(unit_ms).to_string()
        }
        _ => value.to_owned(),
    })
}

/// One sentence for each way in which setting a key, or resetting it (`None`), deletes records.
pub async fn losses(
    client: &mut Client,
    topic: &MetadataResponseTopic,
    configs: &Configs,
    key: &str,
    value: Option<&str>,
) -> Vec<String> {
    let value = value
        .map(str::to_owned)
        .or_else(|| inherited_value(configs, key));
    let changed = |name: &str| {
        if name == key {
            value.as_deref()
        } else {
            configs.value(name)
        }
    };
    let is =
        |name, expected: &str| changed(name).is_some_and(|it| it.eq_ignore_ascii_case(expected));
    if configs.boolean("remote.storage.enable") == Some(true)
        && !is("remote.storage.enable", "true")
        && is(DELETE_ON_DISABLE, "true")
    {
        return vec!["All records that are only in remote storage will be deleted.".into()];
    }

    let before = Retention::of(configs);
    let after = Retention::read(changed);
    let shrunk =
        |old: Option<i64>, new: Option<i64>| new.filter(|new| old.is_none_or(|old| *new < old));
    let mut losses = Vec::new();
    if let Some(millis) = shrunk(before.millis, after.millis) {
        losses.push(loss_by_age(client, topic, millis).await);
    }
    if let Some(bytes) = shrunk(before.bytes, after.bytes) {
        losses.push(loss_by_size(client, topic, bytes).await);
    }
    if after.is_compacted && !before.is_compacted {
        losses.push("Compaction will delete all records of each key except the latest, and those without a key.".into());
    }
    losses
}

async fn loss_by_age(client: &mut Client, topic: &MetadataResponseTopic, millis: i64) -> String {
    let age = format_exact_duration(millis);
    let oldest_kept = OffsetSpec::AtTimestamp(now_millis() - millis);
    match queries::records_before(client, topic, oldest_kept).await {
        Some(0) => {
            format!("Records will be deleted once they are older than {age}. None is that old yet.")
        }
        Some(count) => format!(
            "This deletes {}, older than {age}.",
            format_approximate(count, "record")
        ),
        None => format!("This deletes all records older than {age}. They could not be counted."),
    }
}

async fn loss_by_size(client: &mut Client, topic: &MetadataResponseTopic, limit: i64) -> String {
    let directories = queries::describe_log_dirs(client, Some(topic)).await;
    let sizes = queries::partition_sizes(&directories);
    // A tiered segment can also be on the disk, so the sum is an upper bound.
    let excess = sizes
        .values()
        .map(|size| (size.local + size.remote.unwrap_or(0) - limit).max(0));
    let now = match excess.sum() {
        _ if queries::topic_bytes(topic, &sizes).is_none() => {
            "The current sizes are unknown.".into()
        }
        0 => "None is that large yet.".into(),
        bytes => format!("That is up to {} now.", format_bytes(bytes)),
    };
    format!(
        "The oldest records will be deleted from each partition above {}. {now}",
        format_bytes(limit)
    )
}
