//! The entry point of `cargo fuzz run login`.
#![no_main]

milena_fuzz::entry_point!(LOGIN);
