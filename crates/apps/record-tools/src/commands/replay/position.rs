//! How far the dead letters of one origin were sent. That is stored as the offsets of a consumer group without members.

use milena_base::ErrorCode;
use milena_client::{Client, Error, groups};
use milena_protocol::Str;

use super::flags::Command;
use super::reader::Source;
use super::{Offsets, refusal};

pub struct SavedPosition {
    pub group: String,
    topic: Str,
    /// Where the run begins in each partition.
    pub offsets: Offsets,
    /// What the group had when this process last read or wrote it.
    committed: Offsets,
}

impl SavedPosition {
    pub async fn load(
        client: &mut Client,
        command: &Command,
        source: &Source,
        origin: &Str,
    ) -> Result<SavedPosition, Error> {
        // A trial with another target must not count as the replay. No topic's name has a colon.
        let group = match command.target_of(origin) {
            target if target == origin => format!("milena-replay-{origin}"),
            target => format!("milena-replay-{origin}:{target}"),
        };
        let mut position = SavedPosition {
            group,
            topic: command.topic.clone(),
            offsets: source.starts.clone(),
            committed: Offsets::new(),
        };
        position.committed = position.fetch(client).await?;

        for (index, offset) in &mut position.offsets {
            let committed = position.committed.get(index).copied().unwrap_or(0);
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
        let result = groups::commit(client, &self.group, &by_partition.collect()).await;
        result.map_err(|error| self.explain(error))?;
        self.committed.extend(offsets);
        Ok(())
    }

    async fn fetch(&self, client: &mut Client) -> Result<Offsets, Error> {
        let all = groups::committed_offsets(client, &self.group).await;
        let all = all.map_err(|error| self.explain(error))?;
        let own = all
            .into_iter()
            .filter(|((topic, _), _)| *topic == self.topic);
        Ok(own
            .map(|((_, index), (offset, _))| (index, offset))
            .collect())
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
