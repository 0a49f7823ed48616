//! Rolls running clusters of older Apache Kafka releases to Milena and back. The harness is in `dev/interop/older`.

use std::process::Command;

use super::server::milena;
use super::{examples, java, retriable};

/// Runs one of the cases in `clusters.py`.
pub fn run(case: &str) -> Result<(), String> {
    let mut script = Command::new(examples::python()?);
    script.arg("-B");
    script.arg(java::root().join("dev/interop/older/roll.py"));
    script.env("PYTHONPATH", java::root().join("dev"));
    let status = script.arg(case).env("MILENA_BIN", milena()?).status();
    let status = status.map_err(|error| format!("older/roll.py: {error}"))?;
    match status.code() {
        Some(0) => Ok(()),
        Some(code) if code == i32::from(retriable::STATUS) => {
            Err(retriable::timeout("the roll did not finish: see above"))
        }
        _ => Err(format!("older/roll.py: {status}: see above")),
    }
}
