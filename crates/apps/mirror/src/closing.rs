//! Extends the target's logs to the offset up to which the source was read, when they are promoted without the source.
//!
//! Transaction markers and aborted records are not copied, so a target's log can end before its source's. New records
//! would then get offsets that the source's readers have passed, and a reader that resumes there would skip them. So
//! the log is closed with a commit marker of no transaction, at the last offset that was read. The source is lost, so
//! that offset comes from the state that the mirror has stored in the target (see `ledger.rs`).

use std::collections::BTreeMap;
use std::time::Duration;

use milena_base::{BrokerId, ErrorCode, Offset};
use milena_client::{Client, Error as ClientError, Target};
use milena_config::MirrorSource;
use milena_protocol::Str;
use milena_protocol::produce_request::{MirrorPartitionData, MirrorTopicData};
use milena_records::closing_marker;
use tokio::time::timeout;

use crate::ledger::{self, Entries};
use crate::replicator::{Side, mirror_request};
use crate::settings::Selection;
use crate::{Config, Error, groups};

/// A failover does not wait longer for the ledger, for one leader, or for the groups.
const TIMEOUT: Duration = Duration::from_secs(8);

/// The logs that a forced promotion has closed.
pub(crate) struct Closing {
    target: Client,
    /// Their entries in the ledger.
    closed: Entries,
}

impl Closing {
    pub fn new(config: &Config) -> Closing {
        Closing {
            target: config.client(Side::Target),
            closed: Entries::new(),
        }
    }

    /// Appends a marker before each position in the ledger, if the log still ends where the ledger has recorded.
    pub async fn close_logs(&mut self, mirrors: &BTreeMap<Str, MirrorSource>) -> Result<(), Error> {
        let loaded = timeout(TIMEOUT, ledger::load(&mut self.target)).await;
        let timed_out = |_| Error::Refused("the mirror's state cannot be read in time".into());
        let mut entries = loaded.map_err(timed_out)??;
        entries.retain(|(name, _), it| mirrors.contains_key(name) && it.position > it.target_end);

        let mut names: Vec<Str> = entries.keys().map(|(name, _)| name.clone()).collect();
        names.dedup();
        let listed = self.target.metadata("listTopics", Some(&names)).await;
        listed.map_err(Error::in_target)?;

        let mut by_leader = BTreeMap::<BrokerId, Vec<MirrorTopicData>>::new();
        let mut result = Ok(());
        for ((name, index), entry) in &entries {
            let leader = match self.target.leader(name, *index) {
                Ok(leader) => leader,
                Err(error) => {
                    result = Err(error);
                    continue;
                }
            };
            let topic_id = self.target.topic(name).map(|it| it.id).unwrap_or_default();
            let data = MirrorPartitionData {
                index: *index,
                expected_log_end_offset: entry.target_end,
                batches: closing_marker(Offset(entry.position - 1)).to_bytes(),
            };
            let topics = by_leader.entry(leader.node).or_default();
            match topics.last_mut().filter(|it| it.topic_id == topic_id) {
                Some(topic) => topic.partitions.push(data),
                None => topics.push(MirrorTopicData {
                    topic_id,
                    source: mirrors[name].to_string().into(),
                    partitions: vec![data],
                }),
            }
        }

        for (node, topics) in by_leader {
            result = result.and(self.append(node, topics, &mut entries).await);
        }
        result.map_err(Error::in_target)
    }

    async fn append(
        &mut self,
        node: BrokerId,
        topics: Vec<MirrorTopicData>,
        entries: &mut Entries,
    ) -> Result<(), ClientError> {
        let request = mirror_request(topics);
        let attempt = async |target: &mut Client| {
            let connection = target.connection(Target::Node(node)).await?;
            connection.call(&request).await
        };
        let response = self
            .target
            .retry_within("produce", TIMEOUT, attempt)
            .await?;

        let mut result = Ok(());
        for topic in &response.responses {
            let name = self
                .target
                .name_of_topic(topic.topic_id)
                .cloned()
                .unwrap_or_default();
            for partition in &topic.partition_responses {
                let key = (name.clone(), partition.index);
                match ClientError::check(partition.error_code, partition.error_message.as_deref()) {
                    Ok(()) => self.closed.extend(entries.remove_entry(&key)),
                    // The log has grown since the ledger was written, or is closed already.
                    Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => {}
                    Err(error) => result = Err(error),
                }
            }
        }
        result
    }

    /// Moves the offsets that a mirror has committed at the former ends past the markers, which kafka-go would return as
    /// records. Failures are ignored, because both offsets lead to the same next record.
    pub async fn move_groups(mut self, selection: &Selection) {
        if self.closed.is_empty() {
            return;
        }
        let moving = async {
            let listing = groups::list(Side::Target, &mut self.target, selection, false).await;
            for mut group in listing.groups {
                group.commits.retain(|key, commit| {
                    let entry = self.closed.get(key).filter(|entry| {
                        commit.offset == entry.target_end
                            && entry.is_mirrored(&group.id, commit.offset)
                    });
                    entry.map(|entry| commit.offset = entry.position).is_some()
                });
                groups::commit(&mut self.target, &group.id, &group.commits)
                    .await
                    .ok();
            }
        };
        timeout(TIMEOUT, moving).await.ok();
    }
}
