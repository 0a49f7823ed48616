//! The status codes in heartbeat responses.

use milena_protocol::Str;
use milena_protocol::streams_group_heartbeat_response::Status;

/// Kafka's codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StatusCode {
    StaleTopology = 0,
    MissingSourceTopics = 1,
    IncorrectlyPartitionedTopics = 2,
    MissingInternalTopics = 3,
    ShutdownApplication = 4,
    AssignmentDelayed = 5,
    MissingClientTags = 6,
}

impl StatusCode {
    pub(crate) fn with_detail(self, detail: impl Into<String>) -> Status {
        Status {
            status_code: self as i8,
            status_detail: Str::from(detail.into()),
        }
    }
}

/// The first few names, and how many more there are.
pub(crate) fn summarize_topics<'a>(names: impl ExactSizeIterator<Item = &'a Str>) -> String {
    const NAMES_SHOWN_MAX: usize = 3;
    let omitted = names.len().saturating_sub(NAMES_SHOWN_MAX);
    let shown: Vec<&str> = names.take(NAMES_SHOWN_MAX).map(Str::as_str).collect();
    match omitted {
        0 => shown.join(", "),
        omitted => format!("{} and {omitted} additional topics", shown.join(", ")),
    }
}
