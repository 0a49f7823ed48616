//! Lists the selected topics of both clusters, and derives the next [`Action`] for each.
//!
//! Copied records must never mix with those of a producer in the target, but a producer can write until the leaders
//! have learned that the topic is a mirror. So a topic is set up in three steps:
//!
//! - It is *marked* with the config `mirror.source`, which makes its leaders reject producers.
//! - Each leader confirms that it enforces the mark, and that its log is still empty.
//! - It is *started* with `mirror.started`, which admits the mirror's appends.
//!
//! The action depends only on what the clusters report, so any mirror can continue after a crash. `topics.rs` carries
//! it out.

use std::collections::BTreeMap;

use milena_base::{MirrorState, Uuid};
use milena_client::{Client, Error as ClientError};
use milena_config::{
    MIRROR_CONFIGS, MIRROR_GAPS, MIRROR_PROMOTED, MIRROR_SETTINGS, MIRROR_SOURCE, MIRROR_STARTED,
    MirrorMark,
};
use milena_protocol::Str;

use crate::configs::{
    self, CLEANUP_POLICY, DELETE_RETENTION_MS, RETENTION_BYTES, RETENTION_MS, TopicConfigs,
};
use crate::gaps::Gaps;
use crate::marks::{self, Positions};
use crate::replicator::{MirroredTopic, Side};
use crate::settings::{Selection, Settings};
use crate::{Error, translation};

/// The keys with which Apache Kafka, Confluent and Redpanda enable reads from an object store.
const TIERING_KEYS: [&str; 3] = [
    "remote.storage.enable",
    "confluent.tier.enable",
    "redpanda.remote.read",
];
const KEYS: [&str; 7] = [
    CLEANUP_POLICY,
    DELETE_RETENTION_MS,
    MIRROR_PROMOTED,
    MIRROR_SOURCE,
    MIRROR_STARTED,
    RETENTION_BYTES,
    RETENTION_MS,
];
const NOTE_KEYS: [&str; 3] = [MIRROR_CONFIGS, MIRROR_GAPS, MIRROR_SETTINGS];
pub(crate) const UNKNOWN_MARK: &str =
    "its mark in the target has an unknown format. Use the release of Milena that wrote it";
pub(crate) const NOT_STARTED: &str = "no mirror has started to copy it";
const NOT_EMPTY: &str = "it already has records in the target, and is not a mirror. Delete it there, or leave it \
                         out with --exclude";
const PROMOTED_OTHER: &str = "in the target it is the promoted copy of another topic, so it receives nothing from this \
                              source. To copy it, delete it in the target. Otherwise, leave it out with --exclude";

/// A topic in one cluster.
#[derive(Clone, Debug)]
pub(crate) struct Listed {
    pub id: Uuid,
    pub partitions: i32,
    pub replicas: usize,
    pub configs: Result<TopicConfigs, ClientError>,
    /// False if the cluster does not report its `cleanup.policy`.
    is_policy_known: bool,
}

impl Listed {
    pub fn value(&self, key: &str) -> Option<&str> {
        Some(&self.configs.as_ref().ok()?.get(key)?.text)
    }

    pub fn mark(&self) -> MirrorMark {
        MirrorMark::read(|key| self.value(key))
    }

    pub fn settings(&self) -> Option<Settings> {
        Settings::parse(self.value(MIRROR_SETTINGS)?)
    }

    pub fn gaps(&self) -> Option<Gaps> {
        Gaps::parse(self.value(MIRROR_GAPS)?)
    }

    /// Whether a later release has written its mark, its settings or its gaps.
    pub fn has_unknown_format(&self) -> bool {
        self.mark().is_unknown()
            || self.value(MIRROR_SETTINGS).is_some() && self.settings().is_none()
            || self.value(MIRROR_GAPS).is_some() && self.gaps().is_none()
    }

    /// Whether it is a mirror of this cluster or this topic, and not promoted.
    fn is_mirror_of(&self, cluster_id: Option<&str>, topic: Option<&Listed>) -> bool {
        let mark = self.mark();
        mark.state.is_read_only()
            && mark.source.is_some_and(|source| {
                cluster_id == Some(&source.cluster_id)
                    || topic.is_some_and(|topic| topic.id == source.topic_id)
            })
    }

    pub fn has_policy(&self, policy: &str) -> bool {
        self.value(CLEANUP_POLICY)
            .is_some_and(|policies| configs::has_policy(policies, policy))
    }

    /// How long tombstones stay, if the topic is compacted.
    pub fn delete_retention_ms(&self) -> Option<i64> {
        self.value(DELETE_RETENTION_MS)
            .filter(|_| self.has_policy("compact"))?
            .parse()
            .ok()
    }

