//! A producer for the topic with unclean elections. It has no producer id, uses `acks=1` and never retries.

use milena_broker::peers::RawResponse;
use milena_protocol::ProduceRequest;

use super::producer::{PRODUCE_VERSION, Writes, batch_bytes, request};
use super::{Actor, Cx, METADATA_TAG, RETRY_BACKOFF, View};
use crate::partition_checks::{Check, PartitionChecks};
use crate::plan::{Time, UNCLEAN_TOPIC};

/// A producer that writes until the faults have healed.
#[derive(Default)]
pub struct UncleanWriter {
    brokers: Vec<usize>,
    view: View,
    is_waiting: bool,
    is_healed: bool,
    written: u64,
    wake: Time,
}

impl UncleanWriter {
    pub fn new(brokers: Vec<usize>) -> UncleanWriter {
        UncleanWriter {
            brokers,
            ..UncleanWriter::default()
        }
    }
}

impl Actor for UncleanWriter {
    fn tick(&mut self, cx: &mut Cx<'_>) -> Check {
        self.wake = cx.now + RETRY_BACKOFF;
        self.view.refresh(&self.brokers, cx);
        let target = self.view.partitions_of(&[UNCLEAN_TOPIC.to_owned()]).pop();
        if let Some((_, id)) = target.filter(|_| !self.is_waiting && !self.is_healed) {
            let values = Vec::from_iter(self.written..=self.written + cx.prng.below(3));
            self.written += values.len() as u64;
            self.is_waiting = true;
            let bytes = batch_bytes((-1, -1), -1, &values, Writes::Values);
            let request = ProduceRequest {
                acks: 1,
                ..request(id, bytes)
            };
            cx.send(self.view.leaders[&id].0, request, PRODUCE_VERSION, 0);
        }
        Ok(())
    }

    fn on_response(&mut self, tag: u64, response: Option<RawResponse>, cx: &mut Cx<'_>) -> Check {
        if tag == METADATA_TAG {
            self.view.update(response, cx.now);
        } else {
            self.is_waiting = false;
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
        self.is_waiting.then(|| "a write is in flight".to_owned())
    }

    fn completed(&self) -> u64 {
        self.written
    }
}
