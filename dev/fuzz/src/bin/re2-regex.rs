//! The entry point of `cargo fuzz run re2-regex`.
#![no_main]

milena_fuzz::entry_point!(RE2_REGEX);
