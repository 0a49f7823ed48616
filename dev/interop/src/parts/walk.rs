//! An operator's random steps against a model of the manual's promises. The steps and checks are in `dev/interop/walk`.

use std::process::Command;

use super::server::milena;
use super::{examples, java};

pub fn run() -> Result<(), String> {
    let script = java::root().join("dev/interop/walk/short.script");
    run_script(&["--replay", &script.to_string_lossy()])
}

pub fn run_long() -> Result<(), String> {
    run_script(&[&std::env::var("WALK_SEEDS").unwrap_or("1..10".into())])
}

fn run_script(args: &[&str]) -> Result<(), String> {
    let mut script = Command::new(examples::python()?);
    script.arg("-B");
    script.arg(java::root().join("dev/interop/walk/walk.py"));
    let status = script.args(args).env("MILENA_BIN", milena()?).status();
    match status.map_err(|error| format!("walk.py: {error}"))? {
        status if status.success() => Ok(()),
        status => Err(format!("walk.py: {status}")),
    }
}
