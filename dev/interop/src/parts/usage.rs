//! Runs typical group and transaction programs with confluent-kafka, aiokafka and kafkajs (`dev/interop/usage`). Each
//! must print the same on Apache Kafka and Milena.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use super::node_dir::NodeDir;
use super::server::{End, Server, Vendor};
use super::{java, python};

const KAFKAJS: &str = "kafkajs@2.2.4";
/// Allows transactions on a single broker.
const PROPERTIES: &str =
    "transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\n";
/// The timeout for one program, in seconds.
const TIMEOUT_SECONDS: &str = "180";

pub fn run() -> Result<(), String> {
    let requirements = java::root().join("dev/interop/usage/requirements.txt");
    let python = python::with_requirements("usage-venv", &requirements, "aiokafka")?;
    let modules = node_modules()?;
    let kafka = Broker::start(Vendor::Kafka)?;
    let milena = Broker::start(Vendor::Milena)?;
    let node = PathBuf::from("node");
    let programs = [
        ("confluent.py", &python),
        ("aio.py", &python),
        ("kafkajs.js", &node),
    ];
    for (program, runtime) in programs {
        let start = |broker: &Broker| broker.program(runtime, program, &modules);
        let (expected, actual) = (start(&kafka)?, start(&milena)?);
        let (expected, actual) = (output_of(expected)?, output_of(actual)?);
        if actual != expected {
            return Err(format!(
                "{program} says of Apache Kafka\n{expected}\nand of Milena\n{actual}\n-- it said:\n{}",
                milena.server.log_tail()
            ));
        }
        println!("  {program}: {} facts are the same", actual.lines().count());
    }
    milena.server.end(End::Clean)?;
    kafka.server.end(End::Clean)
}

/// Installs kafkajs once and returns its location.
pub(super) fn node_modules() -> Result<PathBuf, String> {
    let dir = std::path::absolute(java::target_dir().join("usage-js"));
    let dir = dir.map_err(|e| e.to_string())?;
    let modules = dir.join("node_modules");
    if !modules.join("kafkajs").exists() {
        std::fs::create_dir_all(&dir).map_err(|e| e.to_string())?;
        let mut install = Command::new("npm");
        install.args(["install", "--silent", "--no-audit", "--no-fund"]);
        python::run(install.arg("--prefix").arg(&dir).arg(KAFKAJS))?;
    }
    Ok(modules)
}

struct Broker {
    node_dir: NodeDir,
    server: Server,
}

impl Broker {
    fn start(vendor: Vendor) -> Result<Broker, String> {
        let node_dir = NodeDir::standalone_with(PROPERTIES)?;
        let server = node_dir.format_and_start(vendor)?;
        Ok(Broker { node_dir, server })
    }

    fn program(&self, runtime: &Path, name: &str, modules: &Path) -> Result<Child, String> {
        let mut command = Command::new("timeout");
        command
            .args(["--kill-after=5", TIMEOUT_SECONDS])
            .arg(runtime);
        command.arg(java::root().join("dev/interop/usage").join(name));
        command
            .arg(self.node_dir.bootstrap())
            .env("NODE_PATH", modules);
        command.env("KAFKAJS_NO_PARTITIONER_WARNING", "1");
        let command = command.stdin(Stdio::null()).stdout(Stdio::piped());
        command.spawn().map_err(|e| format!("{command:?}: {e}"))
    }
}

fn output_of(program: Child) -> Result<String, String> {
    let output = program.wait_with_output().map_err(|e| e.to_string())?;
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() {
        Ok(stdout)
    } else {
        Err(format!("{} after\n{stdout}", output.status))
    }
}
