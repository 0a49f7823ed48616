//! A producer that is faster than a capped link can replicate (`dev/interop/python/flood.py`).

use std::process::Command;

use super::server::milena;
use super::{examples, java, prerequisites, python};

pub fn run() -> Result<(), String> {
    prerequisites::root()?;
    prerequisites::programs(&["ip", "tc", "unshare"])?;
    let mut script = Command::new(examples::python()?);
    script.arg("-B");
    script.arg(java::root().join("dev/interop/python/flood.py"));
    python::run(script.env("MILENA_BIN", milena()?))
}
