//! Decides which topic configs the target takes from the source, and reads and changes configs in bulk.
//!
//! The clusters can have different defaults, and a shorter default retention in the target would delete copied records.
//! So the keys that decide which records are kept or accepted get the source's effective value, even if the source only
//! inherits it. Other keys are copied only if they are set on the topic, and those of replication and storage are not
//! followed. Once a standby has started, it accepts no change that would delete records earlier.
//!
//! An operator can override a config in the target. To recognize that, the mirror stores the values that it has set
//! itself ([`Owned`]), and leaves all others alone.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::ErrorCode;
use milena_client::configs::{self, Detail, TOPIC};
use milena_client::{Client, Error as ClientError, Target};
use milena_config::{
    MIRROR_CONFIGS, MIRROR_SETTINGS, MirrorMark, REGISTRY_OWNED, RETENTION_ON_FULL,
};
use milena_protocol::Str;
use milena_protocol::describe_configs_response::DescribeConfigsResourceResult;
use milena_stored_json::to_text;

use crate::Error;
use crate::settings::Settings;
use crate::stored::{ConfigsJson, UndoSummary, VERSION};

/// The number of topics in one request. The description of a topic takes about 10 KB of memory.
pub(crate) const TOPICS_PER_REQUEST: usize = 200;
const SET_ON_TOPIC: i8 = 1;

pub(crate) const CLEANUP_POLICY: &str = "cleanup.policy";
pub(crate) const DELETE_RETENTION_MS: &str = "delete.retention.ms";
pub(crate) const COMPACTION_LAG_MS: &str = "min.compaction.lag.ms";
pub(crate) const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";
pub(crate) const RETENTION_BYTES: &str = "retention.bytes";
pub(crate) const RETENTION_MS: &str = "retention.ms";
/// These decide which records the target keeps. No topic is copied without them.
pub(crate) const RETENTION_KEYS: [&str; 5] = [
    CLEANUP_POLICY,
    DELETE_RETENTION_MS,
    COMPACTION_LAG_MS,
    RETENTION_BYTES,
    RETENTION_MS,
];
/// These decide what producers may write after the promotion.
pub(crate) const PRODUCER_KEYS: [&str; 5] = [
    "compression.type",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Value {
    pub text: String,
    pub is_set_on_topic: bool,
    /// The value without the topic's own, if it is known.
    pub inherited: Option<String>,
}

pub(crate) type TopicConfigs = BTreeMap<String, Value>;
/// The new value of each key. `None` deletes it.
pub(crate) type Changes = BTreeMap<String, Option<String>>;

/// The keys and values that a mirror has set in the target, from `mirror.configs`. Any other config of the topic is the
/// operator's.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Owned(BTreeSet<(String, String)>);

impl Value {
    /// The value that the topic would have without its own.
    pub fn default_text(&self) -> Option<&String> {
        if self.is_set_on_topic {
            self.inherited.as_ref()
        } else {
            Some(&self.text)
        }
    }
}

impl Owned {
    /// `None` if the topic has no list. One in an unknown format has no entries.
    pub fn read(target: &TopicConfigs) -> Option<Owned> {
        let stored = ConfigsJson::read(&target.get(MIRROR_CONFIGS)?.text);
        let pairs = (stored.version == VERSION).then_some(stored.configs);
        Some(Owned(pairs.unwrap_or_default()))
    }

    /// For a topic that was started without a list. Its mirror replaced every value that differed from the source's.
    pub fn adopt(source: &TopicConfigs, target: &TopicConfigs) -> Owned {
        let equal = target.iter().filter(|(key, value)| {
            let is_equal = source.get(*key).is_some_and(|it| it.text == value.text);
            value.is_set_on_topic && !is_local(key) && is_equal
        });
        Owned(
            equal
                .map(|(key, value)| (key.clone(), value.text.clone()))
                .collect(),
        )
    }

    /// `source` has the configs that are set on the source's topic. A failback returns them.
    pub fn text(&self, source: &BTreeMap<String, String>, undo: Option<&UndoSummary>) -> String {
        to_text(&ConfigsJson {
            configs: self.0.clone(),
            source: Some(source.clone()),
            undo: undo.cloned(),
            version: VERSION,
        })
    }

    pub fn has_key(&self, key: &str) -> bool {
        self.0.iter().any(|(owned, _)| owned == key)
    }

    /// The value that the operator has set for this key, if any.
    pub fn operator_value<'a>(&self, target: &'a TopicConfigs, key: &str) -> Option<&'a str> {
        let value = target.get(key).filter(|value| value.is_set_on_topic)?;
        (!self.0.contains(&(key.into(), value.text.clone()))).then_some(&value.text[..])
    }

    /// The list to store before these changes. It has the old values too, because a change can fail.
    pub fn before(mut self, changes: &Changes, target: &TopicConfigs) -> Owned {
        self.0.retain(|(key, text)| {
            target
                .get(key)
                .is_some_and(|value| value.is_set_on_topic && value.text == *text)
        });
        let set = changes
            .iter()
            .filter_map(|(key, value)| Some((key.clone(), value.clone()?)));
        self.0.extend(set);
        self
    }
}

