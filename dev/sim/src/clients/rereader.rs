//! A consumer that keeps returning to earlier offsets of the tiered partitions, so that it reads from the bucket. After
//! the faults have healed, it reads each partition once from its start to its end.

use std::collections::BTreeMap;

use milena_base::{Epoch, ErrorCode, Offset, TopicIdPartition};
use milena_broker::peers::RawResponse;
use milena_protocol::fetch_response::PartitionData;
use milena_protocol::{FetchRequest, Records};
use milena_records::{Batch, BatchHeader, batches};

use super::reader::{Aborted, FETCH_VERSION, Reader};
use super::{Actor, Cx, METADATA_TAG, RETRY_BACKOFF, View};
use crate::partition_checks::{Check, PartitionChecks, violation};
use crate::plan::{MILLI, Time};
use crate::tiered_log::TieredLog;

/// A consumer that has one fetch of one partition in flight.
pub struct Rereader {
    brokers: Vec<usize>,
    view: View,
    reader: Reader,
    /// The partition and the leader epoch of the fetch in flight.
    in_flight: Option<(TopicIdPartition, Epoch)>,
    /// The batches that were read before their marker was committed, and whether the response called them aborted.
    unconfirmed: Vec<(TopicIdPartition, BatchHeader, bool)>,
    is_healed: bool,
    wake: Time,
}

impl Rereader {
    /// If `committed` is set, it reads with read_committed.
    pub fn new(brokers: Vec<usize>, committed: bool) -> Rereader {
        Rereader {
            brokers,
            view: View::default(),
            reader: Reader {
                committed,
                ..Reader::default()
            },
            in_flight: None,
            unconfirmed: Vec::new(),
            is_healed: false,
            wake: 0,
        }
    }

    /// The partitions that it has not read to their end in its last pass.
    fn unread<'a>(&self, checks: &'a PartitionChecks) -> BTreeMap<TopicIdPartition, &'a TieredLog> {
        let logs = checks.tiers.logs.iter().map(|(id, log)| (*id, log));
        let position = |id: &TopicIdPartition| self.reader.positions.get(id).copied().unwrap_or(0);
        logs.filter(|(id, _)| !checks.is_deleted(id.topic_id))
            .filter(|(id, log)| !self.is_healed || position(id).max(log.start.0) < log.end().0)
            .collect()
    }

    fn fetch(&mut self, cx: &mut Cx<'_>) -> Option<()> {
        let unread = self.unread(cx.partition_checks);
        let index = cx.prng.next_u64().checked_rem(unread.len() as u64)?;
        let (id, log) = unread.into_iter().nth(index as usize)?;
        let (leader, epoch) = *self.view.leaders.get(&id)?;
        let position = self.reader.positions.entry(id).or_default();
        if !self.is_healed && (*position >= log.end().0 || cx.prng.chance(1, 4)) {
            *position = cx.prng.below(log.end().0 as u64 + 1) as i64;
        }
        *position = log.start.0.max(*position);
        self.in_flight = Some((id, Epoch(epoch)));
        let request = self.reader.request(&[(id, epoch)]);
        cx.send(leader, request, FETCH_VERSION, 0);
        Some(())
    }

    /// [59]: a fetch returns an error, or the committed batches from its offset on with their aborted transactions.
    fn on_partition_data(
        &mut self,
        id: TopicIdPartition,
        leader: Epoch,
        data: PartitionData,
        cx: &Cx<'_>,
    ) -> Check {
        let log = &cx.partition_checks.tiers.logs[&id];
        let Some(position) = self.reader.positions.get_mut(&id) else {
            return Ok(());
        };
        // Unlike a real consumer, this one seeks to offsets that only a successor of its leader may have.
        let is_in_range = *position >= log.start.0 && !log.is_unclean && !log.is_deposed(leader);
        match ErrorCode::from_code(data.error_code) {
            Some(ErrorCode::None) => {}
            Some(ErrorCode::OffsetOutOfRange) if is_in_range => {
                return violation("reads-go-on", format!("{position} of {}", log.name));
            }
            _ => {
                self.view.invalidate();
                return Ok(());
            }
        }
        let Some(Records::Bytes(bytes)) = data.records else {
            return Ok(());
        };
        let mut aborted = Aborted::new(data.aborted_transactions);
        for batch in batches(bytes).map_while(Result::ok) {
            if cx.has_corruption && batch.check_crc().is_err() {
                break;
            }
            let header = batch.header();
            let mismatch =
                |reason| violation("remote-reads-agree", format!("{}: {reason}", log.name));
            // Reads skip lost records that no other replica has (`docs/operations/damaged-files.md`).
            let skipped = *position..header.base_offset().0;
            let skips_offsets = !skipped.is_empty()
                && !header.is_closing_marker()
                && !cx.partition_checks.mixed.are_damaged(id, skipped);
            if skips_offsets || header.last_offset() < Offset(*position) {
                return mismatch(format!("{} was read at {position}", header.base_offset()));
            }
            if !is_committed(log, &batch, leader) {
                return mismatch(format!("the batch at {position} was not committed"));
            }
            let is_aborted = aborted.is_aborted(&batch);
            if self.reader.committed {
                self.unconfirmed.push((id, *header, is_aborted));
            }
            *position = header.next_offset().0;
            self.reader.read += 1;
        }
        self.check_outcomes(cx.partition_checks)
    }

    /// Compares the reads with the committed markers. A restarted leader may serve a transaction whose marker is not yet
    /// replicated (`docs/internals/guarantees.md`), so such a read is judged later.
    fn check_outcomes(&mut self, checks: &PartitionChecks) -> Check {
        for (id, header, is_aborted) in std::mem::take(&mut self.unconfirmed) {
            let log = &checks.tiers.logs[&id];
            match log.is_aborted(&header) {
                None => self.unconfirmed.push((id, header, is_aborted)),
                Some(outcome) if outcome == is_aborted => {}
                Some(_) => {
                    let (name, offset) = (&log.name, header.base_offset());
                    let details = format!("{name}: the batch at {offset} has aborted={is_aborted}");
                    return violation("remote-reads-agree", details);
                }
            }
        }
        Ok(())
    }
}

