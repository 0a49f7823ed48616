//! CreatePartitions, which raises the number of partitions of a topic.
//!
//! A request names the new total. The new partitions get as many replicas as partition 0, because a topic stores no
//! replication factor of its own. Their brokers come from the request, or from `placement.rs` as for a new topic.
//! Existing partitions do not change.
//!
//! Each topic succeeds or fails by itself. All records go into one batch, so that a failover cannot leave a topic with
//! only some of them. That limits the number of partitions per request.

use milena_base::{ApiError, BrokerId, ErrorCode, TopicIdPartition};
use milena_metadata::Partition;
use milena_protocol::create_partitions_request::CreatePartitionsTopic;
use milena_protocol::create_partitions_response::CreatePartitionsTopicResult;
use milena_protocol::{CreatePartitionsRequest, CreatePartitionsResponse};
use milena_quota::Allowance;

use crate::Controller;
use crate::controller::charge_quota;
use crate::create_topics::{all_fenced, duplicate_names};
use crate::decision::{Decision, RECORDS_PER_BATCH_MAX, RecordList};
use crate::error_text::error_fields;
use crate::fixed_partitions::check_fixed_partitions;
use crate::reassignment::replication_factor;

impl Controller {
    pub(crate) fn create_partitions(
        &mut self,
        request: &CreatePartitionsRequest,
        allowance: &mut Option<Allowance>,
    ) -> Result<Decision, ApiError> {
        let duplicates = duplicate_names(request.topics.iter().map(|t| &t.name));
        let unique = request
            .topics
            .iter()
            .filter(|t| !duplicates.contains(&t.name));
        let topics: Vec<&CreatePartitionsTopic> = unique.collect();
        self.check_added_count(&topics)?;

        let duplicate = ApiError::new(ErrorCode::InvalidRequest, "Duplicate topic name.");
        let mut results: Vec<CreatePartitionsTopicResult> = duplicates
            .iter()
            .map(|name| CreatePartitionsTopicResult {
                name: name.clone(),
                error_code: duplicate.code.code(),
                error_message: duplicate.message.clone().map(Into::into),
            })
            .collect();

        let mut records = RecordList::default();
        let check = self.policy_check();
        let verdicts = Vec::from_iter(
            topics
                .iter()
                .map(|it| check.added_partitions(&it.name, it.count)),
        );
        for (topic, verdict) in topics.into_iter().zip(verdicts) {
            let added = verdict
                .map_err(ApiError::from)
                .and_then(|()| self.add_partitions(topic, allowance));
            let result = added.map(|new_records| records.append(new_records));
            let (error_code, error_message) = error_fields(&result);
            results.push(CreatePartitionsTopicResult {
                name: topic.name.clone(),
                error_code,
                error_message,
            });
        }

        if request.validate_only {
            records = RecordList::default();
        }
        let response = CreatePartitionsResponse {
            results,
            ..CreatePartitionsResponse::default()
        };
        Ok(Decision::records(records).with_response(response).atomic())
    }

    fn check_added_count(&self, topics: &[&CreatePartitionsTopic]) -> Result<(), ApiError> {
        let added = |requested: &&CreatePartitionsTopic| {
            let topic = self.state.image.topics.named(&requested.name);
            // An unknown topic adds nothing here, and gets its error later.
            let current = topic.map_or(requested.count as i64, |t| t.partitions.len() as i64);
            (requested.count as i64 - current).max(0)
        };
        if topics.iter().map(added).sum::<i64>() > RECORDS_PER_BATCH_MAX as i64 {
            let text = "Excessively large number of additional partitions per request.";
            return Err(ApiError::new(ErrorCode::PolicyViolation, text));
        }
        Ok(())
    }

    fn add_partitions(
        &mut self,
        requested: &CreatePartitionsTopic,
        allowance: &mut Option<Allowance>,
    ) -> Result<RecordList, ApiError> {
        let topic = self.state.image.topics.named(&requested.name).cloned();
        let topic = topic.ok_or_else(|| ApiError::from(ErrorCode::UnknownTopicOrPartition))?;
        let current = topic.partitions.len() as i32;
        let invalid = |text| ApiError::new(ErrorCode::InvalidPartitions, text);
        if requested.count == current {
            return Err(invalid(format!(
                "Topic already has {current} partition(s)."
            )));
        }
        if requested.count < current {
            return Err(invalid(format!(
                "The topic {} currently has {current} partition(s); {} would not be an increase.",
                requested.name, requested.count
            )));
        }
        // Some internal topics locate their records by the number of partitions, which must therefore stay.
        check_fixed_partitions(requested, &self.state.image, self.layers.fixed())?;
        check_directory_name(&requested.name, requested.count - 1).map_err(invalid)?;

        let key = TopicIdPartition::new(topic.id, 0);
        let first = self.state.partition(key);
        let factor = first.map_or(1, |it| replication_factor(it));
        let added = (requested.count - current) as usize;
        let partitions = match &requested.assignments {
            Some(assignments) if assignments.len() != added => {
                let text = format!(
                    "Attempted to add {added} additional partition(s), but only {} assignment(s) \
                     were specified.",
                    assignments.len()
                );
                return Err(ApiError::new(ErrorCode::InvalidReplicaAssignment, text));
            }
            Some(assignments) => {
                let replicas = assignments.iter().map(|a| &a.broker_ids[..]);
                self.assigned(replicas, current, factor)?
            }
            None => {
                let invalid = |text| ApiError::new(ErrorCode::InvalidReplicationFactor, text);
                let placed = self.place(added, factor as i16).map_err(invalid)?;
                self.placed_partitions(&placed, factor as i16)?
            }
        };

        charge_quota(allowance, added)?;
        let mut records = RecordList::default();
        for (index, partition) in (current..).zip(&partitions) {
            self.push_partition(topic.id, index, partition, &mut records);
        }
        Ok(records)
    }

    /// The partitions for a manual replica assignment. `first` is the index of the first one.
    fn assigned<'a>(
        &self,
        assignments: impl Iterator<Item = &'a [i32]>,
        first: i32,
        factor: usize,
    ) -> Result<Vec<Partition>, ApiError> {
        let partition = |(index, replicas): (i32, &[i32])| {
            let replicas = BrokerId::from_wire(replicas);
            self.check_manual_assignment(&replicas, Some(factor))?;
            self.new_partition(replicas)
                .ok_or_else(|| all_fenced(index))
        };
        (first..).zip(assignments).map(partition).collect()
    }
}

/// A broker could never create the directory of a partition with a longer name than file systems allow. The longest
/// topic name leaves room for 100,000 partitions, which is more than CreateTopics accepts.
fn check_directory_name(topic: &str, partition: i32) -> Result<(), String> {
    const FILE_NAME_BYTES_MAX: usize = 255;

    if format!("{topic}-{partition}").len() <= FILE_NAME_BYTES_MAX {
        return Ok(());
    }
    Err(format!(
        "The directory of partition {partition} would have a name of more than {FILE_NAME_BYTES_MAX} bytes."
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_topic_name_allows_five_digits() {
        let topic = "t".repeat(249);
        assert!(check_directory_name(&topic, 99_999).is_ok());
        assert!(check_directory_name(&topic, 100_000).is_err());
    }
}
