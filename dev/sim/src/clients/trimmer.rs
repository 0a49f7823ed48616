//! Sends DeleteRecords for the only partition of a topic, with an offset that the plan chooses.

use std::cell::Cell;
use std::rc::Rc;

use milena_broker::peers::RawResponse;

use super::admin_requests::delete_records;
use super::{Actor, Cx, METADATA_TAG, View};
use crate::partition_checks::{Check, PartitionChecks};
use crate::plan::{MILLI, Time};

const PAUSE: Time = 300 * MILLI;
const VERSION: i16 = 2;

/// Sends each offset once, and never retries.
pub struct Trimmer {
    brokers: Vec<usize>,
    topic: String,
    /// It is 0 while there is nothing to send.
    offset: Rc<Cell<i64>>,
    view: View,
    sent: u64,
    wake: Time,
}

impl Trimmer {
    pub fn new(brokers: Vec<usize>, topic: &str, offset: Rc<Cell<i64>>) -> Trimmer {
        Trimmer {
            brokers,
            topic: topic.to_owned(),
            offset,
            view: View::default(),
            sent: 0,
            wake: 0,
        }
    }
}

impl Actor for Trimmer {
    fn tick(&mut self, cx: &mut Cx<'_>) -> Check {
        self.wake = cx.now + PAUSE;
        self.view.refresh(&self.brokers, cx);
        let target = self
            .view
            .partitions_of(std::slice::from_ref(&self.topic))
            .pop();
        if let Some((_, id)) = target.filter(|_| self.offset.get() > 0) {
            self.sent += 1;
            let request = delete_records(&self.topic, 0, self.offset.take());
            cx.send(self.view.leaders[&id].0, request, VERSION, self.sent);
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
        self.sent
    }
}
