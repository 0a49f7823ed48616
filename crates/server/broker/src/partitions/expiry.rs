//! The part that the log lines of local and remote retention share.

use milena_base::{Timestamp, UtcTime};

/// Explains why records that have just arrived can already be expired.
pub(crate) fn describe_newest(timestamp: Timestamp) -> String {
    /// The years 2001 to 2286.
    const PLAUSIBLE_SECONDS: std::ops::Range<i64> = 1_000_000_000..10_000_000_000;
    let time = UtcTime::from_timestamp(timestamp);
    let hint = if PLAUSIBLE_SECONDS.contains(&timestamp.0) {
        "; the producer seems to send seconds instead of milliseconds"
    } else {
        ""
    };
    format!(
        ", and their newest timestamp is {} ({} {} UTC){hint}",
        timestamp.0,
        time.date(),
        time.clock()
    )
}
