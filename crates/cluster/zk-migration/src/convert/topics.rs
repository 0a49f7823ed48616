//! Converts topics and partitions. Each partition starts without a leader and with a higher epoch than the old brokers
//! used. The first in-sync replica that returns is elected.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{ScramMechanism, Uuid};
use milena_metadata::NO_LEADER;
use milena_protocol::{PartitionRecord, TopicRecord};
use milena_zookeeper::json::{PartitionStateJson, ReassignmentsJson, TopicJson};
use milena_zookeeper::nodes::{self, BROKER_TOPICS, DELETIONS, REASSIGNMENTS};

use super::tree::{OldNode, OldTree, invalid_znode, parse, state_path};
use super::{Conversion, Options};

/// Replicas by partition index.
type Replicas = BTreeMap<i32, Vec<i32>>;

/// Reassignments that were requested through a znode.
type Reassignments = BTreeMap<(String, i32), Vec<i32>>;

/// Converts all topics and returns the names of those that are migrated.
pub(super) fn convert(
    tree: &OldTree,
    cluster_id: &str,
    options: &Options,
    conversion: &mut Conversion,
) -> BTreeSet<String> {
    let reassignments = conversion
        .record_error(read_reassignments(tree))
        .unwrap_or_default();
    let mut migrated = BTreeSet::new();
    for (name, node) in tree.children(BROKER_TOPICS) {
        let is_being_deleted = tree.0.contains_key(&format!("{DELETIONS}/{name}"));
        if is_being_deleted && options.deletes_topics {
            conversion.omit("the remains of an unfinished deletion", "topic", name);
            continue;
        }
        let read = topic(tree, cluster_id, name, node, &reassignments);
        if let Some((topic, partitions)) = conversion.record_error(read) {
            conversion.records.push(topic.into());
            let partitions = partitions.into_iter().map(Into::into);
            conversion.records.extend(partitions);
            migrated.insert(name.to_owned());
        }
    }
    migrated
}

fn topic(
    tree: &OldTree,
    cluster_id: &str,
    name: &str,
    node: &OldNode,
    reassignments: &Reassignments,
) -> Result<(TopicRecord, Vec<PartitionRecord>), String> {
    let path = format!("{BROKER_TOPICS}/{name}");
    let stored: TopicJson = parse(&path, node)?;
    let invalid = || invalid_znode(&path);
    let topic_id = match &stored.topic_id {
        Some(id) => id.parse().map_err(|_| invalid())?,
        None => id_of(cluster_id, name, node.created_zxid),
    };
    let replicas = by_index(stored.partitions).ok_or_else(invalid)?;
    let adding = by_index(stored.adding_replicas.unwrap_or_default()).ok_or_else(invalid)?;
    let removing = by_index(stored.removing_replicas.unwrap_or_default()).ok_or_else(invalid)?;

    let mut partitions = Vec::new();
    for (index, replicas) in replicas {
        let mut record = PartitionRecord {
            partition_id: index,
            topic_id,
            adding_replicas: adding.get(&index).cloned().unwrap_or_default(),
            removing_replicas: removing.get(&index).cloned().unwrap_or_default(),
            leader: NO_LEADER,
            ..PartitionRecord::default()
        };
        read_state(tree, name, &replicas, &mut record)?;
        record.replicas = replicas;
        if let Some(target) = reassignments.get(&(name.to_owned(), index)) {
            begin_reassignment(&mut record, target);
        }
        partitions.push(record);
    }
    let topic = TopicRecord {
        name: name.to_owned().into(),
        topic_id,
    };
    Ok((topic, partitions))
}

/// Derives a topic id, since brokers before 2.8 assigned none. Every node and every attempt must derive the same one.
fn id_of(cluster_id: &str, name: &str, created_zxid: i64) -> Uuid {
    uuid_from_hash(&format!("{cluster_id}/{name}/{created_zxid}"))
}

/// Derives an id from the hash of `text`.
pub(super) fn uuid_from_hash(text: &str) -> Uuid {
    let hash = ScramMechanism::Sha256.hash(text.as_bytes());
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&hash[..16]);
    // As with random ids, avoid a leading minus, which the tools would parse as a flag.
    bytes[0] &= 0x7f;
    Uuid(bytes)
}

/// Reads the epochs and the ISR. A partition that never had a leader has no state znode.
fn read_state(
    tree: &OldTree,
    topic: &str,
    replicas: &[i32],
    record: &mut PartitionRecord,
) -> Result<(), String> {
    let path = state_path(topic, &record.partition_id.to_string());
    let Some(node) = tree.0.get(&path) else {
        record.isr = replicas.to_vec();
        record.leader_epoch = 0;
        record.partition_epoch = 0;
        return Ok(());
    };
    let stored: PartitionStateJson = parse(&path, node)?;
    let invalid = || invalid_znode(&path);
    let next = stored.leader_epoch.checked_add(1);
    let mut isr = stored.isr;
    isr.retain(|id| replicas.contains(id));
    record.isr = isr;
    record.leader_epoch = next.ok_or_else(invalid)?;
    record.partition_epoch = node.version.checked_add(1).ok_or_else(invalid)?;
    record.leader_recovery_state = stored.leader_recovery_state as i8;
    Ok(())
}

/// Starts a reassignment requested by a tool older than Kafka 2.4. Whether the old controller had started it is
/// unknown: until 2.3, it only extended the replica list.
fn begin_reassignment(record: &mut PartitionRecord, target: &[i32]) {
    if !record.adding_replicas.is_empty() || !record.removing_replicas.is_empty() {
        return;
    }
    let without = |all: &[i32], others: &[i32]| -> Vec<i32> {
        let remaining = all.iter().filter(|id| !others.contains(id));
        remaining.copied().collect()
    };
    let removing = without(&record.replicas, target);
    let new = without(target, &record.replicas);
    record.adding_replicas = if new.is_empty() && !removing.is_empty() {
        without(target, &record.isr)
    } else {
        new
    };
    record.replicas = [target, &removing].concat();
    record.removing_replicas = removing;
}

fn read_reassignments(tree: &OldTree) -> Result<Reassignments, String> {
    let stored: Option<ReassignmentsJson> = tree.json(REASSIGNMENTS)?;
    let entries = stored.into_iter().flat_map(|stored| stored.partitions);
    let entries = entries.map(|entry| ((entry.topic, entry.partition), entry.replicas));
    Ok(entries.collect())
}

/// Returns `None` if a key is not a partition index.
fn by_index(stored: nodes::Replicas) -> Option<Replicas> {
    let entries = stored.into_iter().map(|(index, replicas)| {
        let index: i32 = index.parse().ok()?;
        (index >= 0).then_some((index, replicas))
    });
    entries.collect()
}
