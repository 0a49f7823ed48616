//! Sets of partitions by topic: a member's target (`Partitions`), and its owned partitions with their epochs (`OwnedPartitions`).

use std::collections::BTreeMap;

use milena_base::Uuid;
use milena_protocol::{
    consumer_group_current_member_assignment_value as current, consumer_group_describe_response,
    consumer_group_heartbeat_request, consumer_group_heartbeat_response,
};

pub use crate::assignor::Partitions;
use crate::topics::Topics;

/// Partitions by topic id, each with the epoch in which the member got it. Invariant: no topic without partitions.
pub type OwnedPartitions = BTreeMap<Uuid, BTreeMap<i32, i32>>;

/// A member's owned partitions, in record form.
pub(crate) fn to_record_partitions(owned: &OwnedPartitions) -> Vec<current::TopicPartitions> {
    let topic = |(&topic_id, epochs): (&Uuid, &BTreeMap<i32, i32>)| current::TopicPartitions {
        topic_id,
        partitions: epochs.keys().copied().collect(),
        assignment_epochs: Some(epochs.values().copied().collect()),
    };
    owned.iter().map(topic).collect()
}

/// Records that predate per-partition epochs use the member's epoch (KIP-1251).
pub(crate) fn from_record_partitions(
    topics: Vec<current::TopicPartitions>,
    member_epoch: i32,
) -> OwnedPartitions {
    let default_epoch = member_epoch.max(0);
    let mut owned = OwnedPartitions::new();
    for topic in topics {
        let epochs = topic.assignment_epochs.unwrap_or_default();
        let has_epochs = epochs.len() == topic.partitions.len();
        let epoch = |i: usize| if has_epochs { epochs[i] } else { default_epoch };
        let partitions = topic.partitions.iter().enumerate();
        let partitions: BTreeMap<i32, i32> = partitions.map(|(i, &p)| (p, epoch(i))).collect();
        if !partitions.is_empty() {
            owned.entry(topic.topic_id).or_default().extend(partitions);
        }
    }
    owned
}

/// The assignment for a heartbeat response.
pub(crate) fn to_heartbeat_assignment(
    owned: &OwnedPartitions,
) -> consumer_group_heartbeat_response::Assignment {
    let topic = |(&topic_id, epochs): (&Uuid, &BTreeMap<i32, i32>)| {
        consumer_group_heartbeat_response::TopicPartitions {
            topic_id,
            partitions: epochs.keys().copied().collect(),
        }
    };
    consumer_group_heartbeat_response::Assignment {
        topic_partitions: owned.iter().map(topic).collect(),
    }
}

/// For ConsumerGroupDescribe. Deleted topics are omitted.
pub(crate) fn describe<'a>(
    topics: impl Iterator<Item = (Uuid, Vec<i32>)> + 'a,
    topic_names: &dyn Topics,
) -> consumer_group_describe_response::Assignment {
    let existing = topics.filter_map(|(topic_id, partitions)| {
        Some(consumer_group_describe_response::TopicPartitions {
            topic_id,
            topic_name: topic_names.name(topic_id)?,
            partitions,
        })
    });
    consumer_group_describe_response::Assignment {
        topic_partitions: existing.collect(),
    }
}

/// The owned partitions that a member reports.
pub(crate) type ReportedPartitions = [consumer_group_heartbeat_request::TopicPartitions];

/// Whether `reported` contains any of `owned`. A member that reports nothing may own all of them.
pub(crate) fn overlaps(reported: Option<&ReportedPartitions>, owned: &OwnedPartitions) -> bool {
    let Some(reported) = reported else {
        return true;
    };
    reported.iter().any(|topic| {
        let owned = owned.get(&topic.topic_id);
        owned.is_some_and(|owned| topic.partitions.iter().any(|p| owned.contains_key(p)))
    })
}

/// Whether `reported` is a subset of `owned`. A member that reports nothing may own anything.
pub(crate) fn is_subset(reported: Option<&ReportedPartitions>, owned: &OwnedPartitions) -> bool {
    let Some(reported) = reported else {
        return false;
    };
    reported.iter().all(|topic| {
        let owned = owned.get(&topic.topic_id);
        owned.is_some_and(|owned| topic.partitions.iter().all(|p| owned.contains_key(p)))
    })
}
