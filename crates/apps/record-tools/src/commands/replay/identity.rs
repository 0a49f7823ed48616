//! Whether the record at a dead letter's offset is its original, and whether two dead letters have the same one.
//!
//! The headers name no topic id. If the origin was created again, or has a namesake in another cluster, an offset
//! leads to another record, whose outcome says nothing about the original.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use milena_client::Client;
use milena_client::consumer::ConsumerRecord;
use milena_client::dead_letter::{self, Origin};
use milena_client::originals::{Originals, Outcome};

/// Each comparison costs a round trip. A new topic replaces all partitions, so a few of them are enough.
const COMPARED_PARTITIONS_MAX: usize = 8;

/// Detects a replaced origin by the first dead letter of some partitions, which is the most likely to predate it.
#[derive(Default)]
pub struct Replacement {
    compared_partitions: BTreeSet<i32>,
    is_detected: bool,
}

impl Replacement {
    pub fn is_detected(&self) -> bool {
        self.is_detected
    }

    /// The outcome of a dead letter's original, which is missing if another record is found in its place.
    pub async fn outcome(
        &mut self,
        client: &mut Client,
        originals: &mut Originals,
        letter: &ConsumerRecord,
    ) -> Outcome {
        let Some(Origin {
            partition, offset, ..
        }) = dead_letter::origin(letter)
        else {
            return Outcome::Missing;
        };
        let outcome = originals.outcome(client, partition, offset).await;
        let is_compared = match outcome {
            // The abort of another record must not make this dead letter unusable.
            Outcome::Aborted if self.is_detected => true,
            Outcome::Committed | Outcome::Aborted => {
                self.compared_partitions.len() < COMPARED_PARTITIONS_MAX
                    && self.compared_partitions.insert(partition)
            }
            Outcome::Undecided | Outcome::Unreadable | Outcome::Missing => false,
        };
        if !is_compared {
            return outcome;
        }

        // Either difference alone is legitimate: Spring serializes a value again, and Streams can use event time.
        let found = originals.record(client, partition, offset).await;
        let is_other = found.is_some_and(|found| {
            let is_later =
                dead_letter::original_timestamp(letter).is_some_and(|it| it < found.timestamp.0);
            is_later && found.value != letter.value
        });
        self.is_detected |= is_other;
        if is_other { Outcome::Missing } else { outcome }
    }
}

/// The originals of the dead letters that a run sends, each with a hash of the key and the value.
#[derive(Default)]
pub struct Repetitions {
    seen: BTreeSet<(i32, i64, u64)>,
    /// The dead letters that were not remembered, so that a repetition of them would be sent.
    pub unchecked: u64,
}

impl Repetitions {
    /// Returns whether an earlier dead letter has the same original and contents. Without `has_memory`, this one is not
    /// remembered.
    pub fn is_repeated(&mut self, letter: &ConsumerRecord, has_memory: bool) -> bool {
        let Some(origin) = dead_letter::origin(letter) else {
            return false;
        };
        let mut hasher = DefaultHasher::new();
        (&letter.key, &letter.value).hash(&mut hasher);
        let entry = (origin.partition, origin.offset, hasher.finish());
        if has_memory {
            return !self.seen.insert(entry);
        }
        let is_repeated = self.seen.contains(&entry);
        self.unchecked += u64::from(!is_repeated);
        is_repeated
    }
}
