//! Finds the record that a group reads next. Transaction markers and aborted records occupy offsets, so it is not always
//! at the committed offset, and there may be none although the log ends later.

use std::collections::BTreeMap;

use milena_protocol::TopicPartition;
use milena_protocol::fetch_response::PartitionData;

use crate::consumer::Fetched;
use crate::{Client, peek};

/// The most positions that one call searches, and the bytes after which it ends.
pub const SEARCHES_MAX: usize = 2000;
const BYTES_MAX: usize = 16 << 20;

/// A partition and a committed offset.
pub type Position = (TopicPartition, i64);
/// `None` means that there is no record up to the end. A position that could not be read is absent.
pub type NextRecords = BTreeMap<Position, Option<NextRecord>>;
type Offsets = BTreeMap<TopicPartition, i64>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NextRecord {
    pub offset: i64,
    pub timestamp: i64,
    /// False if an open transaction hides the record from `read_committed` consumers.
    pub is_stable: bool,
}

/// The search for the record after one position.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Search {
    offset: i64,
    /// False once it has reached an open transaction, which a read-committed fetch does not pass.
    is_read_committed: bool,
}

/// Adds its results to `found`, so they remain if the caller times out. It needs READ on the topics. The client must
/// know the leaders, and `ends` must have every partition.
pub async fn find(
    client: &mut Client,
    positions: Vec<Position>,
    starts: &Offsets,
    ends: &Offsets,
    found: &mut NextRecords,
) {
    let start = |(partition, committed): Position| {
        let search = Search {
            offset: committed.max(starts.get(&partition).copied().unwrap_or(0)),
            is_read_committed: true,
        };
        ((partition, committed), search)
    };
    let mut searches = BTreeMap::from_iter(positions.into_iter().take(SEARCHES_MAX).map(start));
    let mut bytes = 0;
    let mut has_progressed = true;
    while bytes < BYTES_MAX && std::mem::take(&mut has_progressed) {
        for is_read_committed in [true, false] {
            // A request names a partition only once.
            let matching = searches
                .iter()
                .filter(|(_, search)| search.is_read_committed == is_read_committed);
            let round: Offsets = matching.map(|(position, _)| position.clone()).collect();
            let offset = |(partition, committed): (&TopicPartition, &i64)| {
                (
                    partition.clone(),
                    searches[&(partition.clone(), *committed)].offset,
                )
            };
            let offsets = round.iter().map(offset).collect();
            let mut fetched = peek::fetch(client, &offsets, is_read_committed).await;

            for position in round {
                let data = fetched.remove(&position.0).filter(|it| it.error_code == 0);
                let (Some(mut search), Some(data)) = (searches.remove(&position), data) else {
                    has_progressed = true;
                    continue;
                };
                bytes += peek::batches(&data).len();
                let before = search;
                let next = search.scan(&position.0, &data, ends[&position.0]);
                has_progressed |= next.is_some() || before != search;
                match next {
                    Some(next) => drop(found.insert(position, next)),
                    None => drop(searches.insert(position, search)),
                }
            }
        }
    }
}

impl Search {
    /// Returns the result once there is one: the next record, or `None` if the search has reached `end`.
    fn scan(
        &mut self,
        partition: &TopicPartition,
        data: &PartitionData,
        end: i64,
    ) -> Option<Option<NextRecord>> {
        let batches = peek::batches(data);
        let aborted = data.aborted_transactions.as_deref();
        let mut fetched = Fetched::new(partition.clone(), batches, self.offset, aborted, false);
        fetched.record_bytes_max = 0; // the contents are not needed
        if let Some(record) = fetched.next_record().ok()? {
            return Some((record.offset < end).then_some(NextRecord {
                offset: record.offset,
                timestamp: record.timestamp,
                is_stable: self.is_read_committed,
            }));
        }
        self.offset = fetched.next_offset;
        self.is_read_committed &= self.offset < data.last_stable_offset;
        (self.offset >= end).then_some(None)
    }
}
