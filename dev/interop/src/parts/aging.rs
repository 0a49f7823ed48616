//! Months of operation in minutes, on clocks that are stepped. The scenes are in `dev/interop/aging`.

use std::process::Command;

use super::server::milena;
use super::{examples, java, prerequisites, python};

/// The arguments of `aging.py`. Without them, it runs every scene at its full length.
const SELECTION_VARIABLE: &str = "MILENA_AGING";

pub fn run() -> Result<(), String> {
    prerequisites::programs(&["cc"])?;
    let selection = std::env::var(SELECTION_VARIABLE).unwrap_or_default();
    let mut script = Command::new(examples::python()?);
    script.arg("-B");
    script.arg(java::root().join("dev/interop/aging/aging.py"));
    script.args(selection.split_whitespace());
    python::run(script.env("MILENA_BIN", milena()?))
}
