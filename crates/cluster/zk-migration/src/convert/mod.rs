//! Migrates the metadata of a ZooKeeper-mode cluster: the tree is read once and converted to the records that bootstrap
//! the first controller. The records depend only on the tree and the options, so every node and every attempt produces
//! the same ones.
//!
//! Start at [`OldTree::read`] and [`metadata`]. Data that cannot be migrated is reported, and aborts the migration if
//! it must not be lost.

use milena_base::{BrokerId, Timestamp, counted, plural_suffix};

mod clients;
mod configs;
mod password;
pub mod rollback;
mod security;
#[cfg(test)]
mod tests;
mod topics;
mod tree;
pub mod unfinished;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use milena_config::{NodeConfig, Secret, keys};
use milena_metadata::{FEATURES, KRAFT_VERSION};
use milena_node_dirs::format::OldMetadata;
use milena_protocol::{MetadataRecord, ProducerIdsRecord};
use milena_zookeeper::json::ProducerIdBlockJson;
use milena_zookeeper::nodes::{self, CLUSTER_ID, CONSUMERS, PRODUCER_IDS};

pub use configs::current_key;
pub use tree::{OldTree, TreeReadError};

/// The options from the old brokers' properties file.
#[derive(Clone, Debug)]
pub struct Options {
    /// `password.encoder.secret` and the one before it.
    pub password_secrets: Vec<Secret>,
    /// Whether `delegation.token.master.key` is set.
    pub has_token_key: bool,
    /// `delete.topic.enable`.
    pub deletes_topics: bool,
    /// Whether tiered storage is supported.
    pub supports_remote_storage: bool,
    pub now: Timestamp,
}

impl Options {
    /// The options from a node's configuration. `password_secrets` is separate because KRaft has no such keys.
    pub fn new(config: &NodeConfig, password_secrets: Vec<Secret>, now: Timestamp) -> Options {
        Options {
            password_secrets,
            has_token_key: config.token_secret().is_some(),
            deletes_topics: config.get(keys::DELETE_TOPIC_ENABLE),
            supports_remote_storage: false,
            now,
        }
    }
}

/// A cluster's metadata as records. Some contain secrets, so only their counts are printed.
pub struct MigratedMetadata {
    pub cluster_id: String,
    pub records: Vec<MetadataRecord>,
    pub omitted: OmittedData,
    /// Brokers that have replicas.
    pub brokers: BTreeSet<BrokerId>,
}

impl OldMetadata for MigratedMetadata {
    fn records(&self) -> &[MetadataRecord] {
        &self.records
    }
}

impl fmt::Debug for MigratedMetadata {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TakenOver({}, {})", self.cluster_id, self.counts())
    }
}

/// Obsolete data that is not migrated: resource types and names, by the omitted item.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OmittedData(BTreeMap<(String, &'static str), BTreeSet<String>>);

/// The accumulated result of converting the tree.
#[derive(Default)]
struct Conversion {
    records: Vec<MetadataRecord>,
    omitted: OmittedData,
    errors: Vec<String>,
}

impl Conversion {
    fn omit(&mut self, item: &str, kind: &'static str, name: &str) {
        let entry = self.omitted.0.entry((item.to_owned(), kind));
        entry.or_default().insert(name.to_owned());
    }

    fn record_error<T>(&mut self, result: Result<T, String>) -> Option<T> {
        result.map_err(|reason| self.errors.push(reason)).ok()
    }
}