/// Whether the target's topic is a standby. One without a stored mode may be, so it counts as one.
pub(crate) fn is_standby(target: &TopicConfigs) -> bool {
    let stored = target.get(MIRROR_SETTINGS);
    stored
        .and_then(|value| Settings::parse(&value.text))
        .is_none_or(|settings| settings.is_standby)
}

/// Whether the target must keep the records that the source deletes: it is a standby, or its operator has set a longer
/// retention.
pub(crate) fn keeps_records(source: &TopicConfigs, target: &TopicConfigs) -> bool {
    let owned = Owned::read(target).unwrap_or_default();
    let is_longer = |key: &&str| {
        let values = owned.operator_value(target, key).zip(source.get(*key));
        values.is_some_and(|(own, value)| shortens_retention(key, own, &value.text))
    };
    is_standby(target) || [RETENTION_MS, RETENTION_BYTES].iter().any(is_longer)
}

/// Whether a key is not copied, because it concerns the replication, storage or mirroring of its own cluster.
pub(crate) fn is_local(key: &str) -> bool {
    let local = [
        MIN_INSYNC_REPLICAS,
        "unclean.leader.election.enable",
        REGISTRY_OWNED,
        RETENTION_ON_FULL,
    ];
    local.contains(&key)
        || MirrorMark::has_key(key)
        || key.ends_with(".replication.throttled.replicas")
        || key.starts_with("remote.")
        || key.starts_with("local.retention.")
}

pub(crate) fn has_policy(policies: &str, policy: &str) -> bool {
    policies.split(',').any(|item| item.trim() == policy)
}

/// Both policies remove records, so a standby adopts neither.
fn adds_policy(current: &str, new: &str) -> bool {
    ["compact", "delete"]
        .into_iter()
        .any(|policy| has_policy(new, policy) && !has_policy(current, policy))
}

/// Whether the target would delete records earlier with the new value.
fn shortens_retention(key: &str, current: &str, new: &str) -> bool {
    let limit = |text: &str| text.trim().parse::<u64>().unwrap_or(u64::MAX);
    match key {
        CLEANUP_POLICY => adds_policy(current, new),
        _ => RETENTION_KEYS.contains(&key) && limit(new) < limit(current),
    }
}

/// The changes that make the target's topic behave like the source's. For the keys that decide which records are kept
/// or accepted, that includes values that the source inherits from its brokers.
pub(crate) fn plan(source: &TopicConfigs, target: &TopicConfigs, keeps_retention: bool) -> Changes {
    let mut changes = Changes::new();
    for (key, value) in source.iter().filter(|(key, _)| !is_local(key)) {
        let Some(current) = target.get(key) else {
            continue;
        };
        if keeps_retention && shortens_retention(key, &current.text, &value.text) {
            continue;
        }
        let must_match =
            RETENTION_KEYS.contains(&key.as_str()) || PRODUCER_KEYS.contains(&key.as_str());
        if value.is_set_on_topic || must_match && current.default_text() != Some(&value.text) {
            if !current.is_set_on_topic || current.text != value.text {
                changes.insert(key.clone(), Some(value.text.clone()));
            }
        } else if current.is_set_on_topic {
            changes.insert(key.clone(), None);
        }
    }
    changes
}

/// What the source's topic has that the target's will lack.
pub(crate) fn warnings(
    source: &TopicConfigs,
    target: &TopicConfigs,
    keeps_retention: bool,
) -> Vec<String> {
    let unknown = source.iter().filter(|(key, value)| {
        value.is_set_on_topic && !is_local(key) && !target.contains_key(*key)
    });
    let unknown = unknown.map(|(key, value)| {
        format!(
            "{key}={} is not copied, because the target does not know it",
            value.text
        )
    });
    let is_tiered = |configs: &TopicConfigs| {
        configs
            .get("remote.storage.enable")
            .is_some_and(|value| value.text == "true")
    };
    let tiering = (is_tiered(source) && !is_tiered(target)).then(|| {
        "it is tiered in the source, but the target keeps all records on its disks unless you set \
         remote.storage.enable there"
            .to_string()
    });
    let policies = target.get(CLEANUP_POLICY).zip(source.get(CLEANUP_POLICY));
    let policies =
        policies.filter(|(current, new)| keeps_retention && adds_policy(&current.text, &new.text));
    let policy = policies.map(|(current, new)| {
        format!(
            "the standby keeps cleanup.policy={}, although the source has {}",
            current.text, new.text
        )
    });
    unknown.chain(tiering).chain(policy).collect()
}

