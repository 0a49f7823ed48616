//! Counts what the copies of one origin would do that the operator may not expect, and words the warnings.

use std::collections::BTreeSet;

use milena_client::consumer::ConsumerRecord;
use milena_client::dead_letter;
use milena_client::producer::Record;

use super::flags::Command;
use super::target::Target;
use super::{dead_letters, excerpt};

const NAMED_KEYS_MAX: usize = 20;

#[derive(Default)]
pub struct Effects {
    copies: u64,
    split_keys: u64,
    expired: u64,
    skipped_deletions: u64,
    undeleted_keys: BTreeSet<String>,
    has_further_keys: bool,
    can_send_tombstones: bool,
}

impl Effects {
    pub fn add_copy(&mut self, target: &Target, copy: &Record) {
        self.copies += 1;
        self.split_keys += u64::from(target.splits_key(copy));
        if let (Ok(rules), Some(timestamp)) = (&target.rules, copy.timestamp) {
            self.expired += u64::from(timestamp < rules.retained_since);
        }
    }

    pub fn add_without_value(&mut self, record: &ConsumerRecord) {
        let Some(key) = &record.key else {
            return;
        };
        self.skipped_deletions += 1;
        self.can_send_tombstones |= dead_letter::may_be_from_connect(record);
        self.undeleted_keys.insert(format!("'{}'", excerpt(key)));
        if self.undeleted_keys.len() > NAMED_KEYS_MAX {
            self.undeleted_keys.pop_last();
            self.has_further_keys = true;
        }
    }

    /// One line for each warning.
    pub fn describe(&self, command: &Command, target: &Target) -> String {
        let warnings = [
            self.deletions_warning(target),
            self.partitions_warning(target),
            self.timestamps_warning(command, target),
        ];
        warnings
            .into_iter()
            .flatten()
            .map(|text| format!("Warning: {text}\n"))
            .collect()
    }

    fn deletions_warning(&self, target: &Target) -> Option<String> {
        let is_not_compacted = target.rules.as_ref().is_ok_and(|rules| !rules.is_compacted);
        if self.skipped_deletions == 0 || is_not_compacted && !self.can_send_tombstones {
            return None;
        }
        let letters = dead_letters(self.skipped_deletions);
        let keys = Vec::from_iter(self.undeleted_keys.iter().cloned()).join(", ");
        let further = if self.has_further_keys {
            " and others"
        } else {
            ""
        };
        let mut text = format!(
            "skipping {letters} without a value skips the deletion of these keys: {keys}{further}."
        );
        if self.can_send_tombstones {
            text += " --send-tombstones sends those of Kafka Connect.";
        }
        Some(text)
    }

    fn partitions_warning(&self, target: &Target) -> Option<String> {
        (self.split_keys > 0).then(|| {
            format!(
                "for {}, Java's producer now writes the key to another partition of {} than the original's. If partitions \
                 were added, use --partition-by-key. Do not if the producers hash differently, as librdkafka does.",
                dead_letters(self.split_keys),
                target.topic
            )
        })
    }

    fn timestamps_warning(&self, command: &Command, target: &Target) -> Option<String> {
        let topic = &target.topic;
        let replaces_timestamps = target
            .rules
            .as_ref()
            .is_ok_and(|rules| rules.replaces_timestamps);
        let moved = "the copies get the current time as their timestamp, so they count in the present time window";
        if self.copies == 0 {
            None
        } else if replaces_timestamps {
            Some(format!(
                "{moved}. {topic} has LogAppendTime, so --keep-timestamps has no effect."
            ))
        } else if !command.keeps_timestamps {
            Some(format!("{moved}. To avoid that, add --keep-timestamps."))
        } else {
            let letters = dead_letters(self.expired);
            (self.expired > 0).then(|| {
                format!("for {letters}, the timestamp is beyond retention.ms of {topic}, so the copy can be deleted at once.")
            })
        }
    }
}
