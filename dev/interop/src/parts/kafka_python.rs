//! kafka-python's own integration tests, from its source archive, against Milena.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::node_dir::NodeDir;
use super::server::{End, Vendor};
use super::{java, python};

const VERSION: &str = "3.0.13";
const TESTS: &[&str] = &["admin", "consumer", "producer"];
/// Tests of unsupported features, and one that requires the broker to be node 0.
const EXCLUDED: &[&str] = &["acls", "alter_replica_log_dirs", "create_partitions"];
/// pytest also succeeds if tests skip themselves.
const PASSING: usize = 52;
/// The tests require short sessions and transactions on a single broker.
const PROPERTIES: &str = "group.min.session.timeout.ms=100\n\
    transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\n";
/// The timeout for all tests, in seconds.
const TIMEOUT_SECONDS: &str = "240";

/// Returns a Python and the directory that contains kafka-python.
pub(super) fn installed() -> Result<(PathBuf, PathBuf), String> {
    let requirements = java::root().join("dev/interop/python/requirements.txt");
    let python = python::with_requirements("kafka-python-venv", &requirements, "pytest_timeout")?;
    let source = source(&python)?;
    Ok((python, source))
}

pub fn run() -> Result<(), String> {
    let (python, source) = installed()?;
    let node_dir = NodeDir::standalone()?;
    let bootstrap = node_dir.bootstrap();
    node_dir.add_properties(&format!(
        "{PROPERTIES}advertised.listeners=PLAINTEXT://{bootstrap}\n"
    ))?;
    let server = node_dir.format_and_start(Vendor::Milena)?;
    let filter = format!("not {}", EXCLUDED.join(" and not "));
    let files = TESTS
        .iter()
        .map(|name| format!("test/integration/test_{name}_integration.py"));
    let output = Command::new("timeout")
        .args(["--kill-after=5", TIMEOUT_SECONDS])
        .arg(&python)
        .args([
            "-m",
            "pytest",
            "-q",
            "--timeout=60",
            "--tb=short",
            "--disable-warnings",
        ])
        .args(["-p", "no:cacheprovider", "-o", "addopts=", "-k", &filter])
        .args(files)
        .current_dir(source)
        .env("KAFKA_URI", format!("kafka://{}", node_dir.bootstrap()))
        .env("KAFKA_VERSION", "4.3")
        .env("KAFKA_ROOT", node_dir.root.path())
        .output()
        .map_err(|e| e.to_string())?;
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    if !output.status.success() || !stdout.contains(&format!("\n{PASSING} passed")) {
        let broker = server.log_tail();
        return Err(format!("{stdout}\n-- the broker said:\n{broker}"));
    }
    server.end(End::Clean)?;
    println!(
        "  kafka-python {VERSION}: {}",
        stdout.lines().last().unwrap_or_default()
    );
    Ok(())
}

/// The unpacked source archive, fetched once.
fn source(python: &Path) -> Result<PathBuf, String> {
    let dir = java::target_dir().join(format!("kafka-python-{VERSION}"));
    let service = dir.join("test/service.py");
    if !service.exists() {
        fs::create_dir_all(&dir).map_err(|e| e.to_string())?;
        let package = format!("kafka-python=={VERSION}");
        let download = [
            "-m",
            "pip",
            "download",
            "--quiet",
            "--no-deps",
            "--no-binary",
            ":all:",
        ];
        python::run(
            Command::new(python)
                .args(download)
                .args([&package, "--dest"])
                .arg(&dir),
        )?;
        let archive = dir.join(format!("kafka_python-{VERSION}.tar.gz"));
        python::run(
            Command::new("tar")
                .args(["--strip-components=1", "--extract", "--file"])
                .arg(archive)
                .arg("--directory")
                .arg(&dir),
        )?;
        // Python has a built-in package `test`, which only a regular package can shadow.
        let written = fs::write(dir.join("test/__init__.py"), "");
        written
            .and_then(|()| fs::copy(java::root().join("dev/interop/python/service.py"), service))
            .map_err(|e| e.to_string())?;
    }
    Ok(dir)
}
