//! Reads and commits the application's offset, in the source's group or in the target's.

use milena_broker::peers::RawResponse;
use milena_protocol::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use milena_protocol::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use milena_protocol::{OffsetCommitRequest, OffsetFetchRequest, Str};
use milena_replicator::Side;

use super::coordinators::{Coordinators, GROUP};
use super::{Cx, requests};
use crate::plan::{COPY_PREFIX, INPUT_TOPIC};

const VERSION: i16 = 8;

/// It has at most one request in flight, and takes the responses with its tag and with those of [`Coordinators`].
pub struct GroupOffset {
    brokers: Vec<usize>,
    group: Str,
    topic: Str,
    tag: u64,
    coordinators: Coordinators,
    /// The request in flight, with the offset if it is a commit.
    in_flight: Option<Option<i64>>,
}

impl GroupOffset {
    pub fn new(brokers: Vec<usize>, side: Side, tag: u64) -> GroupOffset {
        let prefix = if side == Side::Target {
            COPY_PREFIX
        } else {
            ""
        };
        GroupOffset {
            brokers,
            group: format!("{prefix}application").into(),
            topic: format!("{prefix}{INPUT_TOPIC}").into(),
            tag,
            coordinators: Coordinators::default(),
            in_flight: None,
        }
    }

    /// Commits this offset, or reads the current one. It does nothing while a request is in flight.
    pub fn send(&mut self, offset: Option<i64>, cx: &mut Cx<'_>) {
        let found = self
            .coordinators
            .find(GROUP, &self.group, &self.brokers, cx);
        let Some(node) = found.filter(|_| self.in_flight.is_none()) else {
            return;
        };
        self.in_flight = Some(offset);
        match offset {
            Some(offset) => cx.send(node, self.commit_request(offset), VERSION, self.tag),
            None => cx.send(node, self.fetch_request(), VERSION, self.tag),
        }
    }

    fn commit_request(&self, committed_offset: i64) -> OffsetCommitRequest {
        OffsetCommitRequest {
            group_id: self.group.clone(),
            topics: vec![OffsetCommitRequestTopic {
                name: self.topic.clone(),
                partitions: vec![OffsetCommitRequestPartition {
                    committed_offset,
                    ..OffsetCommitRequestPartition::default()
                }],
                ..OffsetCommitRequestTopic::default()
            }],
            ..OffsetCommitRequest::default()
        }
    }

    fn fetch_request(&self) -> OffsetFetchRequest {
        let topic = OffsetFetchRequestTopics {
            name: self.topic.clone(),
            partition_indexes: vec![0],
            ..OffsetFetchRequestTopics::default()
        };
        OffsetFetchRequest {
            groups: vec![OffsetFetchRequestGroup {
                group_id: self.group.clone(),
                topics: Some(vec![topic]),
                ..OffsetFetchRequestGroup::default()
            }],
            ..OffsetFetchRequest::default()
        }
    }

    pub fn owns_tag(&self, tag: u64) -> bool {
        tag == self.tag || Coordinators::owns_tag(tag)
    }

    /// Returns the offset that was read or committed, which is −1 if the group has none.
    pub fn on_response(&mut self, tag: u64, response: Option<RawResponse>) -> Option<i64> {
        if Coordinators::owns_tag(tag) {
            self.coordinators.update(tag, response);
            return None;
        }
        let result = match self.in_flight.take()? {
            Some(offset) => {
                let decoded = response.and_then(|it| it.decode::<OffsetCommitRequest>().ok());
                decoded.and_then(|it| {
                    Some((it.topics.first()?.partitions.first()?.error_code, offset))
                })
            }
            None => {
                let decoded = response.and_then(|it| it.decode::<OffsetFetchRequest>().ok());
                decoded.map(requests::fetched_offset)
            }
        };
        let Some((0, offset)) = result else {
            self.coordinators.invalidate();
            return None;
        };
        Some(offset)
    }
}
