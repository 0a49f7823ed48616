//! The entry point of `cargo fuzz run zookeeper`.
#![no_main]

milena_fuzz::entry_point!(ZOOKEEPER);
