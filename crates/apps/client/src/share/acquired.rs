//! Acquired records that are still in their batches. They are read in parts, because a small response can be huge after
//! decompression.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;

use milena_base::{BrokerId, TopicIdPartition};
use milena_protocol::share_fetch_response::AcquiredRecords;

use super::acks::Acks;
use super::{Acknowledge, Delivery};
use crate::Error;
use crate::consumer::{ConsumerRecord, Fetched, PART_BYTES};

#[derive(Default)]
pub(super) struct Acquired(VecDeque<PendingFetch>);

/// The rest of one partition in a ShareFetch response.
struct PendingFetch {
    node: BrokerId,
    part: TopicIdPartition,
    fetched: Fetched,
    /// The acquired offsets in ascending order, with their delivery counts.
    ranges: VecDeque<(RangeInclusive<i64>, i16)>,
    /// The first record after a gap, if it was read already.
    next: Option<ConsumerRecord>,
}

impl Acquired {
    pub fn push(
        &mut self,
        node: BrokerId,
        part: TopicIdPartition,
        fetched: Fetched,
        ranges: &[AcquiredRecords],
    ) {
        let range = |it: &AcquiredRecords| (it.first_offset..=it.last_offset, it.delivery_count);
        let mut ranges: Vec<_> = ranges.iter().map(range).collect();
        ranges.sort_by_key(|(offsets, _)| *offsets.start());
        self.0.push_back(PendingFetch {
            node,
            part,
            fetched,
            ranges: ranges.into(),
            next: None,
        });
    }

    /// Drops the records of a session that has ended.
    pub fn discard_node(&mut self, node: BrokerId) {
        self.0.retain(|pending| pending.node != node);
    }

    /// Adds records of about [`PART_BYTES`] to `ready`, and acknowledges the gaps between them. After an error, the
    /// rest of that partition is dropped.
    pub fn read_part(
        &mut self,
        ready: &mut VecDeque<Delivery>,
        acks: &mut BTreeMap<BrokerId, Acks>,
    ) -> Result<(), Error> {
        let mut bytes = 0;
        while bytes < PART_BYTES
            && let Some(pending) = self.0.front_mut()
        {
            match pending.next_delivery(acks) {
                Ok(Some(delivery)) => {
                    bytes += delivery.record.memory_bytes();
                    ready.push_back(delivery);
                }
                end_or_error => {
                    self.0.pop_front();
                    end_or_error?;
                }
            }
        }
        Ok(())
    }
}

impl PendingFetch {
    fn next_delivery(
        &mut self,
        acks: &mut BTreeMap<BrokerId, Acks>,
    ) -> Result<Option<Delivery>, Error> {
        let node = self.node;
        let part = self.part;
        while let Some((offsets, delivery_count)) = self.ranges.front_mut() {
            let delivery_count = Some(*delivery_count);
            let Some(offset) = offsets.next() else {
                self.ranges.pop_front();
                continue;
            };
            if let Some(mut record) = self.record_at(offset)? {
                record.delivery_count = delivery_count;
                return Ok(Some(Delivery { record, node, part }));
            }
            // The offset is a transaction marker or was removed by compaction.
            acks.entry(node)
                .or_default()
                .add(part, offset, Acknowledge::Gap);
        }
        Ok(None)
    }

    fn record_at(&mut self, offset: i64) -> Result<Option<ConsumerRecord>, Error> {
        if self.next.as_ref().is_none_or(|next| next.offset < offset) {
            self.fetched.next_offset = self.fetched.next_offset.max(offset);
            self.next = self.fetched.next_record()?;
        }
        Ok(self.next.take_if(|next| next.offset == offset))
    }
}

#[cfg(test)]
mod tests {
    use milena_base::{Offset, Uuid};
    use milena_records::{BatchBuilder, Compression, NewRecord};

    use super::*;

    const PART: TopicIdPartition = TopicIdPartition {
        topic_id: Uuid::ZERO,
        partition: 0,
    };

    /// `batches` has the base offset and the number of records of each batch.
    fn acquired(
        batches: &[(i64, usize)],
        value_bytes: usize,
        ranges: &[(i64, i64, i16)],
    ) -> Acquired {
        let value = vec![0; value_bytes];
        let mut bytes = Vec::new();
        for (base, count) in batches {
            let mut builder = BatchBuilder::new(Compression::Zstd).base_offset(Offset(*base));
            for _ in 0..*count {
                let record = NewRecord {
                    value: Some(&value),
                    ..NewRecord::default()
                };
                builder.append(record).unwrap();
            }
            bytes.extend(builder.build().to_bytes());
        }
        let range = |&(first_offset, last_offset, delivery_count)| AcquiredRecords {
            first_offset,
            last_offset,
            delivery_count,
        };
        let fetched = Fetched::new(("t".into(), 0), bytes.into(), 0, None, true);
        let mut acquired = Acquired::default();
        let ranges = Vec::from_iter(ranges.iter().map(range));
        acquired.push(BrokerId(1), PART, fetched, &ranges);
        acquired
    }

    /// The offsets and delivery counts of the next part.
    fn read(acquired: &mut Acquired, acks: &mut BTreeMap<BrokerId, Acks>) -> Vec<(i64, i16)> {
        let mut ready = VecDeque::new();
        acquired.read_part(&mut ready, acks).unwrap();
        let records = ready.into_iter().map(|delivery| delivery.record);
        records
            .map(|it| (it.offset, it.delivery_count.unwrap()))
            .collect()
    }

    #[test]
    fn only_acquired_records_are_delivered_and_gaps_are_acknowledged() {
        let ranges = [(7, 7, 3), (1, 3, 1), (5, 5, 2), (10, 13, 1)];
        let mut acquired = acquired(&[(0, 3), (6, 3), (11, 2)], 1, &ranges);
        let mut acks = BTreeMap::new();
        let expected = [(1, 1), (2, 1), (7, 3), (11, 1), (12, 1)];
        assert_eq!(read(&mut acquired, &mut acks), expected);
        let gaps = [3, 5, 10, 13].map(|offset| (offset, Acknowledge::Gap));
        assert_eq!(acks[&BrokerId(1)].0[&PART], BTreeMap::from(gaps));
    }

    #[test]
    fn a_large_compressed_batch_is_delivered_in_parts_until_its_session_ends() {
        let mut acquired = acquired(&[(0, 5)], PART_BYTES / 2, &[(0, 4, 1)]);
        let mut acks = BTreeMap::new();
        assert_eq!(read(&mut acquired, &mut acks), [(0, 1), (1, 1)]);
        acquired.discard_node(BrokerId(2));
        assert_eq!(read(&mut acquired, &mut acks), [(2, 1), (3, 1)]);
        acquired.discard_node(BrokerId(1));
        assert_eq!(read(&mut acquired, &mut acks), []);
        assert!(acks.is_empty());
    }
}
