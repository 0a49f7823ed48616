//! Tests typical uses of a current librdkafka (`dev/interop/python/librdkafka.py`).

use std::process::Command;

use super::server::milena;
use super::{examples, java, python};

// Sees: transaction.state.log.replication.factor
pub fn run() -> Result<(), String> {
    let mut script = Command::new(examples::python()?);
    script.arg("-B");
    script.arg(java::root().join("dev/interop/python/librdkafka.py"));
    python::run(script.env("MILENA_BIN", milena()?))
}
