//! `cargo xtask sim`: builds and runs the simulator. Without arguments, `milena-sim` prints its options.

use crate::program;

pub fn run(arguments: &[String]) -> Result<(), String> {
    let options = ["--profile", "sim", "--features", "plants"];
    program::run("milena-sim", &options, arguments)
}