/// Describes all configs of these topics, or only `keys`.
pub(crate) async fn describe(
    client: &mut Client,
    names: &[Str],
    keys: Option<&[&'static str]>,
) -> Result<BTreeMap<Str, Result<TopicConfigs, ClientError>>, ClientError> {
    let detail = keys.map_or(Detail::Synonyms, |_| Detail::Value);
    let mut described = BTreeMap::new();
    for names in names.chunks(TOPICS_PER_REQUEST) {
        for result in configs::describe_topics(client, names, keys, detail).await? {
            let checked = ClientError::check(result.error_code, result.error_message.as_deref());
            let configs = checked.map(|()| result.configs.iter().filter_map(entry).collect());
            described.insert(result.resource_name.detached(), configs);
        }
    }
    Ok(described)
}

/// Like [`describe`], for a source that may lack DescribeConfigs. Its topics then have no configs.
pub(crate) async fn describe_source(
    client: &mut Client,
    names: &[Str],
    keys: Option<&[&'static str]>,
) -> Result<BTreeMap<Str, Result<TopicConfigs, ClientError>>, ClientError> {
    let is_unsupported = |error: &ClientError| {
        matches!(error, ClientError::Unsupported { .. })
            || matches!(
                error.code(),
                Some(ErrorCode::UnsupportedVersion | ErrorCode::InvalidRequest)
            )
    };
    let empty = |name: &Str| (name.clone(), Ok(TopicConfigs::new()));
    let mut described = match describe(client, names, keys).await {
        Err(error) if is_unsupported(&error) => names.iter().map(empty).collect(),
        result => result?,
    };
    for configs in described.values_mut() {
        if configs.as_ref().is_err_and(is_unsupported) {
            *configs = Ok(TopicConfigs::new());
        }
    }
    Ok(described)
}

pub(crate) fn entry(config: &DescribeConfigsResourceResult) -> Option<(String, Value)> {
    // A broker's key with another unit, such as log.retention.hours, is listed as a synonym too.
    let inherited = config
        .synonyms
        .iter()
        .find(|synonym| synonym.source != SET_ON_TOPIC);
    let inherited = inherited.and_then(|synonym| {
        let unit_ms = [(".hours", 3_600_000), (".minutes", 60_000)]
            .into_iter()
            .find(|(unit, _)| synonym.name.ends_with(unit));
        let text = synonym.value.as_deref()?;
        match unit_ms {
            Some((_, unit_ms)) => Some(
                text.parse::<i64>()
                    .ok()?
                    .saturating_mul(unit_ms)
                    .max(-1)
                    .to_string(),
            ),
            None => Some(text.to_string()),
        }
    });
    let value = Value {
        text: config.value.as_ref()?.to_string(),
        is_set_on_topic: config.config_source == SET_ON_TOPIC,
        inherited,
    };
    Some((config.name.to_string(), value))
}

/// Changes the configs of the target's topics. Returns the topics whose changes were rejected.
pub(crate) async fn alter(
    target: &mut Client,
    changes: &[(Str, Changes)],
) -> Result<BTreeMap<Str, ClientError>, Error> {
    alter_or_validate(target, changes, false).await
}

pub(crate) async fn alter_or_validate(
    target: &mut Client,
    changes: &[(Str, Changes)],
    validate_only: bool,
) -> Result<BTreeMap<Str, ClientError>, Error> {
    let resource = |(name, changes): &(Str, Changes)| {
        let changes = changes.iter();
        let changes = changes.map(|(key, value)| configs::set_or_delete(key, value.as_deref()));
        configs::resource(TOPIC, name, changes.collect())
    };
    let mut failures = BTreeMap::new();
    for changes in changes.chunks(TOPICS_PER_REQUEST) {
        let resources = changes.iter().map(resource).collect();
        let rejected = configs::alter_each(target, Target::Any, resources, validate_only).await;
        failures.extend(rejected.map_err(Error::in_target)?);
    }
    Ok(failures)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `key=value` is inherited, and `key=value/inherited` is set on the topic.
    fn configs(text: &str) -> TopicConfigs {
        let entry = |pair: &str| {
            let (key, value) = pair.split_once('=').unwrap();
            let (text, inherited) = value.split_once('/').unwrap_or((value, value));
            let value = Value {
                text: text.into(),
                is_set_on_topic: value.contains('/'),
                inherited: Some(inherited.into()),
            };
            (key.to_string(), value)
        };
        text.split(' ').map(entry).collect()
    }

    fn planned(source: &str, target: &str, keeps_retention: bool) -> String {
        let changes = plan(&configs(source), &configs(target), keeps_retention);
        let changes = changes
            .iter()
            .map(|(key, value)| format!("{key}={}", value.as_deref().unwrap_or("deleted")));
        changes.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn retention_is_copied_even_if_the_source_inherits_it() {
        let source =
            "retention.ms=30 segment.ms=1 flush.ms=2/9 min.insync.replicas=2/1 unknown=1/0";
        let target = "retention.ms=7 segment.ms=5 flush.ms=9 min.insync.replicas=1";
        assert_eq!(planned(source, target, false), "flush.ms=2 retention.ms=30");
        assert_eq!(warnings(&configs(source), &configs(target), false).len(), 1);
        assert_eq!(planned("retention.ms=30", "retention.ms=30/7", false), "");
        assert_eq!(
            planned("retention.ms=7", "retention.ms=30/7", false),
            "retention.ms=deleted"
        );
    }

    #[test]
    fn a_config_is_the_operators_unless_the_mirror_has_set_that_value() {
        let source = configs("retention.ms=5/7 segment.ms=1/7");
        let mut target = configs("retention.ms=900/7 segment.ms=1/7");
        let owned = Owned::adopt(&source, &target);
        let values = ["retention.ms", "segment.ms"].map(|key| owned.operator_value(&target, key));
        assert_eq!(values, [Some("900"), None]);
        let follows = format!("{MIRROR_SETTINGS}={}", Settings::default().text());
        target.extend(configs(&follows));
        assert!(keeps_records(&source, &target));
        let change = Changes::from([("retention.ms".into(), Some("900".into()))]);
        let list = format!(
            "{MIRROR_CONFIGS}={}",
            owned.before(&change, &target).text(&BTreeMap::new(), None)
        );
        target.extend(configs(&list));
        assert!(!keeps_records(&source, &target));
        target.remove(MIRROR_SETTINGS);
        assert!(keeps_records(&source, &target));
    }

    #[test]
    fn a_standby_follows_only_longer_retention() {
        let target = "cleanup.policy=compact/delete retention.bytes=-1 retention.ms=7";
        let source = "cleanup.policy=delete retention.bytes=5/-1 retention.ms=-1/7";
        assert_eq!(planned(source, target, true), "retention.ms=-1");
        assert_eq!(
            planned(
                "cleanup.policy=compact/delete",
                "cleanup.policy=delete",
                true
            ),
            ""
        );
        assert_eq!(
            planned(source, target, false),
            "cleanup.policy=deleted retention.bytes=5 retention.ms=-1"
        );
    }

    const LIST_OF_0_3: &str = r#"{"configs":[["segment.ms","5"]],"version":1}"#;
    const LIST_OF_0_4: &str =
        r#"{"configs":[["segment.ms","5"]],"source":{"flush.ms":"9"},"version":1}"#;
    const UNDO_OF_0_5: &str = r#"{"as_of":null,"lacks_records":false,"loss":true,"options":""}"#;

    fn read_list(text: &str) -> Owned {
        Owned::read(&configs(&format!("{MIRROR_CONFIGS}={text}"))).unwrap()
    }

    #[test]
    fn the_lists_of_earlier_releases_are_read_and_written() {
        let owned = Owned([("segment.ms".into(), "5".into())].into());
        let with_undo = LIST_OF_0_4.replace(
            r#""version""#,
            &format!(r#""undo":{UNDO_OF_0_5},"version""#),
        );
        for text in [LIST_OF_0_3, LIST_OF_0_4, &with_undo] {
            assert_eq!(read_list(text), owned, "{text}");
        }

        let source = BTreeMap::from([("flush.ms".into(), "9".into())]);
        let undo = Some(serde_json::from_str(UNDO_OF_0_5).unwrap());
        assert_eq!(owned.text(&source, None), LIST_OF_0_4);
        assert_eq!(owned.text(&source, undo.as_ref()), with_undo);
    }

    #[test]
    fn a_list_needs_only_its_version_and_its_configs() {
        let extended = LIST_OF_0_3.replace('{', r#"{"new":[],"source":7,"undo":7,"#);
        assert!(read_list(&extended).has_key("segment.ms"));

        for (old, new) in [
            (":1", ":2"),
            ("version", "other"),
            ("configs", "other"),
            ("}", ""),
        ] {
            assert_eq!(
                read_list(&LIST_OF_0_3.replace(old, new)),
                Owned::default(),
                "{old}"
            );
        }
    }
}
