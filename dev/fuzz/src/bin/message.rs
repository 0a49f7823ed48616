//! The entry point of `cargo fuzz run message`.
#![no_main]

milena_fuzz::entry_point!(MESSAGE);
