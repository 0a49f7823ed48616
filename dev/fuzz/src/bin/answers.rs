//! The entry point of `cargo fuzz run answers`.
#![no_main]

milena_fuzz::entry_point!(ANSWERS);
