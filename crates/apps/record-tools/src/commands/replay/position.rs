//! How far the dead letters of one origin were sent. That is stored as the offsets of a consumer group without members.

use std::collections::BTreeMap;

use milena_base::{ErrorCode, Uuid};
use milena_client::consumer::ConsumerRecord;
use milena_client::offsets::{receive_committed, request_committed};
use milena_client::{Client, Error, Node, Target, groups};
use milena_protocol::Str;

use super::flags::Command;
use super::reader::Source;
use super::{Offsets, refusal};

/// The offset and its metadata, by partition.
type Commits = BTreeMap<i32, (i64, Str)>;

#[derive(Clone)]
pub struct SavedPosition {
    pub group: String,
    topic: Str,
    /// A commit before this time has expired.
    retained_since: i64,
    /// Where the run begins in each partition.
    pub offsets: Offsets,
    /// What the group had when this process last read or wrote it.
    committed: Commits,
    /// The metadata of this run's commits. Two runs in step would otherwise commit the same, and not notice each other.
    run_id: Str,
}

impl SavedPosition {
    pub async fn load(
        client: &mut Client,
        command: &Command,
        source: &Source,
        origin: &Str,
    ) -> Result<SavedPosition, Error> {
        let mut position = SavedPosition {
            group: command.group_of(origin),
            retained_since: source.offsets_retained_since,
            topic: command.topic.clone(),
            offsets: source.starts.clone(),
            committed: Commits::new(),
            run_id: Uuid::random(client.random()).to_string().into(),
        };
        position.committed = position.fetch(client).await?;

        for (index, offset) in &mut position.offsets {
            let committed = position
                .committed
                .get(index)
                .map_or(0, |(offset, _)| *offset);
            if committed > source.ends[index] {
                return Err(refusal(format!(
                    "The group {} is beyond the end of {}-{index}, so it is unknown what was sent. Reset its offsets",
                    position.group, command.topic
                )));
            }
            *offset = committed.max(*offset);
        }
        Ok(position)
    }

    /// Whether no earlier run is known.
    pub fn is_new(&self) -> bool {
        self.committed.is_empty()
    }

    /// Whether a run whose commits have expired can have sent this dead letter.
    pub fn may_have_expired(&self, record: &ConsumerRecord) -> bool {
        !self.committed.contains_key(&record.partition) && record.timestamp < self.retained_since
    }

    /// Whether the next run would begin at or before this offset.
    pub fn will_read(&self, partition: i32, offset: i64) -> bool {
        self.committed
            .get(&partition)
            .is_none_or(|(start, _)| *start <= offset)
    }

    /// How many offsets were deleted after the last run, before any run has read them.
    pub fn deleted_offsets(&self) -> i64 {
        let gaps = self
            .offsets
            .iter()
            .filter_map(|(index, start)| Some(start - self.committed.get(index)?.0));
        gaps.sum()
    }

    /// Commits all partitions, also unchanged ones, because each offset of such a group expires separately.
    pub async fn commit(&mut self, client: &mut Client, offsets: &Offsets) -> Result<(), Error> {
        if self.fetch(client).await? != self.committed {
            return Err(refusal(format!(
                "The offsets of the group {} have changed, so another replay may be running",
                self.group
            )));
        }
        let by_partition = offsets
            .iter()
            .map(|(index, offset)| ((self.topic.clone(), *index), *offset));
        let result = groups::commit_with_metadata(
            client,
            &self.group,
            &by_partition.collect(),
            &self.run_id,
        )
        .await;
        result.map_err(|error| self.explain(error))?;
        for (index, offset) in offsets {
            self.committed
                .insert(*index, (*offset, self.run_id.clone()));
        }
        Ok(())
    }

    async fn fetch(&self, client: &mut Client) -> Result<Commits, Error> {
        let group = Str::copy(&self.group);
        let call = async |client: &mut Client, coordinator: &Node| {
            let connection = client.connection(Target::Node(coordinator.id)).await?;
            receive_committed(request_committed(&connection, &group, None, false)?).await
        };
        let all = groups::at_coordinator(client, &group, "listConsumerGroupOffsets", call).await;
        let all = all.map_err(|error| self.explain(error))?;
        let own = all
            .into_iter()
            .filter(|((topic, _), _)| *topic == self.topic);
        let commits =
            own.map(|((_, index), it)| (index, (it.offset, it.metadata.unwrap_or_default())));
        Ok(commits.collect())
    }

    fn explain(&self, error: Error) -> Error {
        let group = &self.group;
        match error.code() {
            Some(ErrorCode::GroupAuthorizationFailed) => {
                refusal(format!("A replay requires READ on the group {group}"))
            }
            Some(ErrorCode::UnknownMemberId) => {
                refusal(format!("A consumer is using the group {group}"))
            }
            _ => error,
        }
    }
}
