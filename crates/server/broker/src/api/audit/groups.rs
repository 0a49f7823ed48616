//! The changes of groups and their offsets.

use milena_auth::{AuditEvent, Outcome};
use milena_base::Digest;
use milena_protocol::{
    AlterShareGroupOffsetsRequest, DeleteGroupsRequest, DeleteShareGroupOffsetsRequest, Json,
    OffsetCommitRequest, OffsetDeleteRequest,
};

use super::{Arrival, Audited, Change, Completion, Results, Status, change, int, text};

/// A null offset is a deletion.
fn offset_change(group: &str, (topic, index): (&str, i32), offset: Json, status: Status) -> Change {
    let value = Json::object([
        ("topic", text(topic)),
        ("partition", int(index)),
        ("offset", offset),
    ]);
    change("group", group, value, status)
}

/// A reset is a commit by a client that is not a member of the group.
impl Audited for OffsetCommitRequest {
    fn prepare(&mut self, arrival: &Arrival<'_>) -> bool {
        if self.generation_id_or_member_epoch >= 0 {
            return false;
        }
        for topic in self.topics.iter_mut().filter(|topic| topic.name.is_empty()) {
            topic.name = arrival.view.topic_name(topic.topic_id).unwrap_or_default();
        }
        true
    }

    fn remove_routine(&self, events: &mut Vec<AuditEvent>, completion: &Completion<'_>) {
        let Completion {
            audit,
            connection,
            received_at,
            ..
        } = *completion;
        let topics = self.topics.iter();
        let partitions =
            topics.flat_map(|topic| topic.partitions.iter().map(|it| (&topic.name, it)));
        let mut is_reset = false;
        for ((topic, partition), event) in partitions.zip(events.iter()) {
            let mut digest = Digest::default();
            digest.bytes(self.group_id.as_bytes());
            digest.word(partition.partition_index as u64);
            digest.bytes(topic.as_bytes());
            if event.outcome == Outcome::Success {
                let offset = partition.committed_offset;
                is_reset |= !audit.is_progress(connection, digest.value(), offset, received_at);
            } else {
                audit.forget_commit(connection, digest.value());
            }
        }
        events.retain(|event| is_reset || event.outcome != Outcome::Success);
    }

    fn changes(&self, response: &Self::Response) -> Vec<Change> {
        let results = Results::new(response.topics.iter().flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions.map(|it| {
                (
                    (topic.topic_id, topic.name.as_str(), it.partition_index),
                    it.error_code,
                    None,
                )
            })
        }));
        let mut changes = Vec::new();
        for topic in &self.topics {
            // A response has either the ids of the topics or their names.
            let name = if topic.topic_id.is_zero() {
                topic.name.as_str()
            } else {
                ""
            };
            changes.extend(topic.partitions.iter().map(|it| {
                let status = results.get(&(topic.topic_id, name, it.partition_index));
                offset_change(
                    &self.group_id,
                    (&topic.name, it.partition_index),
                    int(it.committed_offset),
                    status,
                )
            }));
        }
        changes
    }
}

impl Audited for OffsetDeleteRequest {
    fn changes(&self, response: &Self::Response) -> Vec<Change> {
        let results = Results::new(response.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|it| {
                (
                    (topic.name.as_str(), it.partition_index),
                    it.error_code,
                    None,
                )
            })
        }));
        let mut changes = Vec::new();
        for topic in &self.topics {
            changes.extend(topic.partitions.iter().map(|it| {
                let key = (topic.name.as_str(), it.partition_index);
                offset_change(
                    &self.group_id,
                    key,
                    Json::Null,
                    results.get_unless(response.error_code, &key),
                )
            }));
        }
        changes
    }
}

impl Audited for DeleteGroupsRequest {
    fn changes(&self, response: &Self::Response) -> Vec<Change> {
        let results = Results::new(
            response
                .results
                .iter()
                .map(|it| (&it.group_id, it.error_code, None)),
        );
        let groups = self.groups_names.iter();
        groups
            .map(|group| change("group", group, Json::Null, results.get(&group)))
            .collect()
    }
}

impl Audited for AlterShareGroupOffsetsRequest {
    fn changes(&self, response: &Self::Response) -> Vec<Change> {
        let results = Results::new(response.responses.iter().flat_map(|topic| {
            topic.partitions.iter().map(|it| {
                (
                    (topic.topic_name.as_str(), it.partition_index),
                    it.error_code,
                    None,
                )
            })
        }));
        let mut changes = Vec::new();
        for topic in &self.topics {
            changes.extend(topic.partitions.iter().map(|it| {
                let key = (topic.topic_name.as_str(), it.partition_index);
                offset_change(
                    &self.group_id,
                    key,
                    int(it.start_offset),
                    results.get_unless(response.error_code, &key),
                )
            }));
        }
        changes
    }
}

impl Audited for DeleteShareGroupOffsetsRequest {
    fn changes(&self, response: &Self::Response) -> Vec<Change> {
        let results = Results::new(
            response
                .responses
                .iter()
                .map(|it| (&it.topic_name, it.error_code, None)),
        );
        let changes = self.topics.iter().map(|topic| {
            let value = Json::object([("topic", text(&topic.topic_name)), ("offset", Json::Null)]);
            let status = results.get_unless(response.error_code, &&topic.topic_name);
            change("group", &self.group_id, value, status)
        });
        changes.collect()
    }
}
