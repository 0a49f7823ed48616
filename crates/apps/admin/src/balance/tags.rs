//! Throttles our moves, and tags them as ours.
//!
//! Kafka does not record which client started a reassignment, and it rejects or hides unknown config keys. But it
//! parses the numbers in throttle configs and stores their spelling, so we write ours with leading zeros:
//!
//! | Config | Value | Meaning |
//! |---|---|---|
//! | a topic's throttled replicas | `07:3` | we move partition 7, and broker 3 takes part |
//! | a topic's throttled leader replicas | `007:3` | we move this replica to another log directory |
//! | the cluster-wide rates | `01000`, `001000`, `0001000` | 1000 bytes per second; the zeros are the [`Owner`] |
//! | a broker's rate for log directories | `09223372036854775807` | unlimited; the broker is drained without a cordon |
//!
//! A tag is thus written and removed together with its throttle, and never collides with the operator's own entries.
//! The rates are cluster-wide defaults because only a running broker accepts changes to its own configs, and because
//! a rate that the operator set for one broker then takes precedence.
//!
//! The number of zeros is also the version of this format. Version 1, shown above, has one to three. Four to six are
//! reserved for version 2, and so on. If a cluster has tags of a later version, we refuse to act on it, because we
//! would mistake those moves and throttles for the operator's.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{BrokerId, TopicPartition};
use milena_client::{Client, Error};

use super::{Failure, State};
use crate::Replica;
use crate::configs::{self, Change, Changes, Level, Resource};
use crate::reassignments::Reassignment;
use crate::snapshot::Broker;
use crate::throttles::{DIR_RATE, FOLLOWER_RATE, FOLLOWER_REPLICAS, LEADER_RATE, LEADER_REPLICAS};

const RATES: [&str; 3] = [LEADER_RATE, FOLLOWER_RATE, DIR_RATE];
const LISTS: [&str; 2] = [LEADER_REPLICAS, FOLLOWER_REPLICAS];
pub(super) const DRAINING: &str = "09223372036854775807";
/// Kafka limits a config's value to 32,767 characters. The rest is for the tags of the last move that is admitted.
const LIST_CHARS_MAX: usize = 30_000;
const VERSION: usize = 1;
const ZEROS_PER_VERSION: usize = 3;

/// What set the rates. The value is the number of leading zeros.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    Command = 1,
    Automatic = 2,
    /// A cancellation is in progress. Every execution that sees this stops.
    Cancellation = 3,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    BetweenBrokers = 1,
    BetweenDirs = 2,
}

/// One of our entries in a topic's list of throttled replicas.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Tag {
    partition: TopicPartition,
    kind: Kind,
    key: &'static str,
    broker: BrokerId,
}

pub(super) type Tags = BTreeSet<Tag>;

/// The number of leading zeros that a number does not need, and its value.
fn split_zeros(text: &str) -> Option<(usize, u64)> {
    let value: u64 = text
        .parse()
        .ok()
        .filter(|_| text.bytes().all(|byte| byte.is_ascii_digit()))?;
    Some((text.len() - value.to_string().len(), value))
}

impl Tag {
    fn parse(topic: &str, key: &'static str, item: &str) -> Option<Tag> {
        let (partition, broker) = item.split_once(':')?;
        let (zeros, index) = split_zeros(partition)?;
        let kinds = [Kind::BetweenBrokers, Kind::BetweenDirs];
        let tag = Tag {
            partition: TopicPartition::new(topic, index.try_into().ok()?),
            kind: kinds.into_iter().find(|kind| *kind as usize == zeros)?,
            key,
            broker: broker.parse().ok()?,
        };
        (tag.item() == item).then_some(tag)
    }

    pub(super) fn topic(&self) -> &str {
        &self.partition.topic
    }

    fn item(&self) -> String {
        format!(
            "{}{}:{}",
            "0".repeat(self.kind as usize),
            self.partition.partition,
            self.broker
        )
    }
}

