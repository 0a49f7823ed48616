//! The entry point of `cargo fuzz run remote-segment`.
#![no_main]

milena_fuzz::entry_point!(REMOTE_SEGMENT);
