//! The entry point of `cargo fuzz run key-store`.
#![no_main]

milena_fuzz::entry_point!(KEY_STORE);
