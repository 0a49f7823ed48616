//! Tests Milena with real object stores on loopback: MinIO for S3, and Azurite for Azure.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use milena_base::list_offsets::{EARLIEST_LOCAL, LATEST, LATEST_TIERED};

use super::super::quorum::cluster::{Cluster, Roles, Voters};
use super::super::server::{End, Vendor};
use super::super::{java, python};
use super::topic::Topic;
use super::{FAST, NODE};

const AZURITE: &str = "azurite@3.38.0";

pub fn run() -> Result<(), String> {
    let server = minio(&["path"])?;
    node_on_minio()?;
    let tests = [
        "test",
        "--locked",
        "-p",
        "milena-object-store",
        "--test",
        "it",
        "--",
        "--ignored",
    ];
    let mut cargo = Command::new("cargo");
    cargo
        .current_dir(java::root())
        .args(tests)
        .stderr(Stdio::inherit());
    cargo
        .env("MINIO_BIN", server.trim())
        .env("AZURITE_BIN", azurite()?);
    let output = cargo.output().map_err(|e| format!("cargo: {e}"))?;
    let report = String::from_utf8_lossy(&output.stdout);
    print!("{report}");
    if !output.status.success() || report.contains("running 0 tests") {
        return Err("the tests of the object stores failed, or there are none: see above".into());
    }
    Ok(())
}

fn script() -> Command {
    Command::new(java::root().join("dev/interop/minio"))
}

pub fn minio(args: &[&str]) -> Result<String, String> {
    let output = script().args(args).stderr(Stdio::inherit()).output();
    let output = output.map_err(|e| format!("minio: {e}"))?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        Err(format!("minio {args:?} failed: see above"))
    }
}

/// Returns `$AZURITE_BIN`, or else installs Azurite into the target directory.
fn azurite() -> Result<PathBuf, String> {
    if let Some(path) = std::env::var_os("AZURITE_BIN") {
        return Ok(path.into());
    }
    let _lock = java::lock("azurite")?;
    let prefix = java::target_dir().join(AZURITE);
    let program = prefix.join("node_modules/.bin/azurite-blob");
    if !program.exists() {
        let install = [
            "install",
            "--no-audit",
            "--no-fund",
            "--ignore-scripts",
            "--loglevel=error",
            AZURITE,
        ];
        python::run(
            Command::new("npm")
                .args(install)
                .arg("--prefix")
                .arg(&prefix),
        )?;
    }
    Ok(program)
}

/// A running MinIO. Dropping it kills it.
pub struct Minio(Child);

impl Minio {
    pub fn start(cluster: &Cluster, directory: &Path, port: u16) -> Result<Minio, String> {
        let child = script()
            .arg("serve")
            .arg(directory)
            .arg(port.to_string())
            .spawn();
        let server = Minio(child.map_err(|e| format!("minio: {e}"))?);
        cluster.until("MinIO listens", || {
            Ok(std::net::TcpStream::connect(("127.0.0.1", port)).ok())
        })?;
        Ok(server)
    }
}

impl Drop for Minio {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn node_on_minio() -> Result<(), String> {
    let directory = milena_testkit::temp_dir();
    let [port] = milena_testkit::free_ports();
    let store = minio(&["properties", &port.to_string()])?;
    let backoff = "remote.log.manager.task.retry.backoff.max.ms=1000";
    let mut cluster = Cluster::new(true, &[(NODE, Vendor::Milena, Roles::Both)])
        .with(format!("{FAST}{store}{backoff}\n"));
    cluster.format(NODE, Voters::Static)?;
    outage(&mut cluster, directory.path(), port).map_err(|reason| cluster.report(&reason))?;
    println!(
        "  a node on MinIO keeps its records during an outage, uploads them afterwards, and reads all"
    );
    cluster.end(NODE, End::Clean)
}

fn outage(cluster: &mut Cluster, directory: &Path, port: u16) -> Result<(), String> {
    let server = Minio::start(cluster, directory, port)?;
    cluster.launch(NODE)?;
    cluster.wait_alive(NODE, &[NODE])?;
    let mut topic = Topic::new("stored", NODE);
    topic.create(cluster, "1")?;
    topic.append_and_read(cluster)?;
    let uploaded = topic.offset(cluster, LATEST)?;

    drop(server);
    let log = cluster.properties(NODE).with_extension("log");
    let warnings = || {
        let text = std::fs::read_to_string(&log).map_err(|e| e.to_string())?;
        let is_warning = |line: &&str| line.contains("WARN") || line.contains("ERROR");
        Ok::<_, String>(text.lines().filter(is_warning).count())
    };
    let before = warnings()?;
    topic.append(cluster)?;
    cluster.until("the node logs the failed upload", || {
        Ok((warnings()? > before).then_some(()))
    })?;
    let offsets = [
        topic.offset(cluster, EARLIEST_LOCAL)?,
        topic.offset(cluster, LATEST_TIERED)?,
    ];
    if offsets != [uploaded, uploaded - 1] {
        return Err(format!(
            "the local start and the highest remote offset moved to {offsets:?} during the outage"
        ));
    }
    topic.append(cluster)?;

    let _server = Minio::start(cluster, directory, port)?;
    topic.wait_only_remote(cluster)?;
    // A restart empties the cache.
    cluster.end(NODE, End::Clean)?;
    cluster.launch(NODE)?;
    cluster.wait_alive(NODE, &[NODE])?;
    topic.read(cluster)
}
