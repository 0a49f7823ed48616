//! One module for each command, except that `perf` has all performance tests and verifiable clients.

pub mod console_consumer;
pub mod console_producer;
pub mod console_share_consumer;
pub mod dump_log;
pub mod perf;
pub mod records;
pub mod replay;
pub mod replica_verification;
