//! A mirror's copying of the application's offset. It sends the requests of the production code in the same order, and
//! the production [`Cut`] decides what is committed, and when.

use std::collections::BTreeMap;

use milena_base::TopicIdPartition;
use milena_broker::peers::RawResponse;
use milena_protocol::{MetadataRequest, Str, TopicPartition};
use milena_replicator::{Cut, PartitionOffsets, Replicator, Side, TargetOffset, next_offset};

use super::group_offset::GroupOffset;
use super::planned_promotion::{listed_offset, send_lookup};
use super::{Cx, METADATA_VERSION, View};
use crate::partition_checks::Check;
use crate::plan::{INPUT_TOPIC, MILLI, Time};

/// The tags of the replicator's calls are smaller.
pub const FIRST_TAG: u64 = 1 << 61;
const SYNC_INTERVAL: Time = 300 * MILLI;

enum Step {
    ReadSource,
    ListTopics,
    /// The partitions whose high watermarks remain to be listed.
    ListEnds(Vec<(String, TopicIdPartition)>),
    /// The brokers that remain to be asked for a later leader epoch.
    FindDeposed(Vec<usize>),
    Wait(Cut),
    ReadTarget {
        offset_max: i64,
    },
    Commit(i64),
}

pub struct Cuts {
    brokers: Vec<usize>,
    topics: Vec<String>,
    step: Step,
    /// The client of the group that the step uses. Only one exists at a time, because they share tags.
    group: GroupOffset,
    offset: i64,
    view: View,
    end_offsets: PartitionOffsets,
    /// The tag of the last request. Responses to those of an earlier cut or process are ignored.
    tag: u64,
    is_waiting: bool,
    not_before: Time,
}

impl Cuts {
    pub fn new(brokers: Vec<usize>, topics: &[String]) -> Cuts {
        Cuts {
            group: GroupOffset::new(brokers.clone(), Side::Source, FIRST_TAG),
            brokers,
            topics: topics.to_vec(),
            step: Step::ReadSource,
            offset: -1,
            view: View::default(),
            end_offsets: PartitionOffsets::new(),
            tag: FIRST_TAG,
            is_waiting: false,
            not_before: 0,
        }
    }

    /// Drops the pending cut, as a crash does.
    pub fn restart(&mut self, now: Time) {
        self.use_group(Side::Source);
        (self.step, self.is_waiting, self.not_before) =
            (Step::ReadSource, false, now + SYNC_INTERVAL);
    }

    /// A coordinator that was looked up for the other group only rejects a request.
    fn use_group(&mut self, side: Side) {
        self.tag += 1;
        self.group = GroupOffset::new(self.brokers.clone(), side, self.tag);
    }

    fn request_metadata(&mut self, node: usize, cx: &mut Cx<'_>) {
        (self.tag, self.is_waiting) = (self.tag + 1, true);
        let request = MetadataRequest {
            topics: None,
            ..MetadataRequest::default()
        };
        cx.send(node, request, METADATA_VERSION, self.tag);
    }

    pub fn tick(&mut self, replicator: &Replicator, cx: &mut Cx<'_>) -> Check {
        if self.is_waiting || cx.now < self.not_before {
            return Ok(());
        }
        match &mut self.step {
            Step::ReadSource | Step::ReadTarget { .. } => self.group.send(None, cx),
            Step::ListTopics => {
                let node = cx.random_node(&self.brokers);
                self.request_metadata(node, cx);
            }
            Step::ListEnds(partitions) => {
                (self.tag, self.is_waiting) = (self.tag + 1, true);
                let (name, id) = &partitions[0];
                send_lookup((Str::copy(name), *id), false, self.tag, &self.view, cx);
            }
            Step::FindDeposed(brokers) => {
                let node = brokers[0];
                self.request_metadata(node, cx);
            }
            Step::Wait(cut) => {
                let key: TopicPartition = (INPUT_TOPIC.into(), 0);
                if cut.waiting(replicator).is_empty() {
                    match cut.offset_max(replicator, &key) {
                        Some(offset_max) => {
                            self.step = Step::ReadTarget { offset_max };
                            self.use_group(Side::Target);
                        }
                        None => self.restart(cx.now),
                    }
                }
            }
            Step::Commit(offset) => {
                // The copies may be promoted as soon as the commit arrives.
                cx.partition_checks.check_no_input_is_skipped(*offset)?;
                self.group.send(Some(*offset), cx);
            }
        }
        Ok(())
    }

    pub fn on_response(&mut self, tag: u64, response: Option<RawResponse>, now: Time) {
        let next = if self.is_waiting && tag == self.tag {
            self.is_waiting = false;
            self.on_listing(response)
        } else if self.group.owns_tag(tag) {
            let Some(offset) = self.group.on_response(tag, response) else {
                self.not_before = self.not_before.max(now + SYNC_INTERVAL / 10);
                return;
            };
            self.on_offset(offset)
        } else {
            return;
        };
        match next {
            Some(step) => self.step = step,
            None => self.restart(now),
        }
    }

    /// Like the next function, it returns the next step, or `None` to begin again.
    fn on_offset(&mut self, offset: i64) -> Option<Step> {
        match self.step {
            Step::ReadSource => {
                self.offset = offset;
                (offset >= 0).then_some(Step::ListTopics)
            }
            Step::ReadTarget { offset_max } => {
                let current = (offset >= 0).then_some(TargetOffset {
                    offset,
                    is_mirrored: false,
                });
                next_offset(self.offset, offset_max, current).map(Step::Commit)
            }
            _ => None,
        }
    }

    fn on_listing(&mut self, response: Option<RawResponse>) -> Option<Step> {
        match std::mem::replace(&mut self.step, Step::ReadSource) {
            Step::ListTopics => {
                let metadata = response?.decode::<MetadataRequest>().ok()?;
                let selected = metadata.topics.iter().filter(|it| {
                    self.topics
                        .iter()
                        .any(|name| it.name.as_deref() == Some(name))
                });
                let count: usize = selected.map(|topic| topic.partitions.len().max(1)).sum();
                (self.view, self.end_offsets) = (View::default(), PartitionOffsets::new());
                self.view.apply(metadata);
                let partitions = self.view.partitions_of(&self.topics);
                let has_all = self
                    .topics
                    .iter()
                    .all(|name| self.view.ids.contains_key(name));
                (has_all && partitions.len() == count).then_some(Step::ListEnds(partitions))
            }
            Step::ListEnds(mut partitions) => {
                let (name, id) = partitions.remove(0);
                self.end_offsets
                    .insert((name.into(), id.partition), listed_offset(response?)?);
                Some(if partitions.is_empty() {
                    Step::FindDeposed(self.brokers.clone())
                } else {
                    Step::ListEnds(partitions)
                })
            }
            Step::FindDeposed(mut brokers) => {
                brokers.remove(0);
                let mut other = View::default();
                other.update(response, 0);
                let is_later = |(_, id): &(String, TopicIdPartition)| {
                    other
                        .leaders
                        .get(id)
                        .is_some_and(|(_, epoch)| *epoch > self.view.leaders[id].1)
                };
                if self.view.partitions_of(&self.topics).iter().any(is_later) {
                    return None;
                }
                let ids: BTreeMap<_, _> = self
                    .topics
                    .iter()
                    .map(|name| (Str::copy(name), self.view.ids[name]))
                    .collect();
                Some(if brokers.is_empty() {
                    Step::Wait(Cut::new(self.end_offsets.clone(), ids))
                } else {
                    Step::FindDeposed(brokers)
                })
            }
            _ => None,
        }
    }
}
