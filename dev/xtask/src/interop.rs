//! Tasks that depend on Milena's crates. They are implemented in crate `interop`, so that the other tasks start without
//! building Milena.

use std::process::Command;

use milena_xtask::release;

pub fn run(arguments: &[String]) -> Result<(), String> {
    start("interop", arguments)
}

pub fn compat(arguments: &[String]) -> Result<(), String> {
    start("compat", arguments)
}

pub fn kafka_diff(arguments: &[String]) -> Result<(), String> {
    start("kafka-diff", arguments)
}

pub fn replace(arguments: &[String]) -> Result<(), String> {
    start("replace", arguments)
}

fn start(task: &str, arguments: &[String]) -> Result<(), String> {
    let program = release::debug_binary("milena-interop")?;
    release::run_checked(Command::new(program).arg(task).args(arguments))
}
