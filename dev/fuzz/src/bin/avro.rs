//! The entry point of `cargo fuzz run avro`.
#![no_main]

milena_fuzz::entry_point!(AVRO);
