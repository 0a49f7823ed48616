//! What the preview tells about the dead letters that would be sent: their ages and their errors.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt::Write as _;

use milena_client::consumer::ConsumerRecord;
use milena_client::{dead_letter, now_millis};

use super::excerpt;

const ERRORS_MAX: usize = 200;
const SHOWN_MAX: usize = 3;

#[derive(Default)]
pub struct Summary {
    /// The oldest and the newest.
    timestamps: Option<(i64, i64)>,
    /// The count and an example, by the exception's class. Messages often differ for each record.
    errors: BTreeMap<String, (u64, String)>,
}

impl Summary {
    pub fn add(&mut self, record: &ConsumerRecord) {
        if let timestamp @ 0.. = record.timestamp {
            let (oldest, newest) = self.timestamps.unwrap_or((timestamp, timestamp));
            self.timestamps = Some((oldest.min(timestamp), newest.max(timestamp)));
        }
        self.add_error(record);
    }

    fn add_error(&mut self, record: &ConsumerRecord) {
        let class = dead_letter::error_class(record);
        let message = dead_letter::error_message(record);
        let Some(name) = class.or(message).map(excerpt) else {
            return;
        };
        if let Some((count, _)) = self.errors.get_mut(&name) {
            *count += 1;
        } else if self.errors.len() < ERRORS_MAX {
            let example = class
                .and(message)
                .map(|text| format!(", for example: {}", excerpt(text)));
            self.errors.insert(name, (1, example.unwrap_or_default()));
        }
    }

    /// Indented lines.
    pub fn describe(&self) -> String {
        let mut text = String::new();
        if let Some((oldest, newest)) = self.timestamps {
            let _ = writeln!(text, "  Age: {} to {}", age(newest), age(oldest));
        }

        let mut errors = Vec::from_iter(&self.errors);
        errors.sort_by_key(|(_, (count, _))| Reverse(*count));
        for (name, (count, example)) in errors.into_iter().take(SHOWN_MAX) {
            let _ = writeln!(text, "  Error of {count}: {name}{example}");
        }
        text
    }
}

fn age(timestamp: i64) -> String {
    // A producer's clock can be ahead.
    match now_millis().saturating_sub(timestamp).max(0) / 1000 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} min", seconds / 60),
        seconds @ 7200..172_800 => format!("{} h", seconds / 3600),
        seconds => format!("{} days", seconds / 86_400),
    }
}
