//! `cargo xtask sim`: builds the simulator and runs it (`milena-sim` without arguments tells its options).

use crate::program;

pub fn run(arguments: &[String]) -> Result<(), String> {
    let options = ["--profile", "sim", "--features", "plants"];
    program::run("milena-sim", &options, arguments)
}
