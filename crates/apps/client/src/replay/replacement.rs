//! Whether the record at a dead letter's offset is its original.
//!
//! The headers name no topic id. If the origin was created again, or has a namesake in another cluster, an offset
//! leads to another record, whose outcome says nothing about the original.

use std::collections::BTreeSet;

use crate::Client;
use crate::consumer::ConsumerRecord;
use crate::dead_letter::{self, Origin};
use crate::originals::{Originals, Outcome};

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
