//! Determines whether the transaction of a record was aborted. A search reads uncommitted records, so that an open
//! transaction hides nothing, but only a read-committed fetch lists the aborted transactions.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use milena_client::Client;
use milena_client::consumer::ConsumerRecord;
use milena_records::BatchHeader;

use crate::peek;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionOutcome {
    Committed,
    Aborted,
    /// This transaction or an earlier one is open.
    Undecided,
    /// The leader did not respond.
    Unknown,
}

impl TransactionOutcome {
    pub fn name(self) -> &'static str {
        match self {
            TransactionOutcome::Committed => "committed",
            TransactionOutcome::Aborted => "aborted",
            TransactionOutcome::Undecided => "undecided",
            TransactionOutcome::Unknown => "unknown",
        }
    }
}

pub struct TransactionLookup {
    client: Client,
    /// The offsets and the outcome of the last batch that was looked up in each partition.
    last_batches: BTreeMap<i32, (RangeInclusive<i64>, TransactionOutcome)>,
}

impl TransactionLookup {
    /// The client must already know the topic's leaders.
    pub fn new(client: Client) -> TransactionLookup {
        TransactionLookup {
            client,
            last_batches: BTreeMap::new(),
        }
    }

    /// `None` if the record is not part of a transaction.
    pub async fn outcome(&mut self, record: &ConsumerRecord) -> Option<TransactionOutcome> {
        let producer = record.transactional_producer?;
        let last = self.last_batches.get(&record.partition);
        if let Some((_, outcome)) = last.filter(|(offsets, _)| offsets.contains(&record.offset)) {
            return Some(*outcome);
        }
        let outcome = self.look_up(record, producer).await;
        if outcome.is_none() {
            // The leader may have changed during a live view. If this fails too, the next record tries again.
            let topics = std::slice::from_ref(&record.topic);
            let _ = self.client.metadata_once(Some(topics), false).await;
        }
        Some(outcome.unwrap_or(TransactionOutcome::Unknown))
    }

    async fn look_up(
        &mut self,
        record: &ConsumerRecord,
        producer: i64,
    ) -> Option<TransactionOutcome> {
        let partition = (record.topic.clone(), record.partition);
        let starts = BTreeMap::from([(partition.clone(), record.offset)]);
        let data = peek::fetch(&mut self.client, &starts, true)
            .await
            .remove(&partition);
        let data = data.filter(|data| data.error_code == 0)?;
        if record.offset >= data.last_stable_offset {
            return Some(TransactionOutcome::Undecided);
        }
        let header = BatchHeader::parse(&peek::batches(&data))?;
        // The list has only transactions that end at or after the fetched offset.
        let mut aborted = data.aborted_transactions.iter().flatten();
        let is_aborted =
            aborted.any(|it| it.producer_id == producer && it.first_offset <= record.offset);
        let outcome = if is_aborted {
            TransactionOutcome::Aborted
        } else {
            TransactionOutcome::Committed
        };
        let offsets = header.base_offset().0..=header.last_offset().0;
        self.last_batches
            .insert(record.partition, (offsets, outcome));
        Some(outcome)
    }
}
