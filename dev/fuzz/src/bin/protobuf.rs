//! The entry point of `cargo fuzz run protobuf`.
#![no_main]

milena_fuzz::entry_point!(PROTOBUF);
