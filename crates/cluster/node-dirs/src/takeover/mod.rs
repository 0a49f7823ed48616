//! What becomes of a cluster that kept its metadata in a ZooKeeper: its tree is read once and turned into records, with which the
//! first controller begins. Nothing but the tree and the options decides them, so every node and every try comes to the same ones.
//!
//! Start at [`OldTree::read`] and [`metadata`]. What can't be taken over is named, and what may not be lost stops it all.

mod clients;
mod configs;
mod password;
mod rights;
#[cfg(test)]
mod tests;
mod topics;
mod tree;
pub mod unfinished;
pub mod way_back;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use milena_base::Timestamp;
use milena_config::{NodeConfig, Secret};
use milena_metadata::{FEATURES, KRAFT_VERSION};
use milena_protocol::{MetadataRecord, ProducerIdsRecord};
use milena_zookeeper::nodes::{self, CLUSTER_ID, CONSUMERS, PRODUCER_IDS};
use serde_json::Value;

pub use configs::key_of_today;
pub use tree::{OldNode, OldTree, Unread};

/// What the old brokers' properties file says.
#[derive(Clone, Debug)]
pub struct Options {
    /// `password.encoder.secret` and the one before it.
    pub password_secrets: Vec<Secret>,
    /// Whether `delegation.token.master.key` is set.
    pub has_token_key: bool,
    /// `delete.topic.enable`.
    pub deletes_topics: bool,
    /// Whether tiered storage can go on.
    pub takes_remote_storage: bool,
    pub now: Timestamp,
}

impl Options {
    /// Those of a node's configuration; `password_secrets` stand in none of today's.
    pub fn new(config: &NodeConfig, password_secrets: Vec<Secret>, now: Timestamp) -> Options {
        Options {
            password_secrets,
            has_token_key: config.token_secret().is_some(),
            deletes_topics: config.boolean("delete.topic.enable"),
            takes_remote_storage: false,
            now,
        }
    }
}

/// A cluster as records. Some hold secrets: only their numbers are shown.
pub struct TakenOver {
    pub cluster_id: String,
    pub records: Vec<MetadataRecord>,
    pub left_out: LeftOut,
    /// Brokers that have replicas.
    pub brokers: BTreeSet<i32>,
}

impl fmt::Debug for TakenOver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TakenOver({}, {})", self.cluster_id, self.counts())
    }
}

/// What is of no use any more: kinds of resources and their names by what was left out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeftOut(BTreeMap<(String, &'static str), BTreeSet<String>>);

/// What the parts of the tree come to.
#[derive(Default)]
struct Findings {
    records: Vec<MetadataRecord>,
    left_out: LeftOut,
    stops: Vec<String>,
}

impl Findings {
    fn leave_out(&mut self, what: &str, kind: &'static str, name: &str) {
        let of = self.left_out.0.entry((what.to_owned(), kind));
        of.or_default().insert(name.to_owned());
    }

    fn or_stop<T>(&mut self, read: Result<T, String>) -> Option<T> {
        read.map_err(|why| self.stops.push(why)).ok()
    }
}

/// Turns an old cluster's tree into the records that a new cluster begins with, behind its features.
///
/// # Errors
/// Everything that would be lost or wrong, and what to do about it.
pub fn metadata(tree: &OldTree, options: &Options) -> Result<TakenOver, Vec<String>> {
    let mut found = Findings::default();
    let id = tree.0.get(CLUSTER_ID);
    let id = id.and_then(|node| nodes::read_cluster_id(&node.data));
    let Some(cluster_id) = id else {
        return Err(vec![format!("there is no cluster's id in {CLUSTER_ID}")]);
    };
    let topics = topics::take(tree, &cluster_id, options, &mut found);
    configs::take_topics(tree, &topics, options, &mut found);
    configs::take_brokers(tree, options, &mut found);
    clients::take(tree, &mut found);
    rights::take_acls(tree, &mut found);
    rights::take_tokens(tree, options, &mut found);
    let next = producer_ids(tree);
    let next = found.or_stop(next).flatten().map(MetadataRecord::from);
    found.records.extend(next);
    for (path, _) in tree.under(CONSUMERS) {
        let group = path.split('/').next().unwrap_or_default();
        found.leave_out("offsets of clients before Kafka 0.9", "group", group);
    }
    found.records.push(unfinished::record());
    match found.stops.is_empty() {
        true => Ok(TakenOver {
            cluster_id,
            brokers: brokers(&found.records),
            records: found.records,
            left_out: found.left_out,
        }),
        false => Err(found.stops),
    }
}

