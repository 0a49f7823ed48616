//! Fuzz targets for the parsers that Milena implements itself. No input may cause a panic, a hang, or an allocation
//! that is out of proportion.
//!
//! The targets are ordinary functions, so `cargo test` can replay their inputs without further tools. The programs in
//! `src/bin` connect them to libFuzzer, and `cargo xtask fuzz` runs those.
//!
//! Start at [`Target`], and at the table in [`targets`].
#![forbid(unsafe_code)]

mod backups;
mod batches;
mod bucket;
mod certificates;
mod codecs;
mod connection;
mod jaas;
mod key_stores;
mod listener;
mod login;
mod messages;
#[path = "../../../crates/cluster/metadata/tests/it/generator.rs"]
mod metadata_generator;
mod otlp;
mod parts;
mod regexes;
mod remote_segments;
mod responses;
mod schemas;
mod segments;
mod snapshots;
mod target;
pub mod targets;
mod tokens;

pub use target::{MemoryLimit, Target};

/// Defines the functions that libFuzzer calls, for a constant of [`targets`].
#[macro_export]
macro_rules! entry_point {
    ($target:ident) => {
        libfuzzer_sys::fuzz_target!(
            init: $crate::targets::$target.prepare_fuzzing(),
            |input: &[u8]| $crate::targets::$target.run(input)
        );
    };
}
