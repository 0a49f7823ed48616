//! Changes a topic's mark, and asks the target's leaders whether they enforce it.
//!
//! The mark is the `mirror.*` topic configs that decide whether the mirror or producers may write. A change reaches
//! each leader some time after the controller has accepted it, so reading the configs back proves nothing. Instead,
//! each leader gets a probe: a mirror's Produce request without records. Its response has the state that the leader
//! enforces, together with the end of its log.

use std::collections::BTreeMap;

use milena_base::{BrokerId, MirrorState, Uuid};
use milena_client::{Client, Error as ClientError, Target};
use milena_protocol::Str;
use milena_protocol::produce_request::{MirrorPartitionData, MirrorTopicData};

use crate::Error;
use crate::configs::{self, Changes};
use crate::replicator::mirror_request;

/// What the leader of a partition reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    pub state: MirrorState,
    pub log_end: i64,
    pub high_watermark: i64,
}

/// The positions of a topic's partitions, by index. One is `None` if its leader did not report it.
pub(crate) type Positions = Vec<Option<Position>>;

fn probe_data(topic_id: Uuid, indexes: impl IntoIterator<Item = i32>) -> MirrorTopicData {
    let probe = |index| MirrorPartitionData {
        index,
        ..MirrorPartitionData::default()
    };
    MirrorTopicData {
        topic_id,
        partitions: indexes.into_iter().map(probe).collect(),
        ..MirrorTopicData::default()
    }
}

/// Fails unless this broker supports mirroring. One that does not would accept producers on a mirrored topic.
pub(crate) async fn check_support(target: &mut Client, node: BrokerId) -> Result<(), Error> {
    let request = mirror_request(vec![probe_data(Uuid::ZERO, [0])]);
    match target.call("probe", Target::Node(node), &request).await {
        Ok(response) if !response.responses.is_empty() => Ok(()),
        Ok(_) | Err(ClientError::Unsupported { .. }) => Err(Error::Refused(format!(
            "broker {node} of the target does not support mirroring: every broker of the target must run a release \
             of Milena that has milena mirror"
        ))),
        Err(error) => Err(Error::in_target(error)),
    }
}

/// Probes the leaders that the client's last metadata names, with one request for each.
pub(crate) async fn probe(target: &mut Client, names: &[Str]) -> BTreeMap<Str, Positions> {
    let mut by_leader: BTreeMap<BrokerId, BTreeMap<Uuid, Vec<i32>>> = BTreeMap::new();
    let mut positions = BTreeMap::new();
    let mut names_by_id = BTreeMap::new();
    for (name, topic) in names
        .iter()
        .filter_map(|name| Some((name, target.topic(name)?)))
    {
        positions.insert(name.clone(), vec![None; topic.partitions.len()]);
        names_by_id.insert(topic.id, name);
        for (index, leader) in &topic.partitions {
            by_leader
                .entry(leader.node)
                .or_default()
                .entry(topic.id)
                .or_default()
                .push(*index);
        }
    }

    // If a partition has no leader, or its leader does not respond, its position stays `None`.
    for (node, topics) in by_leader.into_iter().filter(|(node, _)| node.0 >= 0) {
        let request = mirror_request(
            topics
                .into_iter()
                .map(|(id, indexes)| probe_data(id, indexes))
                .collect(),
        );
        let Ok(connection) = target.connection(Target::Node(node)).await else {
            continue;
        };

        for topic in connection
            .call(&request)
            .await
            .unwrap_or_default()
            .responses
        {
            let Some(slots) = names_by_id
                .get(&topic.topic_id)
                .and_then(|name| positions.get_mut(*name))
            else {
                continue;
            };
            for result in topic.partition_responses {
                if let Some(slot) = slots.get_mut(result.index as usize) {
                    *slot = MirrorState::from_id(result.mirror_state).map(|state| Position {
                        state,
                        log_end: result.log_end_offset,
                        high_watermark: result.high_watermark,
                    });
                }
            }
        }
    }
    positions
}

/// Sets one key of each topic's mark, or deletes it. Returns the topics for which that failed.
pub(crate) async fn set(
    target: &mut Client,
    key: &str,
    values: impl IntoIterator<Item = (Str, Option<String>)>,
) -> Result<BTreeMap<Str, ClientError>, Error> {
    let changes = values
        .into_iter()
        .map(|(name, value)| (name, Changes::from([(key.into(), value)])));
    configs::alter(target, &changes.collect::<Vec<_>>()).await
}
