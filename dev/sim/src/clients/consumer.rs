//! A consumer without a group: reads every partition of the workload from its start to its end, in order.

use std::collections::BTreeMap;

use milena_base::TopicIdPartition;
use milena_broker::peers::RawResponse;
use milena_protocol::FetchRequest;
use milena_testkit::history::{Op, Outcome, Step};

use super::reader::{FETCH_VERSION, Reader};
use super::{Actor, Cx, METADATA_TAG, RETRY_BACKOFF, View, requests};
use crate::partition_checks::{Check, PartitionChecks};
use crate::plan::{MILLI, Time};

/// A consumer without a group.
pub struct Consumer {
    brokers: Vec<usize>,
    topics: Vec<String>,
    view: View,
    reader: Reader,
    /// The target node and send time of each in-flight request, by tag.
    in_flight: BTreeMap<u64, (usize, Time)>,
    next_tag: u64,
    wake: Time,
    polls: Vec<Op>,
}

impl Consumer {
    /// If `committed` is set, it reads with read_committed and records a history.
    pub fn new(brokers: Vec<usize>, topics: Vec<String>, committed: bool) -> Consumer {
        Consumer {
            brokers,
            topics,
            view: View::default(),
            reader: Reader {
                committed,
                ..Reader::default()
            },
            in_flight: BTreeMap::new(),
            next_tag: 0,
            wake: 0,
            polls: Vec::new(),
        }
    }

    fn fetch(&mut self, cx: &mut Cx<'_>) {
        let mut by_leader: BTreeMap<usize, Vec<(TopicIdPartition, i32)>> = BTreeMap::new();
        let targets = self.view.partitions_of(&self.topics).into_iter();
        for (_, target) in targets.filter(|(_, id)| !cx.partition_checks.is_deleted(id.topic_id)) {
            let (leader, epoch) = self.view.leaders[&target];
            by_leader.entry(leader).or_default().push((target, epoch));
        }
        for (leader, targets) in by_leader {
            if self.in_flight.values().any(|(node, _)| *node == leader) {
                continue;
            }
            let request = self.reader.request(&targets);
            self.in_flight.insert(self.next_tag, (leader, cx.now));
            cx.send(leader, request, FETCH_VERSION, self.next_tag);
            self.next_tag += 1;
        }
    }

    fn record_poll(
        &mut self,
        id: TopicIdPartition,
        records: Vec<(i64, u64)>,
        started_at: Time,
        now: Time,
    ) {
        if !self.reader.committed || records.is_empty() {
            return;
        }
        let Some(topic) = self.view.name_of(id.topic_id) else {
            return;
        };
        let partition = requests::number_of(topic, id.partition);
        self.polls.push(Op {
            process: u32::MAX,
            started_at,
            ended_at: now,
            outcome: Outcome::Ok,
            steps: vec![Step::Poll { partition, records }],
        });
    }
}

impl Actor for Consumer {
    fn tick(&mut self, cx: &mut Cx<'_>) -> Check {
        self.view.refresh(&self.brokers, cx);
        self.fetch(cx);
        self.wake = cx.now + RETRY_BACKOFF;
        Ok(())
    }

    fn on_response(&mut self, tag: u64, response: Option<RawResponse>, cx: &mut Cx<'_>) -> Check {
        if tag == METADATA_TAG {
            self.view.update(response, cx.now);
            return Ok(());
        }
        let started_at = self
            .in_flight
            .remove(&tag)
            .map_or(cx.now, |(_, started_at)| started_at);
        match response.map(RawResponse::decode::<FetchRequest>) {
            Some(Ok(response)) if response.error_code == 0 => {
                for topic in response.responses {
                    for data in topic.partitions {
                        let id = TopicIdPartition::new(topic.topic_id, data.partition_index);
                        match self.reader.on_partition_data(id, data, cx)? {
                            Some(read) => self.record_poll(id, read, started_at, cx.now),
                            None => self.view.invalidate(),
                        }
                    }
                }
            }
            _ => self.view.invalidate(),
        }
        self.wake = cx.now + MILLI;
        Ok(())
    }

    fn wakes_at(&self) -> Time {
        self.wake
    }

    fn unfinished(&self, partition_checks: &PartitionChecks) -> Option<String> {
        let all = partition_checks.live_partitions();
        for (id, known) in all.filter(|(_, known)| known.belongs_to(&self.topics)) {
            let last = known
                .values
                .last_key_value()
                .map_or(-1, |(offset, _)| *offset);
            let position = self.reader.positions.get(id).copied().unwrap_or(0);
            if last >= position {
                return Some(format!("{} is read up to {position} of {last}", known.name));
            }
        }
        None
    }

    fn completed(&self) -> u64 {
        self.reader.read
    }

    fn history(&self) -> &[Op] {
        &self.polls
    }
}
