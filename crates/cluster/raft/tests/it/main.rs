mod beside_kafka;
mod chaos;
mod memory_log;
mod snapshots;
mod superseded;
mod transcripts;
mod words;
mod world;
