//! Flushes, retention, checkpoints, compaction, and moves between log directories.

pub(crate) mod cleaner;
pub(crate) mod housekeeping;
pub(crate) mod moves;
mod retention;
