//! Apache Kafka's own JUnit integration tests on Milena's processes. The harness is in `dev/interop/kafka-tests`.

use std::fs;
use std::process::Command;

use super::server::milena;
use super::{java, prerequisites, python, retriable};

/// The newest release for which the test jars of the modules `clients` and `streams` are available.
const CLIENTS_RELEASE: &str = "4.3.1";
/// Cheap tests of requests and tools that tolerate a busy machine. Some of them are expected to fail.
const SHORT_SELECTION: &str = "select=/(ApiVersionsRequest|DescribeQuorumRequest|EdgeCaseRequest|OffsetCommitRequest\
    |OffsetDeleteRequest|FeatureCommand|GetOffsetShell)Test";
/// How often the long form repeats an unexplained failure.
const LONG_REPEATS: usize = 2;

pub fn run() -> Result<(), String> {
    run_release(
        java::KAFKA,
        &[SHORT_SELECTION, "lanes=4", "seconds=600", "passes=47"],
        0,
    )
}

pub fn run_long() -> Result<(), String> {
    let servers = run_release(java::KAFKA, &["passes=1589"], LONG_REPEATS);
    let clients = run_release(CLIENTS_RELEASE, &["passes=1150"], LONG_REPEATS);
    servers.and(clients)
}

fn run_release(release: &str, options: &[&str], repeats: usize) -> Result<(), String> {
    prerequisites::root()?;
    prerequisites::programs(&["ip", "unshare"])?;
    let script = java::root().join("dev/interop/kafka-tests/run");
    python::run(Command::new(&script).args([release, "fetch"])).map_err(retriable::setup)?;

    // The script would resume an earlier run, whose results may be those of another binary.
    let output = java::target_dir().join("interop/kafka-tests").join(release);
    if output.exists() {
        fs::remove_dir_all(&output).map_err(|error| format!("{}: {error}", output.display()))?;
    }
    let mut command = Command::new(&script);
    command.args([release, "milena"]).arg(&output).args(options);
    command.env("MILENA_BIN", milena()?);
    if succeeds(&mut command)? {
        return Ok(());
    }

    // Each repeat needs a new JVM, because a class that keeps its cluster in a static field can start it only once.
    command.arg("repeats=1");
    for _ in 0..repeats {
        if succeeds(&mut command)? {
            return Ok(());
        }
    }
    Err(format!(
        "the tests of {release} failed: see above, and the logs in {}",
        output.display()
    ))
}

fn succeeds(command: &mut Command) -> Result<bool, String> {
    let status = command.status();
    let status = status.map_err(|error| format!("kafka-tests/run: {error}"))?;
    Ok(status.success())
}
