//! The entry point of `cargo fuzz run batch`.
#![no_main]

milena_fuzz::entry_point!(BATCH);