impl State {
    fn throttled_replicas(&self, topic: &str, key: &str) -> impl Iterator<Item = &str> + use<'_> {
        let configs = self
            .snapshot
            .topics
            .get(topic)
            .and_then(|topic| topic.configs.as_ref().ok());
        let list = configs
            .and_then(|configs| configs.value(key))
            .unwrap_or_default();
        list.split(',')
            .map(str::trim)
            .filter(|item| !item.is_empty())
    }

    /// Fails if a throttle config has a tag of a later version.
    pub(super) fn check_tag_versions(&self) -> Result<(), Failure> {
        let topics = self.snapshot.topics.keys();
        let lists = topics.flat_map(|topic| LISTS.map(|key| (topic, key)));
        let items = lists.flat_map(|(topic, key)| {
            self.throttled_replicas(topic, key)
                .map(move |item| (key, item))
        });
        let rates = RATES
            .into_iter()
            .filter_map(|key| Some((key, self.default_rate(key)?)));
        for (key, value) in items.chain(rates) {
            let number = value
                .split_once(':')
                .map_or(value, |(partition, _)| partition);
            let zeros = split_zeros(number).map_or(0, |(zeros, _)| zeros);
            let version = zeros.div_ceil(ZEROS_PER_VERSION);
            if version > VERSION {
                let value = value.to_owned();
                return Err(Failure::LaterTags {
                    key,
                    value,
                    version,
                });
            }
        }
        Ok(())
    }

    /// The operator's `*` throttles every replica already, and Kafka allows no other entry beside it.
    fn accepts_tags(&self, topic: &str, key: &str) -> bool {
        self.throttled_replicas(topic, key).next() != Some("*")
    }

    /// Whether moves of this topic can be recognized as ours.
    pub(super) fn can_tag(&self, topic: &str) -> bool {
        LISTS.iter().any(|key| self.accepts_tags(topic, key))
    }

    /// How long our tags in one of a topic's lists may become beside the operator's entries.
    pub(super) fn tag_chars_max(&self, topic: &str) -> usize {
        let operator_chars = LISTS.map(|key| {
            let items = self.throttled_replicas(topic, key);
            let foreign = items.filter(|item| Tag::parse(topic, key, item).is_none());
            foreign.map(|item| item.len() + 1).sum::<usize>()
        });
        LIST_CHARS_MAX
            .saturating_sub(operator_chars[0].max(operator_chars[1]))
            .max(1)
    }

    fn tags_in(&self, topic: &str) -> impl Iterator<Item = Tag> {
        LISTS.into_iter().flat_map(move |key| {
            let items = self.throttled_replicas(topic, key);
            items.filter_map(move |item| Tag::parse(topic, key, item))
        })
    }

    /// All tags in the cluster.
    pub(super) fn tags(&self) -> Tags {
        self.snapshot
            .topics
            .keys()
            .flat_map(|topic| self.tags_in(topic))
            .collect()
    }

    /// Any replica can become the leader during a move, but only the new ones are throttled as followers.
    pub(super) fn tags_for(&self, partition: &TopicPartition, reassignment: &Reassignment) -> Tags {
        let lists = [
            (LEADER_REPLICAS, &reassignment.replicas),
            (FOLLOWER_REPLICAS, &reassignment.adding),
        ];
        let lists = lists
            .into_iter()
            .filter(|(key, _)| self.accepts_tags(&partition.topic, key));
        let tags = lists.flat_map(|(key, brokers)| {
            brokers.iter().map(move |broker| Tag {
                partition: partition.clone(),
                kind: Kind::BetweenBrokers,
                key,
                broker: *broker,
            })
        });
        tags.collect()
    }

    pub(super) fn tag_for_dir_move(&self, (broker, topic, index): &Replica) -> Option<Tag> {
        self.accepts_tags(topic, LEADER_REPLICAS).then(|| Tag {
            partition: TopicPartition::new(topic.clone(), *index),
            kind: Kind::BetweenDirs,
            key: LEADER_REPLICAS,
            broker: *broker,
        })
    }

    /// The reassignments whose tags name exactly their replicas. If another client has changed the target, they no
    /// longer match.
    pub(super) fn our_reassignments(&self) -> BTreeMap<&TopicPartition, &Reassignment> {
        let mut present: BTreeMap<TopicPartition, Tags> = BTreeMap::new();
        for tag in self
            .tags()
            .into_iter()
            .filter(|tag| tag.kind == Kind::BetweenBrokers)
        {
            present
                .entry(tag.partition.clone())
                .or_default()
                .insert(tag);
        }
        let ongoing = self.ongoing.iter();
        ongoing
            .filter(|(partition, reassignment)| {
                present.get(*partition) == Some(&self.tags_for(partition, reassignment))
            })
            .collect()
    }

    /// Our moves between log directories, with their destinations.
    pub(super) fn our_dir_moves(&self) -> BTreeMap<Replica, String> {
        let tags = self.tags();
        let futures = self.snapshot.replica_dirs(true);
        futures
            .filter(|(replica, _)| {
                self.tag_for_dir_move(replica)
                    .is_some_and(|tag| tags.contains(&tag))
            })
            .collect()
    }

    /// The tags that our moves in progress need. An unreachable broker may still be moving a replica between its
    /// directories, but that throttle does not depend on the tag.
    pub(super) fn tags_in_use(&self) -> Tags {
        let reassignments = self.our_reassignments().into_iter();
        let mut tags: Tags = reassignments
            .flat_map(|(partition, ongoing)| self.tags_for(partition, ongoing))
            .collect();
        tags.extend(
            self.our_dir_moves()
                .keys()
                .filter_map(|replica| self.tag_for_dir_move(replica)),
        );
        tags
    }

    fn default_rate(&self, key: &str) -> Option<&str> {
        self.snapshot
            .default_configs
            .as_ref()
            .ok()?
            .set_at(Level::Cluster, key)
    }

    /// The cluster-wide rate that we have set.
    pub(super) fn our_rate(&self) -> Option<(Owner, u64)> {
        RATES
            .iter()
            .find_map(|key| parse_rate(self.default_rate(key)?))
    }

    /// The operator's cluster-wide rate for a key.
    pub(super) fn operator_rate(&self, key: &str) -> Option<&str> {
        self.default_rate(key)
            .filter(|value| parse_rate(value).is_none())
    }

    /// The rate that applies to a broker if we set `our_rate`.
    pub(super) fn effective_rate(&self, broker: BrokerId, key: &str, our_rate: u64) -> u64 {
        let broker_rate = self
            .snapshot
            .brokers
            .get(&broker)
            .and_then(|broker| broker_override(broker, key));
        let configured = broker_rate.or(self.operator_rate(key));
        configured
            .and_then(|rate| rate.trim().parse().ok())
            .unwrap_or(our_rate)
    }

    /// The rate keys that we may set and delete.
    pub(super) fn free_rates(&self) -> impl Iterator<Item = &'static str> {
        RATES
            .into_iter()
            .filter(|key| self.operator_rate(key).is_none())
    }

    /// Whether a rate that we may set is missing.
    pub(super) fn is_rate_missing(&self) -> bool {
        self.free_rates()
            .any(|key| self.default_rate(key).is_none())
    }
}

