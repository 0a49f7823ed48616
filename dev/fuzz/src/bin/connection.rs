//! The entry point of `cargo fuzz run connection`.
#![no_main]

milena_fuzz::entry_point!(CONNECTION);
