//! The entry point of `cargo fuzz run issuer-keys`.
#![no_main]

milena_fuzz::entry_point!(ISSUER_KEYS);