/// Converts an old cluster's tree to the bootstrap records that follow the feature levels.
///
/// # Errors
/// Everything that would be lost or wrong, each with its remedy.
pub fn metadata(tree: &OldTree, options: &Options) -> Result<MigratedMetadata, Vec<String>> {
    let mut conversion = Conversion::default();
    let id = tree.0.get(CLUSTER_ID);
    let id = id.and_then(|node| nodes::read_cluster_id(&node.data));
    let Some(cluster_id) = id else {
        return Err(vec![format!("there is no cluster id in {CLUSTER_ID}")]);
    };
    let topics = topics::convert(tree, &cluster_id, options, &mut conversion);
    configs::convert_topics(tree, &topics, options, &mut conversion);
    configs::convert_brokers(tree, options, &mut conversion);
    clients::convert(tree, &mut conversion);
    security::convert_acls(tree, &mut conversion);
    security::convert_tokens(tree, options, &mut conversion);
    let next = producer_ids(tree);
    let next = conversion
        .record_error(next)
        .flatten()
        .map(MetadataRecord::from);
    conversion.records.extend(next);
    for (path, _) in tree.descendants(CONSUMERS) {
        let group = path.split('/').next().unwrap_or_default();
        conversion.omit("offsets of clients before Kafka 0.9", "group", group);
    }
    conversion.records.push(unfinished::record());
    if conversion.errors.is_empty() {
        Ok(MigratedMetadata {
            cluster_id,
            brokers: brokers(&conversion.records),
            records: conversion.records,
            omitted: conversion.omitted,
        })
    } else {
        Err(conversion.errors)
    }
}

/// The levels of all features except `metadata.version`. At level 0, the old brokers can read all data. Eligible leader
/// replicas would also treat each broker's first start as unclean, leaving all partitions without a leader.
pub fn features() -> Vec<(String, i16)> {
    let others = FEATURES.iter().filter(|f| f.name != KRAFT_VERSION);
    others.map(|f| (f.name.to_owned(), 0)).collect()
}

/// The first producer id after all allocated blocks.
fn producer_ids(tree: &OldTree) -> Result<Option<ProducerIdsRecord>, String> {
    let Some(block) = tree.json::<ProducerIdBlockJson>(PRODUCER_IDS)? else {
        return Ok(None);
    };
    let next = block.block_end.value().and_then(|end| end.checked_add(1));
    Ok(Some(ProducerIdsRecord {
        broker_id: -1,
        broker_epoch: -1,
        next_producer_id: next.ok_or_else(|| tree::invalid_znode(PRODUCER_IDS))?,
    }))
}

fn brokers(records: &[MetadataRecord]) -> BTreeSet<BrokerId> {
    let replicas = records.iter().filter_map(|record| match record {
        MetadataRecord::Partition(partition) => Some(partition.replicas.iter()),
        _ => None,
    });
    replicas.flatten().copied().map(BrokerId).collect()
}

impl MigratedMetadata {
    fn count(&self, matches: impl Fn(&MetadataRecord) -> bool) -> usize {
        self.records.iter().filter(|record| matches(record)).count()
    }

    /// `3 brokers, 42 topics, 310 partitions`.
    pub fn size(&self) -> String {
        use MetadataRecord as R;
        let topics = self.count(|record| matches!(record, R::Topic(_)));
        let partitions = self.count(|record| matches!(record, R::Partition(_)));
        let counts = [
            counted(self.brokers.len(), "broker"),
            counted(topics, "topic"),
            counted(partitions, "partition"),
        ];
        counts.join(", ")
    }

    /// `42 topics, 57 configs, 12 ACLs, 3 users, 5 quotas`.
    pub fn counts(&self) -> String {
        use MetadataRecord as R;
        // One config is the migration marker.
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
        let counts = counts.filter(|(count, noun)| *count > 0 || *noun == "topic");
        let counts: Vec<String> = counts.map(|(count, noun)| counted(count, noun)).collect();
        counts.join(", ")
    }
}

impl OmittedData {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// One line per omitted item, with the names of all affected resources.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|((item, kind), names)| {
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            let s = plural_suffix(names.len());
            format!("{item} of {kind}{s} {}", names.join(", "))
        })
    }
}

/// `message.format.version of 2 topics`.
impl fmt::Display for OmittedData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, ((item, kind), names)) in self.0.iter().enumerate() {
            let comma = if at == 0 { "" } else { ", " };
            match names.first().filter(|_| names.len() == 1) {
                Some(name) => write!(f, "{comma}{item} of {kind} {name}")?,
                None => write!(f, "{comma}{item} of {}", counted(names.len(), kind))?,
            }
        }
        Ok(())
    }
}
