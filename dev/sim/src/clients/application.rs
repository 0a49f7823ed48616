//! An application that processes each input at least once: it reads records, writes a result for each, and then commits.

use milena_base::{Timestamp, TopicIdPartition};
use milena_broker::peers::RawResponse;
use milena_protocol::{FetchRequest, ProduceRequest};
use milena_records::{BatchBuilder, Compression, NewRecord};
use milena_replicator::Side;

use super::group_offset::GroupOffset;
use super::producer::{PRODUCE_VERSION, request};
use super::reader::{FETCH_VERSION, Reader};
use super::{Actor, Cx, METADATA_TAG, RETRY_BACKOFF, View, requests};
use crate::node::WALL_AT_ZERO;
use crate::partition_checks::{Check, PartitionChecks, Violation, result_value};
use crate::plan::{INPUT_TOPIC, MILLI, RESULTS_TOPIC, Time};

const FETCH_TAG: u64 = 0;
const WRITE_TAG: u64 = 1;
const COMMIT_TAG: u64 = 2;

pub struct Application {
    brokers: Vec<usize>,
    view: View,
    reader: Reader,
    group: GroupOffset,
    /// The offsets of the inputs whose results are not acknowledged yet.
    unwritten: Vec<i64>,
    position: i64,
    committed: i64,
    is_waiting: bool,
    writes: u64,
    wake: Time,
}

impl Application {
    pub fn new(brokers: Vec<usize>) -> Application {
        Application {
            group: GroupOffset::new(brokers.clone(), Side::Source, COMMIT_TAG),
            brokers,
            view: View::default(),
            reader: Reader {
                committed: true,
                ..Reader::default()
            },
            unwritten: Vec::new(),
            position: 0,
            committed: 0,
            is_waiting: false,
            writes: 0,
            wake: 0,
        }
    }

    /// Partition 0 of the topic, with its leader and epoch.
    fn leader(&self, topic: &str) -> Option<(TopicIdPartition, (usize, i32))> {
        let id = TopicIdPartition::new(*self.view.ids.get(topic)?, 0);
        Some((id, *self.view.leaders.get(&id)?))
    }

    fn write(&mut self, id: TopicIdPartition, node: usize, cx: &mut Cx<'_>) {
        self.writes += 1;
        let mut builder = BatchBuilder::new(Compression::None);
        for input in &self.unwritten {
            let appended = builder.append(NewRecord {
                timestamp: Timestamp(WALL_AT_ZERO + (cx.now / MILLI) as i64),
                value: Some(&result_value(*input, self.writes).to_be_bytes()),
                ..NewRecord::default()
            });
            appended.expect("the record is small");
        }
        cx.send(
            node,
            request(id, builder.build().to_bytes()),
            PRODUCE_VERSION,
            WRITE_TAG,
        );
    }

    /// Returns whether the fetch has succeeded.
    fn on_fetched(
        &mut self,
        response: Option<RawResponse>,
        cx: &Cx<'_>,
    ) -> Result<bool, Violation> {
        let decoded = response.and_then(|it| it.decode::<FetchRequest>().ok());
        let data = decoded.and_then(|it| it.responses.into_iter().next()?.partitions.pop());
        let (Some(data), Some((id, _))) = (data, self.leader(INPUT_TOPIC)) else {
            return Ok(false);
        };
        let read = self.reader.on_partition_data(id, data, cx)?;
        self.unwritten
            .extend(read.iter().flatten().map(|(offset, _)| *offset));
        self.position = self.reader.positions[&id];
        Ok(read.is_some())
    }
}

impl Actor for Application {
    fn tick(&mut self, cx: &mut Cx<'_>) -> Check {
        self.wake = cx.now + RETRY_BACKOFF;
        self.view.refresh(&self.brokers, cx);
        if self.is_waiting {
            return Ok(());
        }
        if !self.unwritten.is_empty() {
            if let Some((id, (node, _))) = self.leader(RESULTS_TOPIC) {
                self.write(id, node, cx);
                self.is_waiting = true;
            }
        } else if self.committed < self.position {
            self.group.send(Some(self.position), cx);
        } else if let Some((id, (node, epoch))) = self.leader(INPUT_TOPIC) {
            cx.send(
                node,
                self.reader.request(&[(id, epoch)]),
                FETCH_VERSION,
                FETCH_TAG,
            );
            self.is_waiting = true;
        }
        Ok(())
    }

    fn on_response(&mut self, tag: u64, response: Option<RawResponse>, cx: &mut Cx<'_>) -> Check {
        let has_succeeded = match tag {
            METADATA_TAG => {
                self.view.update(response, cx.now);
                return Ok(());
            }
            FETCH_TAG => self.on_fetched(response, cx)?,
            WRITE_TAG => {
                let decoded = response.and_then(|it| it.decode::<ProduceRequest>().ok());
                let is_written = decoded.is_some_and(|it| requests::produce_result(it).0 == 0);
                self.unwritten.retain(|_| !is_written);
                is_written
            }
            _ => {
                self.committed = self
                    .group
                    .on_response(tag, response)
                    .unwrap_or(self.committed);
                return Ok(());
            }
        };
        self.is_waiting = false;
        if has_succeeded {
            self.wake = cx.now;
        } else {
            self.view.invalidate();
        }
        Ok(())
    }

    fn wakes_at(&self) -> Time {
        self.wake
    }

    fn unfinished(&self, checks: &PartitionChecks) -> Option<String> {
        let next = checks.first_input_from(self.committed)?;
        Some(format!("input {next} is not processed"))
    }

    fn completed(&self) -> u64 {
        self.writes
    }
}
