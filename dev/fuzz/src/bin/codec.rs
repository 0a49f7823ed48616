//! The entry point of `cargo fuzz run codec`.
#![no_main]

milena_fuzz::entry_point!(CODEC);
