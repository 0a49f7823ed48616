//! Subscriptions and assignments: the messages that members of a classic group exchange within JoinGroup and SyncGroup (Kafka's
//! `ConsumerProtocol`).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use milena_protocol::join_group_response::JoinGroupResponseMember;
use milena_protocol::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, DecodeError, Message, Reader, Str,
    consumer_protocol_assignment, consumer_protocol_subscription, encode_versioned,
};

use super::assignor::{Assignor, Member, TopicPartition};

/// The version of both messages that is written here.
const VERSION: i16 = 3;

fn grouped(partitions: &BTreeSet<TopicPartition>) -> BTreeMap<&Str, Vec<i32>> {
    let mut topics: BTreeMap<&Str, Vec<i32>> = BTreeMap::new();
    for (topic, partition) in partitions {
        topics.entry(topic).or_default().push(*partition);
    }
    topics
}

/// The partitions of a member's last assignment, and its generation.
pub type LastAssignment = (BTreeSet<TopicPartition>, i32);

/// The data that an assignor adds to a subscription.
fn user_data(assignor: Assignor, last_assignment: Option<&LastAssignment>) -> Option<Bytes> {
    match assignor {
        Assignor::Range | Assignor::RoundRobin => None,
        Assignor::Sticky => last_assignment.map(encode_last_assignment),
        Assignor::CooperativeSticky => {
            let generation = last_assignment.map_or(-1, |(_, generation)| *generation);
            Some(Bytes::copy_from_slice(&generation.to_be_bytes()))
        }
    }
}

/// The data of `sticky` in version 1: partitions by topic, then the generation. Version 0 has no generation.
fn encode_last_assignment((topic_partitions, generation): &LastAssignment) -> Bytes {
    let topics = grouped(topic_partitions);
    let mut data = Vec::new();
    data.extend((topics.len() as i32).to_be_bytes());
    for (topic, partitions) in topics {
        data.extend((topic.len() as i16).to_be_bytes());
        data.extend(topic.as_bytes());
        data.extend((partitions.len() as i32).to_be_bytes());
        data.extend(partitions.iter().flat_map(|p| p.to_be_bytes()));
    }
    data.extend(generation.to_be_bytes());
    data.into()
}

/// Parses the user data of `sticky`. Malformed data is treated as an empty assignment.
fn decode_last_assignment(data: Bytes) -> LastAssignment {
    let read = || -> Result<LastAssignment, DecodeError> {
        let mut reader = Reader::new(data);
        let mut partitions = BTreeSet::new();
        for _ in 0..reader.i32()? {
            let topic = reader.string(false)?.detached();
            for _ in 0..reader.i32()? {
                partitions.insert((topic.clone(), reader.i32()?));
            }
        }
        Ok((partitions, reader.i32().unwrap_or(-1)))
    };
    read().unwrap_or((BTreeSet::new(), -1))
}

/// This member's subscription, for one assignor.
pub fn subscription(
    assignor: Assignor,
    topics: &BTreeSet<Str>,
    owned: &BTreeSet<TopicPartition>,
    generation: i32,
    last_assignment: Option<&LastAssignment>,
) -> Bytes {
    let owned_partitions = grouped(owned).into_iter().map(|(topic, partitions)| {
        let topic = topic.clone();
        consumer_protocol_subscription::TopicPartition { topic, partitions }
    });
    let message = ConsumerProtocolSubscription {
        topics: topics.iter().cloned().collect(),
        user_data: user_data(assignor, last_assignment),
        owned_partitions: owned_partitions.collect(),
        generation_id: generation,
        rack_id: None,
    };
    encode_versioned(&message, VERSION).expect("a subscription fits its version")
}

/// Reads a message with its version. A later version than the one that is known here only adds fields at the end.
fn decode<M: Message>(bytes: &Bytes) -> Result<(M, i16), DecodeError> {
    let mut reader = Reader::new(bytes.clone());
    let version = reader.i16()?;
    Ok((
        M::decode(&mut reader, version.min(M::MAX_VERSION))?,
        version,
    ))
}

/// A member of the group, read from its subscription.
pub fn member(assignor: Assignor, joined: &JoinGroupResponseMember) -> Result<Member, DecodeError> {
    let (message, version): (ConsumerProtocolSubscription, i16) = decode(&joined.metadata)?;
    let user_data = message.user_data.unwrap_or_default();
    // Older members of `cooperative-sticky` send their generation here.
    let reported = user_data
        .first_chunk::<4>()
        .map(|bytes| i32::from_be_bytes(*bytes));
    let owned = message.owned_partitions.iter().flat_map(|topic| {
        let name = topic.topic.detached();
        topic
            .partitions
            .iter()
            .map(move |partition| (name.clone(), *partition))
    });
    Ok(Member {
        id: joined.member_id.detached(),
        instance_id: joined.group_instance_id.as_ref().map(Str::detached),
        topics: message.topics.iter().map(Str::detached).collect(),
        owned: owned.collect(),
        generation: match version {
            2.. => message.generation_id,
            _ => reported.unwrap_or(-1),
        },
        previous: match assignor {
            Assignor::Sticky => decode_last_assignment(user_data.clone()),
            _ => (BTreeSet::new(), -1),
        },
    })
}

/// Encodes an assignment for SyncGroup.
pub fn assignment(topic_partitions: &BTreeSet<TopicPartition>) -> Bytes {
    let assigned = grouped(topic_partitions)
        .into_iter()
        .map(|(topic, partitions)| {
            let topic = topic.clone();
            consumer_protocol_assignment::TopicPartition { topic, partitions }
        });
    let message = ConsumerProtocolAssignment {
        assigned_partitions: assigned.collect(),
        user_data: None,
    };
    encode_versioned(&message, VERSION).expect("an assignment fits its version")
}

/// Reads an assignment of SyncGroup or DescribeGroups. Empty bytes are an empty assignment.
pub fn assigned(bytes: &Bytes) -> Result<BTreeSet<TopicPartition>, DecodeError> {
    if bytes.is_empty() {
        return Ok(BTreeSet::new());
    }
    let (message, _): (ConsumerProtocolAssignment, i16) = decode(bytes)?;
    let partitions = message.assigned_partitions.iter().flat_map(|topic| {
        let name = topic.topic.detached();
        topic
            .partitions
            .iter()
            .map(move |partition| (name.clone(), *partition))
    });
    Ok(partitions.collect())
}
