//! A producer whose records show which history wrote them. Every key is unique, so compaction removes nothing.

use std::cell::Cell;
use std::rc::Rc;

use milena_base::Timestamp;
use milena_broker::peers::RawResponse;
use milena_records::{BatchBuilder, Compression, NewRecord};

use super::producer::{PRODUCE_VERSION, request};
use super::{Actor, Cx, METADATA_TAG, View};
use crate::node::WALL_AT_ZERO;
use crate::partition_checks::{Check, PartitionChecks};
use crate::plan::{MILLI, Time};

pub const COMPACTED_TOPIC: &str = "table";
pub const ORDINARY_TOPIC: &str = "orders";
pub const TIERED_TOPIC: &str = "events";
const PAUSE: Time = 300 * MILLI;
/// Nothing is written while this is the number of the history.
pub const IDLE: u64 = 0;

/// Writes values with the number of the history in their upper half. It never retries.
pub struct HistoryWriter {
    brokers: Vec<usize>,
    history: Rc<Cell<u64>>,
    view: View,
    written: u64,
    wake: Time,
}

impl HistoryWriter {
    pub fn new(brokers: Vec<usize>, history: Rc<Cell<u64>>) -> HistoryWriter {
        HistoryWriter {
            brokers,
            history,
            view: View::default(),
            written: 0,
            wake: 0,
        }
    }
}

impl Actor for HistoryWriter {
    fn tick(&mut self, cx: &mut Cx<'_>) -> Check {
        if cx.now < self.wake {
            return Ok(());
        }
        self.wake = cx.now + PAUSE;
        if self.history.get() == IDLE {
            return Ok(());
        }
        self.view.refresh(&self.brokers, cx);
        let topics = [COMPACTED_TOPIC, ORDINARY_TOPIC, TIERED_TOPIC].map(str::to_owned);
        for (_, id) in self.view.partitions_of(&topics) {
            self.written += 1;
            let value = (self.history.get() << 32 | self.written).to_be_bytes();
            let mut builder = BatchBuilder::new(Compression::None);
            let appended = builder.append(NewRecord {
                timestamp: Timestamp(WALL_AT_ZERO + (cx.now / MILLI) as i64),
                key: Some(&value),
                value: Some(&value),
                headers: &[],
            });
            appended.expect("the record is small");
            let produce = request(id, builder.build().to_bytes());
            cx.send(
                self.view.leaders[&id].0,
                produce,
                PRODUCE_VERSION,
                self.written,
            );
        }
        Ok(())
    }

    fn on_response(&mut self, tag: u64, response: Option<RawResponse>, cx: &mut Cx<'_>) -> Check {
        if tag == METADATA_TAG {
            self.view.update(response, cx.now);
        }
        Ok(())
    }

    fn wakes_at(&self) -> Time {
        self.wake
    }

    fn unfinished(&self, _: &PartitionChecks) -> Option<String> {
        None
    }

    fn completed(&self) -> u64 {
        self.written
    }
}
