//! The entry point of `cargo fuzz run backup`.
#![no_main]

milena_fuzz::entry_point!(BACKUP);