/// No checksum covers a batch's leader epoch, so the epoch is taken from the log.
fn is_committed(log: &TieredLog, batch: &Batch, leader: Epoch) -> bool {
    let epoch = log.epoch_at(batch.header().base_offset(), leader);
    // The leader's log may start within the batch.
    let epoch = epoch.or_else(|| log.epoch_at(batch.header().last_offset(), leader));
    batch.check_crc().is_ok() && epoch.is_some_and(|epoch| log.find(batch, epoch).is_some())
}

impl Actor for Rereader {
    fn tick(&mut self, cx: &mut Cx<'_>) -> Check {
        self.view.refresh(&self.brokers, cx);
        if self.in_flight.is_none() {
            self.fetch(cx);
        }
        self.wake = cx.now + RETRY_BACKOFF;
        Ok(())
    }

    fn on_response(&mut self, tag: u64, response: Option<RawResponse>, cx: &mut Cx<'_>) -> Check {
        if tag == METADATA_TAG {
            self.view.update(response, cx.now);
            return Ok(());
        }
        let response = response.and_then(|response| response.decode::<FetchRequest>().ok());
        let data = response.and_then(|mut response| response.responses.pop()?.partitions.pop());
        let Some(((id, leader), data)) = self.in_flight.take().zip(data) else {
            self.view.invalidate();
            return Ok(());
        };
        if self.is_healed && data.error_code == 0 {
            self.wake = cx.now + MILLI;
        }
        self.on_partition_data(id, leader, data, cx)
    }

    fn wakes_at(&self) -> Time {
        self.wake
    }

    fn heal(&mut self) {
        self.is_healed = true;
        self.reader.positions.clear();
    }

    fn unfinished(&self, checks: &PartitionChecks) -> Option<String> {
        let is_open = |(id, header, _): &&(TopicIdPartition, BatchHeader, bool)| {
            !checks.is_deleted(id.topic_id) && checks.tiers.logs[id].is_aborted(header).is_none()
        };
        if let Some(read) = self.unconfirmed.iter().find(is_open) {
            return Some(format!("{read:?} was read, but has no marker"));
        }

        let (id, log) = self.unread(checks).pop_first()?;
        let position = self.reader.positions.get(&id);
        Some(format!("{} is read up to {position:?}", log.name))
    }

    fn completed(&self) -> u64 {
        self.reader.read
    }
}