/// The characters that a reassignment's tags add to the longer of its topic's two lists, with their commas.
pub(super) fn chars(partition: i32, reassignment: &Reassignment) -> usize {
    let replicas = reassignment.replicas.iter();
    replicas
        .map(|broker| format!("0{partition}:{broker},").len())
        .sum()
}

fn parse_rate(value: &str) -> Option<(Owner, u64)> {
    let (zeros, rate) = split_zeros(value)?;
    let owners = [Owner::Command, Owner::Automatic, Owner::Cancellation];
    Some((
        owners.into_iter().find(|owner| *owner as usize == zeros)?,
        rate,
    ))
}

/// Whether we wrote this value of a cluster-wide rate.
pub fn is_our_rate(value: &str) -> bool {
    parse_rate(value).is_some()
}

/// The value that is set for this broker alone.
pub(super) fn broker_override<'a>(broker: &'a Broker, key: &str) -> Option<&'a str> {
    broker.configs.as_ref().ok()?.set_at(Level::Broker, key)
}

/// Whether a broker must get no new replicas.
pub fn is_draining(broker: &Broker) -> bool {
    broker.is_cordoned() || broker_override(broker, DIR_RATE) == Some(DRAINING)
}

/// Sets the rates that the operator has not set, or deletes them (`None`).
pub(super) async fn set_rates(
    client: &mut Client,
    state: &State,
    rate: Option<(Owner, u64)>,
) -> Result<(), Error> {
    let change = rate.map_or(Change::Delete, |(owner, rate)| {
        Change::Set(format!("{}{rate}", "0".repeat(owner as usize)))
    });
    let keys: BTreeMap<_, _> = state
        .free_rates()
        .map(|key| (key, change.clone()))
        .collect();
    if keys.is_empty() {
        return Ok(());
    }
    configs::alter(client, &Changes::from([(Resource::Cluster, keys)])).await
}

fn by_list<'a>(
    tags: impl Iterator<Item = &'a Tag>,
) -> BTreeMap<(&'a str, &'static str), Vec<String>> {
    let mut lists: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for tag in tags {
        lists
            .entry((tag.partition.topic.as_str(), tag.key))
            .or_default()
            .push(tag.item());
    }
    lists
}

/// The removals and then the additions that turn the tags into `needed`. `written` are tags that `state` may be too
/// old to show.
pub(super) fn changes(state: &State, written: &Tags, needed: &Tags) -> [Changes; 2] {
    let present = state.tags();
    let retained = by_list(needed.iter());
    let [mut removals, mut additions] = [Changes::new(), Changes::new()];
    let stale = present.union(written).filter(|tag| !needed.contains(tag));
    for ((topic, key), items) in by_list(stale) {
        let mut listed = state.throttled_replicas(topic, key);
        let is_shared = listed.any(|item| Tag::parse(topic, key, item).is_none());
        let change = if is_shared || retained.contains_key(&(topic, key)) {
            Change::Subtract(items.join(","))
        } else {
            Change::Delete
        };
        removals
            .entry(Resource::Topic(topic.to_owned()))
            .or_default()
            .insert(key, change);
    }
    for ((topic, key), items) in by_list(needed.difference(&present)) {
        let change = Change::Append(items.join(","));
        additions
            .entry(Resource::Topic(topic.to_owned()))
            .or_default()
            .insert(key, change);
    }
    [removals, additions]
}

/// Makes `needed` the only tags in the cluster.
pub(super) async fn update(
    client: &mut Client,
    state: &State,
    written: &Tags,
    needed: &Tags,
) -> Result<(), Error> {
    for changes in changes(state, written, needed) {
        configs::alter(client, &changes).await?;
    }
    Ok(())
}

/// Removes the throttles of moves that have ended, and the rates if no move is left.
pub(super) async fn release(client: &mut Client, state: &State) -> Result<(), Error> {
    let needed = state.tags_in_use();
    update(client, state, &Tags::new(), &needed).await?;
    if needed.is_empty() && state.our_rate().is_some() {
        set_rates(client, state, None).await?;
    }
    Ok(())
}
