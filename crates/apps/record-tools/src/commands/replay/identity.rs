//! Whether two dead letters have the same original.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use milena_client::consumer::ConsumerRecord;
use milena_client::dead_letter;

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
