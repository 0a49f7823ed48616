//! Idempotent producers of three libraries while leaders change. The harness is in `dev/interop/elections`.

use std::process::Command;

use super::server::milena;
use super::{examples, go, java, prerequisites, python};

/// The numbers of elections and of restarts.
const COUNTS_VARIABLE: &str = "MILENA_ELECTIONS";
const COUNTS_DEFAULT: &str = "500 200";

pub fn run() -> Result<(), String> {
    prerequisites::programs(&["go"])?;
    let sources = java::root().join("dev/interop");
    let franz_go = go::build(&sources.join("go/producer"), "interop-producer")?;
    let jvm = java::command("LineProducer", java::KAFKA)?;
    let counts = std::env::var(COUNTS_VARIABLE).unwrap_or_else(|_| COUNTS_DEFAULT.into());
    let mut script = Command::new(examples::python()?);
    script.arg("-B").arg(sources.join("elections/run.py"));
    script.args(counts.split_whitespace());
    script.arg("--franz-go").arg(franz_go);
    script.arg("--java").arg(jvm.get_program());
    script.args(jvm.get_args());
    python::run(script.env("MILENA_BIN", milena()?))
}
