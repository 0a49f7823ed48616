//! The entry point of `cargo fuzz run signed-token`.
#![no_main]

milena_fuzz::entry_point!(SIGNED_TOKEN);
