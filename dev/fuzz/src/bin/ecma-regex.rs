//! The entry point of `cargo fuzz run ecma-regex`.
#![no_main]

milena_fuzz::entry_point!(ECMA_REGEX);
