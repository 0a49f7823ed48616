//! `cargo xtask fuzz`: builds the fuzzer with all checks of a debug build, and runs it.

use crate::program;

pub fn run(arguments: &[String]) -> Result<(), String> {
    program::run("milena-fuzz", &["--profile", "sim"], arguments)
}
