//! The schema registry with real clients.

use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use super::node_dir::NodeDir;
use super::server::Vendor;
use super::{go, java, python};

const NPM_PACKAGES: [&str; 2] = [
    "@confluentinc/schemaregistry@1.10",
    "@kafkajs/confluent-schema-registry@4.1",
];

/// Confluent's Python client, and the example that uses it.
pub fn run() -> Result<(), String> {
    let python =
        python::with_requirements("registry-venv", &file("requirements.txt"), "grpc_tools")?;
    with_registry(|bootstrap, url| {
        python::run(
            with_timeout(&python)
                .arg(file("confluent.py"))
                .args([bootstrap, url]),
        )?;
        let mut example = with_timeout(&python);
        example.arg(java::root().join("examples/avro_orders.py"));
        python::run(example.args(["--bootstrap-server", bootstrap, "--schema-registry", url]))
    })
}

/// The JavaScript and Go clients, after the Python one.
pub fn run_long() -> Result<(), String> {
    run()?;
    let packages = java::target_dir().join("registry-npm");
    if !packages.join("node_modules/@kafkajs").exists() {
        let mut npm = Command::new("npm");
        npm.args([
            "install",
            "--silent",
            "--no-audit",
            "--no-fund",
            "--ignore-scripts",
            "--prefix",
        ]);
        python::run(npm.arg(&packages).args(NPM_PACKAGES))?;
    }
    let program = go::build(&file("franz"), "registry-franz")?;
    with_registry(|_, url| {
        let mut node = with_timeout("node");
        node.env("NODE_PATH", packages.join("node_modules"));
        python::run(node.arg(file("clients.js")).arg(url))?;
        python::run(with_timeout(&program).arg(url))
    })
}

fn file(name: &str) -> PathBuf {
    java::root().join("dev/interop/registry").join(name)
}

fn with_timeout(program: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut command = Command::new("timeout");
    command.args(["--kill-after=5", "120"]).arg(program);
    command
}

/// Calls `check` with the addresses of a new broker and of its registry.
fn with_registry(check: impl FnOnce(&str, &str) -> Result<(), String>) -> Result<(), String> {
    let node_dir = NodeDir::standalone()?;
    node_dir.format(Vendor::Milena)?;
    let [port] = milena_testkit::free_ports();
    node_dir.add_properties(&format!("schema.registry.listener=127.0.0.1:{port}\n"))?;
    let server = node_dir.start(Vendor::Milena)?;
    for _ in (0..200).take_while(|_| TcpStream::connect(("127.0.0.1", port)).is_err()) {
        std::thread::sleep(Duration::from_millis(50));
    }
    let checked = check(&node_dir.bootstrap(), &format!("http://127.0.0.1:{port}"));
    checked.map_err(|reason| format!("{reason}\n-- the broker's log:\n{}", server.log_tail()))
}
