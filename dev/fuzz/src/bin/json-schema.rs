//! The entry point of `cargo fuzz run json-schema`.
#![no_main]

milena_fuzz::entry_point!(JSON_SCHEMA);
