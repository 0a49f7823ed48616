//! A consumer that repeatedly scans a compacted topic, and checks that each scan finds the last value of every key.

use std::collections::BTreeMap;

use bytes::Bytes;
use milena_base::{ErrorCode, TopicIdPartition};
use milena_broker::peers::RawResponse;
use milena_protocol::{FetchRequest, Records};
use milena_records::{Limits, batches};

use super::reader::{FETCH_VERSION, Reader};
use super::{Actor, Cx, METADATA_TAG, RETRY_BACKOFF, View};
use crate::partition_checks::{Check, PartitionChecks, violation};
use crate::plan::{SECOND, Time};
use crate::table::{LastRecord, Table};

/// The pause between scans.
const PAUSE: Time = 2 * SECOND;

/// One scan.
struct Scan {
    /// The end offset when the scan started.
    end: i64,
    /// The last record of each key.
    found: BTreeMap<Bytes, i64>,
}

/// A consumer that reads a compacted topic again and again.
pub struct Scanner {
    brokers: Vec<usize>,
    topic: [String; 1],
    view: View,
    /// Its only position is the progress of the scan.
    reader: Reader,
    scan: Option<Scan>,
    in_flight: Option<u64>,
    next_tag: u64,
    next_at: Time,
    wake: Time,
    /// The end offset of the last complete scan.
    read_to: i64,
    scans: u64,
}

impl Scanner {
    /// The topic has one partition.
    pub fn new(brokers: Vec<usize>, topic: String) -> Scanner {
        Scanner {
            brokers,
            topic: [topic],
            view: View::default(),
            reader: Reader::default(),
            scan: None,
            in_flight: None,
            next_tag: 0,
            next_at: 0,
            wake: 0,
            read_to: 0,
            scans: 0,
        }
    }

    fn fetch(&mut self, cx: &mut Cx<'_>) {
        if self.in_flight.is_some() || cx.now < self.next_at {
            return;
        }
        let mut known = self.view.partitions_of(&self.topic).into_iter();
        let Some((_, id)) = known.find(|(_, id)| !cx.partition_checks.is_deleted(id.topic_id))
        else {
            return;
        };
        if !self.reader.positions.contains_key(&id) {
            // The topic is new or was recreated.
            self.reader.positions.clear();
            (self.scan, self.read_to) = (None, 0);
        }
        if self.scan.is_none() {
            let Some(table) = table(id, cx.partition_checks) else {
                return;
            };
            self.scan = Some(Scan {
                end: table.end,
                found: BTreeMap::new(),
            });
            self.reader.positions.insert(id, 0);
        }
        let (leader, epoch) = self.view.leaders[&id];
        self.in_flight = Some(self.next_tag);
        let request = self.reader.request(&[(id, epoch)]);
        cx.send(leader, request, FETCH_VERSION, self.next_tag);
        self.next_tag += 1;
    }

    /// Handles a fetch response. Returns false if the leader must be looked up again.
    fn on_fetch_response(&mut self, response: Option<RawResponse>) -> bool {
        let decoded = response.and_then(|response| response.decode::<FetchRequest>().ok());
        let topic = decoded.and_then(|decoded| decoded.responses.into_iter().next());
        let Some(topic) = topic else {
            return false;
        };
        let (topic_id, mut data) = (topic.topic_id, topic.partitions.into_iter());
        let Some(data) = data
            .next()
            .filter(|data| data.error_code == ErrorCode::None.code())
        else {
            return false;
        };
        // The leader cannot read this offset, so the response is empty for another reason than compaction.
        if data.preferred_read_replica >= 0 {
            return false;
        }
        let id = TopicIdPartition::new(topic_id, data.partition_index);
        let (Some(scan), Some(Records::Bytes(bytes))) = (&mut self.scan, data.records) else {
            return true;
        };
        if bytes.is_empty() && data.high_watermark >= scan.end {
            // The remaining records up to there were compacted away.
            self.reader.positions.insert(id, scan.end);
        }
        for batch in batches(bytes) {
            let batch = batch.ok().filter(|batch| batch.check_crc().is_ok());
            let Some(batch) = batch else {
                return false;
            };
            for record in batch.records(Limits::default()).flatten() {
                if let Some(key) = record.key.filter(|_| !batch.header().is_control()) {
                    scan.found.insert(key, record.offset.0);
                }
            }
            let next = batch.header().last_offset().0 + 1;
            self.reader.positions.insert(id, next);
        }
        true
    }

    /// [5], from a consumer's view: it has read the last record of every key that was not rewritten later.
    fn finish(&mut self, cx: &Cx<'_>) -> Check {
        let Some((id, position)) = self.reader.positions.first_key_value() else {
            return Ok(());
        };
        let Some(scan) = self.scan.take_if(|scan| *position >= scan.end) else {
            return Ok(());
        };
        self.read_to = scan.end;
        self.next_at = cx.now + PAUSE;
        self.scans += 1;
        let last = table(*id, cx.partition_checks)
            .map(Table::last)
            .unwrap_or_default();
        let lost = |(key, last): &(&Bytes, LastRecord)| {
            let found = scan.found.get(*key).copied();
            !last.is_tombstone && last.offset < *position && found != Some(last.offset)
        };
        match last.into_iter().find(lost) {
            None => Ok(()),
            Some((key, last)) => violation(
                "last-values-are-read",
                format!("{last:?} of {key:?} was not: {:?}", scan.found),
            ),
        }
    }
}

fn table(id: TopicIdPartition, partition_checks: &PartitionChecks) -> Option<&Table> {
    partition_checks.partitions.get(&id)?.table.as_ref()
}

impl Actor for Scanner {
    fn tick(&mut self, cx: &mut Cx<'_>) -> Check {
        self.view.refresh(&self.brokers, cx);
        self.fetch(cx);
        self.wake = cx.now + RETRY_BACKOFF;
        Ok(())
    }

    fn on_response(&mut self, tag: u64, response: Option<RawResponse>, cx: &mut Cx<'_>) -> Check {
        if tag == METADATA_TAG {
            self.view.update(response, cx.now);
        } else if self
            .in_flight
            .take_if(|sent_tag| *sent_tag == tag)
            .is_some()
        {
            if self.on_fetch_response(response) {
                self.finish(cx)?
            } else {
                self.view.invalidate()
            }
        }
        Ok(())
    }

    fn wakes_at(&self) -> Time {
        self.wake
    }

    fn unfinished(&self, partition_checks: &PartitionChecks) -> Option<String> {
        let known = partition_checks.live_partitions().map(|(_, known)| known);
        let mut known = known.filter(|known| known.belongs_to(&self.topic));
        let end = known
            .find_map(|known| known.table.as_ref())
            .map(|table| table.end);
        let is_unfinished = end.is_none_or(|end| end > self.read_to);
        is_unfinished.then(|| format!("it has read up to {} of {end:?}", self.read_to))
    }

    fn completed(&self) -> u64 {
        self.scans
    }
}
