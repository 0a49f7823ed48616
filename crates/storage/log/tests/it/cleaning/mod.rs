//! Compaction: each rule by itself, and then random operations beside a simple model, with crashes.

mod crashes;
mod epochs;
mod model;
mod power;
mod purges;
mod rules;
mod snapshots;
mod swaps;
mod txn_indexes;
mod workload;

use milena_base::Offset;
use milena_log::{CleanError, CleanStats, CleanStep, CleanerOptions, Cleanup, Log, LogOptions};

use crate::harness::at;

pub fn compacted() -> LogOptions {
    LogOptions {
        segment_bytes: 2_000,
        index_interval_bytes: 256,
        retention_ms: None,
        cleanup: Cleanup {
            delete: false,
            compact: true,
        },
        min_cleanable_dirty_ratio: 0.0,
        delete_retention_ms: 1_000,
        ..LogOptions::default()
    }
}

pub fn cleaner() -> CleanerOptions {
    CleanerOptions {
        dedupe_buffer_bytes: 1 << 16,
        dedupe_buffer_load_factor: 0.9,
        io_buffer_bytes: 700,
        secret: [3; 16],
    }
}

/// Commits everything and cleans the log completely. Returns the end of the clean part, and the numbers of the
/// cleaning.
pub fn clean(
    log: &mut Log,
    cleaned_to: Option<Offset>,
    now: i64,
    options: &CleanerOptions,
) -> Result<(Offset, CleanStats), CleanError> {
    clean_holding(log, cleaned_to, now, options, Offset::MAX)
}

/// Like [`clean`], but keeps the tombstones and markers from `held_from` on.
pub fn clean_holding(
    log: &mut Log,
    cleaned_to: Option<Offset>,
    now: i64,
    options: &CleanerOptions,
    held_from: Offset,
) -> Result<(Offset, CleanStats), CleanError> {
    let now = at(now);
    let high_watermark = log.log_end();
    log.on_high_watermark(high_watermark);
    log.flush(now.mono).map_err(CleanError::Fault)?;
    let cleanable = log
        .cleanable(cleaned_to, high_watermark, now.wall)
        .map_err(CleanError::Fault)?;
    let mut cleaning = log.begin_cleaning(&cleanable, high_watermark, now.wall, options)?;
    cleaning.hold_tombstones_from(held_from);
    for _ in 0..100_000 {
        match cleaning.step()? {
            CleanStep::Worked { .. } => {}
            CleanStep::Ready => {
                let replaced = log.replace_segments(&mut cleaning, now);
                if !replaced.map_err(CleanError::Fault)? {
                    cleaning.abandon().map_err(CleanError::Fault)?;
                    return Err(CleanError::LogChanged);
                }
            }
            CleanStep::Done { cleaned_to } => return Ok((cleaned_to, cleaning.stats())),
        }
    }
    panic!("a cleaning ends");
}
