//! Counts the records that a producing tool could not write, so that each reason is printed only once.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use milena_cli::output::{self, Stop};

/// Further reasons are printed each time, so that memory stays bounded.
const REASONS_MAX: usize = 100;

#[derive(Default)]
pub struct FailedRecords {
    total: u64,
    /// The first message of each reason and its number of records, by the message without digits. Messages with the same
    /// cause differ in sizes, counts and partitions.
    reasons: BTreeMap<String, (String, u64)>,
}

impl FailedRecords {
    /// Counts one record. Returns true if the reason is new and the caller should print it.
    pub fn add(&mut self, reason: &str) -> bool {
        self.total += 1;
        let key = reason.replace(|c: char| c.is_ascii_digit(), "");
        if let Some((_, count)) = self.reasons.get_mut(&key) {
            *count += 1;
            return false;
        }
        if self.reasons.len() < REASONS_MAX {
            self.reasons.insert(key, (reason.to_owned(), 1));
        }
        true
    }

    /// Fails with the total if any record was not written. If there were several reasons, it has a count for each.
    pub fn result(&self) -> Result<(), Stop> {
        if self.total == 0 {
            return Ok(());
        }
        let mut text = String::new();
        if self.reasons.len() > 1 {
            for (reason, count) in self.reasons.values() {
                let _ = writeln!(text, "{count} failed with {reason}");
            }
        }
        Err(Stop::Message(
            text + &output::lost_records_message(self.total),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reasons_that_differ_only_in_numbers_are_counted_together() {
        let mut failed = FailedRecords::default();
        assert!(failed.result().is_ok());
        let is_new = ["9 bytes", "1000 bytes", "denied"].map(|reason| failed.add(reason));
        assert_eq!(is_new, [true, false, true]);
        let Err(Stop::Message(text)) = failed.result() else {
            panic!("three records failed");
        };
        let expected = "2 failed with 9 bytes\n1 failed with denied\n3 records were not written";
        assert_eq!(text, expected);
    }
}
