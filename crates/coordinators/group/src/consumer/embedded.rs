//! The consumer protocol that is embedded in the classic one: subscriptions and assignments as members exchange them
//! in JoinGroup and SyncGroup. The coordinator reads it where a group has members of both protocols (Kafka's
//! `ConsumerProtocol`).

use std::collections::BTreeSet;

use bytes::Bytes;
use milena_base::Uuid;
use milena_protocol::consumer_group_heartbeat_request::TopicPartitions;
use milena_protocol::consumer_protocol_assignment::TopicPartition;
use milena_protocol::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, Message, REQUEST_DECODED_BYTES_MAX,
    Reader, Str, encode_versioned,
};

use crate::consumer::assignment::{OwnedPartitions, Partitions};
use crate::topics::Topics;

/// The latest known version. Later versions only append fields.
const VERSION_MAX: i16 = 3;

/// The reason why a member's metadata cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EmbeddedProtocolError {
    Malformed,
    /// The user data of the client-side assignor would be lost.
    CustomAssignor,
}

/// A member's subscription and owned partitions.
pub(crate) struct Subscription {
    pub(crate) topics: BTreeSet<Str>,
    /// Only partitions of existing topics.
    pub(crate) owned: Vec<TopicPartitions>,
    pub(crate) rack_id: Option<Str>,
}

impl Subscription {
    /// Copies the retained data out of the input.
    pub(crate) fn read(
        metadata: &Bytes,
        topics: &dyn Topics,
    ) -> Result<Subscription, EmbeddedProtocolError> {
        let decoded: ConsumerProtocolSubscription = read(metadata)?;
        let owned = decoded.owned_partitions.into_iter().filter_map(|owned| {
            Some(TopicPartitions {
                topic_id: topics.id(&owned.topic)?,
                partitions: owned.partitions,
            })
        });
        Ok(Subscription {
            topics: decoded.topics.iter().map(Str::detached).collect(),
            owned: owned.collect(),
            rack_id: decoded.rack_id.map(|rack| rack.detached()),
        })
    }
}

/// Reads the partitions of existing topics from an assignment. An unset assignment has none.
pub(crate) fn read_assignment(
    assignment: &Bytes,
    topics: &dyn Topics,
) -> Result<Partitions, EmbeddedProtocolError> {
    let mut partitions = Partitions::new();
    if assignment.is_empty() {
        return Ok(partitions);
    }
    let decoded: ConsumerProtocolAssignment = read(assignment)?;
    if decoded.user_data.is_some_and(|data| !data.is_empty()) {
        return Err(EmbeddedProtocolError::CustomAssignor);
    }
    for assigned in decoded.assigned_partitions {
        if let Some(id) = topics.id(&assigned.topic)
            && !assigned.partitions.is_empty()
        {
            let set = partitions.entry(id).or_default();
            set.extend(assigned.partitions);
        }
    }
    Ok(partitions)
}

/// Encodes an assignment in the version of the member's subscription. Deleted topics are omitted.
pub(crate) fn write_assignment(
    partitions: impl Iterator<Item = (Uuid, Vec<i32>)>,
    subscription: &Bytes,
    topics: &dyn Topics,
) -> Result<Bytes, EmbeddedProtocolError> {
    let version = read_version(subscription)?;
    let named_partitions = partitions.filter_map(|(id, partitions)| {
        Some(TopicPartition {
            topic: topics.name(id)?,
            partitions,
        })
    });
    let assignment = ConsumerProtocolAssignment {
        assigned_partitions: named_partitions.collect(),
        user_data: None,
    };
    encode_versioned(&assignment, version).map_err(|_| EmbeddedProtocolError::Malformed)
}

/// A member's owned partitions, for [`write_assignment`].
pub(crate) fn owned_by_topic(
    owned: &OwnedPartitions,
) -> impl Iterator<Item = (Uuid, Vec<i32>)> + '_ {
    let topics = owned.iter();
    topics.map(|(id, partitions)| (*id, partitions.keys().copied().collect()))
}

fn read<M: Message>(bytes: &Bytes) -> Result<M, EmbeddedProtocolError> {
    let version = read_version(bytes)?;
    let mut r = Reader::with_limit(bytes.slice(2..), REQUEST_DECODED_BYTES_MAX);
    M::decode(&mut r, version).map_err(|_| EmbeddedProtocolError::Malformed)
}

fn read_version(bytes: &Bytes) -> Result<i16, EmbeddedProtocolError> {
    let version = Reader::new(bytes.clone()).i16();
    match version {
        Ok(version) if version >= 0 => Ok(version.min(VERSION_MAX)),
        _ => Err(EmbeddedProtocolError::Malformed),
    }
}
