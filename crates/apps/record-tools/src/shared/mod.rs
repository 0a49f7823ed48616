//! The code that several commands use.

pub(crate) mod consuming;
pub(crate) mod failed_records;
pub(crate) mod formatter;
pub(crate) mod separators;