    /// `retention.ms` and `retention.bytes`. Each is `None` if it deletes nothing.
    pub fn retention(&self) -> [Option<u64>; 2] {
        [RETENTION_MS, RETENTION_BYTES].map(|key| {
            self.value(key)
                .filter(|_| self.has_policy("delete"))?
                .parse()
                .ok()
        })
    }

    /// Whether its log can end in offsets without a batch, and has no remote part whose slow reads look the same.
    pub fn may_end_in_gap(&self) -> bool {
        self.has_policy("compact")
            && TIERING_KEYS
                .iter()
                .all(|key| self.value(key) != Some("true"))
    }

    pub fn error(&self) -> Option<&ClientError> {
        self.configs.as_ref().err()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Create,
    Mark,
    Start,
    /// A producer wrote before the leaders enforced the mark.
    Unmark,
    /// A cluster has not caught up with the last step, as described.
    Wait(String),
    Copy,
    Promoted,
    /// Only the target has the topic, and it is no mirror of this source.
    Ignore,
    Blocked(String),
}

impl Action {
    /// Why the topic is not being copied.
    pub fn obstacle(&self) -> Option<String> {
        match self {
            Action::Create | Action::Mark | Action::Start => Some(NOT_STARTED.into()),
            Action::Unmark => Some(NOT_EMPTY.into()),
            Action::Wait(reason) | Action::Blocked(reason) => Some(reason.clone()),
            Action::Copy | Action::Promoted | Action::Ignore => None,
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Topic {
    pub source: Option<Listed>,
    pub target: Option<Listed>,
    /// The target's leaders are probed only until the topic has started.
    positions: Positions,
}

impl Topic {
    /// The next step for this topic, given the id of the source cluster.
    fn action(&self, source_cluster: &str) -> Action {
        let unreadable = |side: Side, listed: &Listed| match listed.error() {
            Some(error) if !error.is_retriable() => Some(Action::Blocked(format!(
                "its configs in the {side} cannot be read: {error}"
            ))),
            None if listed.partitions > 0 => None,
            _ => Some(Action::Wait(format!("the {side} is still creating it"))),
        };
        if let Some(action) = self
            .target
            .as_ref()
            .and_then(|target| unreadable(Side::Target, target))
        {
            return action;
        }

        let mark = self.target.as_ref().map(Listed::mark).unwrap_or_default();
        let other_cluster = mark
            .source
            .as_ref()
            .map(|source| &source.cluster_id)
            .filter(|id| *id != source_cluster);
        let both = mark.source.as_ref().zip(self.source.as_ref());
        let is_other_topic = both.is_some_and(|(marked, source)| marked.is_other_topic(source.id));

        match (mark.state, &self.source, other_cluster) {
            _ if self.target.as_ref().is_some_and(Listed::has_unknown_format) => {
                Action::Blocked(UNKNOWN_MARK.into())
            }
            (MirrorState::Unmarked, None, _) | (_, None, Some(_)) => Action::Ignore,
            (MirrorState::Promoted, Some(_), _) if other_cluster.is_some() || is_other_topic => {
                Action::Blocked(PROMOTED_OTHER.into())
            }
            (MirrorState::Promoted, ..) => Action::Promoted,
            (_, _, Some(id)) => Action::Blocked(format!(
                "in the target it is a mirror of cluster {id}, and the source is {source_cluster}. Promote it with \
                 --promote --force, delete it in the target, or leave it out with --exclude"
            )),
            (MirrorState::Started, ..) => Action::Copy,
            (_, Some(source), _) if !is_other_topic => unreadable(Side::Source, source)
                .unwrap_or_else(|| self.setup_action(source, mark.state)),
            _ => Action::Blocked(
                "it was deleted in the source before copying began. Delete it in the target".into(),
            ),
        }
    }

    fn setup_action(&self, source: &Listed, state: MirrorState) -> Action {
        let Some(target) = &self.target else {
            return Action::Create;
        };
        let mut known = self.positions.iter().flatten();
        let has_records =
            known.any(|position| position.log_end > 0 && position.state < MirrorState::Started);
        let enforces = |position: &Option<marks::Position>| {
            position.is_some_and(|position| position.state >= state)
        };

        match state {
            _ if source.id == target.id => {
                Action::Blocked("both clusters have the same topic id for it".into())
            }
            MirrorState::Unmarked if has_records => Action::Blocked(NOT_EMPTY.into()),
            _ if has_records => Action::Unmark,
            _ if target.partitions > source.partitions => Action::Blocked(format!(
                "it has {} partitions in the target, but only {} in the source. Delete it in the target",
                target.partitions, source.partitions
            )),
            _ if self.positions.is_empty() || !self.positions.iter().all(enforces) => {
                Action::Wait("not all of its leaders in the target are ready".into())
            }
            MirrorState::Unmarked => Action::Mark,
            _ => Action::Start,
        }
    }

    /// Whether either cluster is known to compact it.
    pub fn is_compacted(&self) -> bool {
        let mut both = self.source.iter().chain(&self.target);
        both.any(|listed| listed.has_policy("compact"))
    }

    /// How many more partitions the source has than the target.
    pub fn missing_partitions(&self) -> i32 {
        let both = self.source.as_ref().zip(self.target.as_ref());
        both.map_or(0, |(source, target)| {
            (source.partitions - target.partitions).max(0)
        })
    }

    /// The source's number of partitions, if the target has more.
    pub fn fewer_source_partitions(&self) -> Option<i32> {
        let partitions = self.source.as_ref()?.partitions;
        (1..self.target.as_ref()?.partitions)
            .contains(&partitions)
            .then_some(partitions)
    }

    /// The replicator's view of a topic that is marked.
    pub fn mirrored(&self, name: &Str) -> Option<MirroredTopic> {
        let target = self.target.as_ref()?;
        let mark = target.mark();
        let is_promoted = mark.state == MirrorState::Promoted;
        Some(MirroredTopic {
            name: name.clone(),
            source: mark.source?,
            target_id: target.id,
            // Partitions that are added after the promotion have no source.
            partitions: self
                .fewer_source_partitions()
                .filter(|_| is_promoted)
                .unwrap_or(target.partitions),
            is_compacted: self
                .source
                .iter()
                .chain([target])
                .any(|listed| listed.has_policy("compact") || !listed.is_policy_known),
            is_promoted,
        })
    }
}

#[derive(Debug, Default)]
pub(crate) struct Catalog {
    pub source_cluster: String,
    pub target_cluster: String,
    pub topics: BTreeMap<Str, (Topic, Action)>,
}

impl Catalog {
    /// Lists the selected topics of both clusters, and decides their actions. It changes nothing.
    pub async fn discover(
        selection: &Selection,
        source: &mut Client,
        target: &mut Client,
    ) -> Result<Catalog, Error> {
        let is_selected = |name: &str| selection.has_topic(name);
        let (target_cluster, in_target) = list(Side::Target, target, &is_selected).await?;
        let (source_cluster, in_source) = list(Side::Source, source, &is_selected).await?;

        for (name, listed) in &in_source {
            // If both clusters have the same id, only the topic id can show which one is the mirror.
            let target_cluster = Some(&target_cluster[..]).filter(|id| *id != source_cluster);
            if listed.is_mirror_of(target_cluster, in_target.get(name)) {
                return Err(Error::Refused(format!(
                    "--from and --to are swapped: the source's {name} is a mirror of the target, and is not promoted"
                )));
            }
        }

        let mut topics: BTreeMap<Str, Topic> = BTreeMap::new();
        for (name, listed) in in_source {
            topics.entry(name).or_default().source = Some(listed);
        }
        let mut unstarted = Vec::new();
        for (name, listed) in in_target {
            if listed.mark().state < MirrorState::Started && topics.contains_key(&name) {
                unstarted.push(name.clone());
            }
            topics.entry(name).or_default().target = Some(listed);
        }

        for (name, positions) in marks::probe(target, &unstarted).await {
            topics.entry(name).or_default().positions = positions;
        }
        let topics = topics.into_iter().map(|(name, topic)| {
            let action = topic.action(&source_cluster);
            (name, (topic, action))
        });
        Ok(Catalog {
            topics: topics.collect(),
            source_cluster,
            target_cluster,
        })
    }

    /// The topics that need this action.
    pub fn with_action<'a>(
        &'a self,
        action: &'a Action,
    ) -> impl Iterator<Item = (&'a Str, &'a Topic)> {
        let topics = self
            .topics
            .iter()
            .filter(move |(_, (_, own))| own == action);
        topics.map(|(name, (topic, _))| (name, topic))
    }

    /// Whether there are mirrored topics, and all of them are promoted. Schemas and ACLs are then the target's own.
    pub fn is_promoted(&self) -> bool {
        let mut actions = self.topics.values().map(|(_, action)| action);
        self.with_action(&Action::Promoted).next().is_some()
            && actions.all(|action| {
                matches!(
                    action,
                    Action::Promoted | Action::Ignore | Action::Blocked(_)
                )
            })
    }
}

/// The configs that the catalog has of the target's topics.
pub(crate) async fn describe_target(
    target: &mut Client,
    names: &[Str],
) -> Result<BTreeMap<Str, Result<TopicConfigs, ClientError>>, ClientError> {
    configs::describe(target, names, Some(&[&KEYS[..], &NOTE_KEYS[..]].concat())).await
}

/// The id of a cluster and its selected topics.
pub(crate) async fn list(
    side: Side,
    client: &mut Client,
    is_selected: &dyn Fn(&str) -> bool,
) -> Result<(String, BTreeMap<Str, Listed>), Error> {
    let failed = |error| Error::request(side, error);
    let metadata = client.metadata("listTopics", None).await.map_err(failed)?;
    let selected = metadata.topics.iter().filter_map(|topic| {
        let name = topic
            .name
            .as_ref()
            .filter(|name| !topic.is_internal && is_selected(name))?;
        Some((name.detached(), topic))
    });
    let selected: BTreeMap<Str, _> = selected.collect();
    let names: Vec<Str> = selected.keys().cloned().collect();

    let described = match side {
        Side::Target => describe_target(client, &names).await,
        Side::Source => {
            let keys = [&KEYS[..], &TIERING_KEYS[..]].concat();
            configs::describe_source(client, &names, Some(&keys)).await
        }
    };
    let mut described = described.map_err(failed)?;

    let topics = selected.into_iter().map(|(name, topic)| {
        let omitted = || Err(ClientError::NotKnown("the response omits the topic".into()));
        let mut configs = described.remove(&name).unwrap_or_else(omitted);
        let is_policy_known = configs
            .as_ref()
            .is_ok_and(|configs| configs.contains_key(CLEANUP_POLICY));
        if let (Side::Source, Ok(configs)) = (side, &mut configs) {
            translation::translate(configs);
        }
        let replicas = topic
            .partitions
            .iter()
            .map(|partition| partition.replica_nodes.len());
        let listed = Listed {
            id: topic.topic_id,
            partitions: topic.partitions.len() as i32,
            replicas: replicas.min().unwrap_or(0),
            configs,
            is_policy_known,
        };
        (name, listed)
    });
    Ok((
        metadata.cluster_id.as_deref().unwrap_or_default().into(),
        topics.collect(),
    ))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::configs::Value;
    use crate::marks::Position;

    fn listed(id: u8, source: Option<&str>) -> Option<Listed> {
        let value = |cluster| Value {
            text: format!("{cluster}/t/{}", Uuid([1; 16])),
            is_set_on_topic: true,
            inherited: None,
        };
        let configs = source.map(|cluster| (MIRROR_SOURCE.to_string(), value(cluster)));
        Some(Listed {
            id: Uuid([id; 16]),
            partitions: 1,
            replicas: 1,
            is_policy_known: true,
            configs: Ok(configs.into_iter().collect()),
        })
    }

    /// The action for a topic of cluster `a`. Its configs in the target name the cluster `marked_for`, and its leader
    /// there reports `state` and `log_end`.
    fn action(marked_for: Option<&str>, state: MirrorState, log_end: i64) -> Action {
        let topic = Topic {
            source: listed(1, None),
            target: listed(2, marked_for),
            positions: vec![Some(Position {
                state,
                log_end,
                high_watermark: 0,
            })],
        };
        topic.action("a")
    }

    #[test]
    fn a_topic_starts_only_if_it_is_empty_while_its_leaders_enforce_the_mark() {
        use MirrorState::{Marked, Started, Unmarked};
        assert_eq!(action(None, Unmarked, 0), Action::Mark);
        assert_matches!(action(None, Unmarked, 1), Action::Blocked(_));
        assert_matches!(action(Some("a"), Unmarked, 0), Action::Wait(_));
        assert_eq!(action(Some("a"), Marked, 0), Action::Start);
        assert_eq!(action(Some("a"), Marked, 1), Action::Unmark);
        // Another mirror has started the topic since its configs were read.
        assert_eq!(action(Some("a"), Started, 1), Action::Start);
        assert_matches!(action(Some("b"), Marked, 0), Action::Blocked(_));
    }

    #[test]
    fn a_topic_whose_mark_has_an_unknown_format_is_left_alone() {
        let blocked = Action::Blocked(UNKNOWN_MARK.into());
        assert_eq!(action(Some("v3:a"), MirrorState::Marked, 1), blocked);
        assert_eq!(action(Some("v2::a"), MirrorState::Marked, 0), Action::Start);
    }

    #[test]
    fn only_a_compacted_topic_without_tiering_may_end_in_a_gap() {
        let may_end_in_gap = |configs: &[(&str, &str)]| {
            let value = |text: &str| Value {
                text: text.into(),
                is_set_on_topic: true,
                inherited: None,
            };
            let configs = configs
                .iter()
                .map(|(key, text)| (key.to_string(), value(text)));
            Listed {
                configs: Ok(configs.collect()),
                ..listed(1, None).unwrap()
            }
            .may_end_in_gap()
        };
        assert!(may_end_in_gap(&[
            (CLEANUP_POLICY, "compact"),
            ("remote.storage.enable", "false")
        ]));
        assert!(!may_end_in_gap(&[
            (CLEANUP_POLICY, "compact"),
            ("confluent.tier.enable", "true")
        ]));
        assert!(!may_end_in_gap(&[(CLEANUP_POLICY, "delete")]));
    }
}
