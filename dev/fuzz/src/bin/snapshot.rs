//! The entry point of `cargo fuzz run snapshot`.
#![no_main]

milena_fuzz::entry_point!(SNAPSHOT);
