//! Power cuts on real file systems. The load and the checks are in `dev/interop/python/power_cuts.py`.

use std::process::Command;

use super::server::milena;
use super::{examples, java, prerequisites};

/// The script's exit status on a machine that cannot create namespaces or mount an image.
const UNSUPPORTED: i32 = 3;

pub fn run() -> Result<(), String> {
    run_script(&[
        "--file-systems=ext4",
        "--scenes=one-transactions",
        "--rounds=1",
    ])
}

pub fn run_long() -> Result<(), String> {
    run_script(&[])
}

fn run_script(args: &[&str]) -> Result<(), String> {
    prerequisites::root()?;
    let mut script = Command::new(examples::python()?);
    script.arg(java::root().join("dev/interop/python/power_cuts.py"));
    let status = script.args(args).env("MILENA_BIN", milena()?).status();
    match status.map_err(|error| format!("power_cuts.py: {error}"))? {
        status if status.success() => Ok(()),
        status if status.code() == Some(UNSUPPORTED) => Err(prerequisites::not_run(
            "it needs namespaces and loop devices",
        )),
        status => Err(format!("power_cuts.py: {status}")),
    }
}
