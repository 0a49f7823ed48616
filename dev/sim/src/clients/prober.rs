//! Measures when each partition accepts writes, with `acks=all` and with `acks=1`. It never retries a record.
//!
//! Like a real client, it stays with a leader until a request fails. It then gets the new one from the simulator, so that
//! a comparison measures the cluster and not the choice of a bootstrap server.

use std::collections::BTreeMap;

use milena_base::TopicIdPartition;
use milena_broker::peers::RawResponse;
use milena_protocol::ProduceRequest;

use super::producer::{PRODUCE_VERSION, Writes, batch_bytes, request};
use super::{Actor, Cx, METADATA_TAG, View};
use crate::partition_checks::{Check, PartitionChecks};
use crate::plan::{COMPARED_TOPICS, MILLI, Time};

const INTERVAL: Time = 250 * MILLI;
/// With `acks=1`, requests queue up at a leader that is paused.
const IN_FLIGHT_MAX: usize = 20;
/// Above the values of all other clients.
const FIRST_VALUE: u64 = 1 << 48;

/// A topic, a partition and a value of `acks`.
pub type StreamName = (&'static str, i32, i16);

/// The times count from the start of the workload.
#[derive(Clone, Copy, Debug)]
pub struct Write {
    pub stream: StreamName,
    pub value: u64,
    pub sent_at: Time,
    pub acked_at: Time,
}

/// The writes to one partition with one value of `acks`, on connections of their own.
struct Stream {
    name: StreamName,
    id: TopicIdPartition,
    leader: Option<usize>,
    in_flight: usize,
}

#[derive(Default)]
pub struct Prober {
    brokers: Vec<usize>,
    view: View,
    streams: Vec<Stream>,
    /// The stream and the send time of each value in flight.
    in_flight: BTreeMap<u64, (usize, Time)>,
    sent: u64,
    acked: Vec<Write>,
    started_at: Option<Time>,
    is_healed: bool,
    wake: Time,
}

impl Prober {
    pub fn new(brokers: Vec<usize>) -> Prober {
        Prober {
            brokers,
            ..Prober::default()
        }
    }

    /// Returns `None` until the ids of all topics are known.
    fn all_streams(&self) -> Option<Vec<Stream>> {
        let mut streams = Vec::new();
        for topic in &COMPARED_TOPICS {
            let topic_id = *self.view.ids.get(topic.name)?;
            for index in 0..topic.partitions {
                streams.extend([-1, 1].map(|acks| Stream {
                    name: (topic.name, index, acks),
                    id: TopicIdPartition::new(topic_id, index),
                    leader: None,
                    in_flight: 0,
                }));
            }
        }
        Some(streams)
    }

    fn send(&mut self, number: usize, cx: &mut Cx<'_>) {
        let stream = &mut self.streams[number];
        let (_, _, acks) = stream.name;
        let current = cx.partition_checks.leader(stream.id).map(|(_, node)| node);
        stream.leader = stream.leader.or(current);
        let in_flight_max = if acks == 1 { IN_FLIGHT_MAX } else { 1 };
        let Some(leader) = stream.leader.filter(|_| stream.in_flight < in_flight_max) else {
            return;
        };
        let value = FIRST_VALUE + self.sent;
        self.sent += 1;
        stream.in_flight += 1;
        self.in_flight.insert(value, (number, cx.now));
        let bytes = batch_bytes((-1, -1), -1, &[value], Writes::Values);
        let request = ProduceRequest {
            acks,
            ..request(stream.id, bytes)
        };
        cx.send_on((leader, 1 + number), request, PRODUCE_VERSION, value);
    }
}

impl Actor for Prober {
    fn tick(&mut self, cx: &mut Cx<'_>) -> Check {
        if cx.now < self.wake {
            return Ok(());
        }
        self.started_at.get_or_insert(cx.now);
        self.wake = cx.now + INTERVAL;
        if self.streams.is_empty() {
            self.view.refresh(&self.brokers, cx);
            self.streams = self.all_streams().unwrap_or_default();
        }
        if !self.is_healed {
            (0..self.streams.len()).for_each(|number| self.send(number, cx));
        }
        Ok(())
    }

    fn on_response(&mut self, tag: u64, response: Option<RawResponse>, cx: &mut Cx<'_>) -> Check {
        if tag == METADATA_TAG {
            self.view.update(response, cx.now);
            return Ok(());
        }
        let (number, sent_at) = self.in_flight.remove(&tag).expect("it was sent");
        let stream = &mut self.streams[number];
        stream.in_flight -= 1;
        let response = response.and_then(|it| it.decode::<ProduceRequest>().ok());
        if response.is_some_and(|it| it.responses[0].partition_responses[0].error_code == 0) {
            let started_at = self.started_at.unwrap_or_default();
            self.acked.push(Write {
                stream: stream.name,
                value: tag,
                sent_at: sent_at - started_at,
                acked_at: cx.now - started_at,
            });
        } else {
            stream.leader = None;
        }
        Ok(())
    }

    fn wakes_at(&self) -> Time {
        self.wake
    }

    fn heal(&mut self) {
        self.is_healed = true;
    }

    fn unfinished(&self, _: &PartitionChecks) -> Option<String> {
        (!self.in_flight.is_empty()).then(|| "a write is in flight".to_owned())
    }

    fn completed(&self) -> u64 {
        self.acked.len() as u64
    }

    fn probes(&self) -> &[Write] {
        &self.acked
    }
}
