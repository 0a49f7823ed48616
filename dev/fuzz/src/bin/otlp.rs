//! The entry point of `cargo fuzz run otlp`.
#![no_main]

milena_fuzz::entry_point!(OTLP);
