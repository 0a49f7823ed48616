//! Java's and librdkafka's clients on real nodes under overlapping faults. The harness is in `dev/interop/histories`.

use std::process::Command;

use super::server::milena;
use super::{examples, java, prerequisites, retriable};

/// The arguments of the long part, as `run.py` takes them.
const SELECTION_VARIABLE: &str = "MILENA_HISTORIES";
const SELECTION_DEFAULT: &str = "1..11";
/// The script's exit status on a machine that cannot create namespaces.
const UNSUPPORTED: i32 = 3;
/// A light load with long timeouts, for a busy machine. No limit applies to the time of the recovery but its timeout.
const SHORT: &str = "1 seconds=15 gap_s=3 pace=3 nodes=3 voters=3 disks=1 kafka= tls=true tiered=true \
    faults=kill,term,pause,isolate,reset transaction_version=2 request_timeout_ms=10000 transaction_timeout_ms=60000 \
    shards=2 outage_s=0 recovery_s=300 recovery_timeout_s=240";
/// Readers that see uncommitted records must fail the check.
const CONTROL: &str = "1 seconds=20 outage_s=0 nodes=1 kafka= faults=pause isolation=read_uncommitted --expect aborted-read";

pub fn run() -> Result<(), String> {
    run_script(SHORT)
}

pub fn run_long() -> Result<(), String> {
    run_script(CONTROL)?;
    let selection = std::env::var(SELECTION_VARIABLE);
    run_script(selection.as_deref().unwrap_or(SELECTION_DEFAULT))
}

fn run_script(arguments: &str) -> Result<(), String> {
    prerequisites::root()?;
    prerequisites::programs(&["nft", "faketime"])?;
    // A failed download of the jars may be retried.
    java::classpath(java::KAFKA)?;
    let mut script = Command::new(examples::python()?);
    script.arg(java::root().join("dev/interop/histories/run.py"));
    script.args(arguments.split_whitespace());
    let status = script.env("MILENA_BIN", milena()?).status();
    let status = status.map_err(|error| format!("histories/run.py: {error}"))?;
    match status.code() {
        Some(0) => Ok(()),
        Some(UNSUPPORTED) => Err(prerequisites::not_run("it needs namespaces")),
        Some(code) if code == i32::from(retriable::STATUS) => {
            Err(retriable::timeout("a run could not begin: see above"))
        }
        _ => Err(format!("histories/run.py: {status}: see above")),
    }
}
