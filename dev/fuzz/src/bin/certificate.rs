//! The entry point of `cargo fuzz run certificate`.
#![no_main]

milena_fuzz::entry_point!(CERTIFICATE);