/// The levels of all features but `metadata.version`. At 0 the old brokers can read what is written. And eligible leader replicas
/// would take the first start of each broker for an unclean one, which leaves no partition a leader.
pub fn features() -> Vec<(String, i16)> {
    let others = FEATURES.iter().filter(|f| f.name != KRAFT_VERSION);
    others.map(|f| (f.name.to_owned(), 0)).collect()
}

/// The first id behind all blocks that brokers were given.
fn producer_ids(tree: &OldTree) -> Result<Option<ProducerIdsRecord>, String> {
    let value = tree.json(PRODUCER_IDS)?;
    if value.is_null() {
        return Ok(None);
    }
    let end = match &value["block_end"] {
        Value::String(text) => text.parse().ok(),
        number => number.as_i64(),
    };
    let next = end.and_then(|end: i64| end.checked_add(1));
    Ok(Some(ProducerIdsRecord {
        broker_id: -1,
        broker_epoch: -1,
        next_producer_id: next.ok_or_else(|| tree::not_understood(PRODUCER_IDS))?,
    }))
}

fn brokers(records: &[MetadataRecord]) -> BTreeSet<i32> {
    let replicas = records.iter().filter_map(|record| match record {
        MetadataRecord::Partition(partition) => Some(partition.replicas.iter()),
        _ => None,
    });
    replicas.flatten().copied().collect()
}

impl TakenOver {
    fn count(&self, is_one: impl Fn(&MetadataRecord) -> bool) -> usize {
        self.records.iter().filter(|record| is_one(record)).count()
    }

    /// `3 brokers, 42 topics, 310 partitions`.
    pub fn size(&self) -> String {
        use MetadataRecord as R;
        let topics = self.count(|record| matches!(record, R::Topic(_)));
        let partitions = self.count(|record| matches!(record, R::Partition(_)));
        let counts = [
            number(self.brokers.len(), "broker"),
            number(topics, "topic"),
            number(partitions, "partition"),
        ];
        counts.join(", ")
    }

    /// `42 topics, 57 configs, 12 ACLs, 3 users, 5 quotas`.
    pub fn counts(&self) -> String {
        use MetadataRecord as R;
        // One config says that all this was done.
        let configs = self.count(|record| matches!(record, R::Config(_))) - 1;
        let counts = [
            (self.count(|record| matches!(record, R::Topic(_))), "topic"),
            (configs, "config"),
            (self.count(|r| matches!(r, R::AccessControlEntry(_))), "ACL"),
            (
                self.count(|r| matches!(r, R::UserScramCredential(_))),
                "user",
            ),
            (self.count(|r| matches!(r, R::ClientQuota(_))), "quota"),
            (
                self.count(|r| matches!(r, R::DelegationToken(_))),
                "delegation token",
            ),
        ];
        let counts = counts.into_iter();
        let counts = counts.filter(|(count, what)| *count > 0 || *what == "topic");
        let counts: Vec<String> = counts.map(|(count, what)| number(count, what)).collect();
        counts.join(", ")
    }
}

fn number(count: usize, what: &str) -> String {
    match count {
        1 => format!("1 {what}"),
        _ => format!("{count} {what}s"),
    }
}

impl LeftOut {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// One line for each thing, with all names.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|((what, kind), names)| {
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            let s = if names.len() == 1 { "" } else { "s" };
            format!("{what} of {kind}{s} {}", names.join(", "))
        })
    }
}

/// `message.format.version of 2 topics`.
impl fmt::Display for LeftOut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, ((what, kind), names)) in self.0.iter().enumerate() {
            let comma = if at == 0 { "" } else { ", " };
            match names.first().filter(|_| names.len() == 1) {
                Some(name) => write!(f, "{comma}{what} of {kind} {name}")?,
                None => write!(f, "{comma}{what} of {}", number(names.len(), kind))?,
            }
        }
        Ok(())
    }
}
