//! The entry point of `cargo fuzz run segment`.
#![no_main]

milena_fuzz::entry_point!(SEGMENT);
