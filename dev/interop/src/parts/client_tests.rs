//! The tests of librdkafka, franz-go, Sarama and kafka-go. The harness is in `dev/interop/client-tests`.

use std::process::Command;

use super::server::milena;
use super::{examples, java, prerequisites, retriable};

/// The arguments of `run.py` in the long form.
const SELECTION_VARIABLE: &str = "MILENA_CLIENT_TESTS";
/// These tests are short and written in C. Those in C++ and Go take minutes to compile.
const SHORT: &str = "librdkafka:0003,0008,0012,0013,0017,0031,0073,0092,0099,0129,0175";

pub fn run() -> Result<(), String> {
    run_selection(SHORT)
}

pub fn run_long() -> Result<(), String> {
    prerequisites::programs(&["go"])?;
    run_selection(&std::env::var(SELECTION_VARIABLE).unwrap_or_default())
}

fn run_selection(selection: &str) -> Result<(), String> {
    prerequisites::root()?;
    prerequisites::programs(&["g++", "make", "ip"])?;
    let mut script = Command::new(examples::python()?);
    script.arg("-B");
    script.arg(java::root().join("dev/interop/client-tests/run.py"));
    script.args(selection.split_whitespace());
    script.env("PYTHONPATH", java::root().join("dev"));
    script.env("PYTHONUNBUFFERED", "1");

    let status = script.env("MILENA_BIN", milena()?).status();
    let status = status.map_err(|error| format!("client-tests/run.py: {error}"))?;
    match status.code().and_then(|code| u8::try_from(code).ok()) {
        Some(0) => Ok(()),
        Some(retriable::STATUS) => Err(retriable::setup(
            "the tests could not be downloaded or built: see above",
        )),
        _ => Err(format!("client-tests/run.py: {status}: see above")),
    }
}
