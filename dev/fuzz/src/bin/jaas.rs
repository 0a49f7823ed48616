//! The entry point of `cargo fuzz run jaas`.
#![no_main]

milena_fuzz::entry_point!(JAAS);
