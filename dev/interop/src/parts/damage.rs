//! Damages the files of replicas, and judges what the brokers find and repair. The harness is in `dev/interop/damage`.

use std::process::Command;

use super::server::milena;
use super::{examples, java, prerequisites, retriable};

/// The cases of the long form, as `run.py` takes them.
const SELECTION_VARIABLE: &str = "MILENA_DAMAGE";

// Sees: log.scan.interval.ms
pub fn run() -> Result<(), String> {
    run_cases("short")
}

pub fn run_long() -> Result<(), String> {
    run_cases(&std::env::var(SELECTION_VARIABLE).unwrap_or_default())
}

fn run_cases(cases: &str) -> Result<(), String> {
    let mut script = Command::new(examples::python()?);
    script.arg("-B");
    script.arg(java::root().join("dev/interop/damage/run.py"));
    script.args(cases.split_whitespace());
    script.env("PYTHONPATH", java::root().join("dev"));

    let status = script.env("MILENA_BIN", milena()?).status();
    let status = status.map_err(|error| format!("damage/run.py: {error}"))?;
    match status.code().and_then(|code| u8::try_from(code).ok()) {
        Some(0) => Ok(()),
        Some(prerequisites::STATUS) => Err(prerequisites::not_run(
            "the case `unreadable` needs root and mkfs.btrfs",
        )),
        Some(retriable::STATUS) => Err(retriable::timeout("a case could not be set up: see above")),
        _ => Err(format!("damage/run.py: {status}: see above")),
    }
}
