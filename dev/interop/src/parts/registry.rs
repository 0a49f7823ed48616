//! The schema registry with real clients.

use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use super::node_dir::NodeDir;
use super::quorum::cluster::{Cluster, Roles, Voters, tool};
use super::server::Vendor;
use super::{go, java, python};

const NPM_PACKAGES: [&str; 2] = [
    "@confluentinc/schemaregistry@1.10",
    "@kafkajs/confluent-schema-registry@4.1",
];

const OAUTH_PROPERTIES: &str = "\
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,TEAMS:SASL_PLAINTEXT
listener.name.teams.oauthbearer.sasl.jaas.config=OAuthBearerLoginModule required;
sasl.enabled.mechanisms=OAUTHBEARER
sasl.oauthbearer.expected.audience=kafka
sasl.oauthbearer.expected.issuer=issuer
sasl.oauthbearer.groups.claim.name=groups
console.login.listener=TEAMS
";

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
    })?;
    check_bearer_tokens(&python)
}

fn check_bearer_tokens(python: &Path) -> Result<(), String> {
    let dir = milena_testkit::temp_dir();
    let mut script = with_timeout(python);
    python::run(script.arg(file("bearer.py")).arg(dir.path()))?;
    let keys = format!("file://{}/jwks.json", dir.path().display());
    let [teams, registry] = milena_testkit::free_ports().map(|port| format!("127.0.0.1:{port}"));
    let mut cluster = Cluster::new(true, &[(1, Vendor::Milena, Roles::Both)])
        .with(OAUTH_PROPERTIES)
        .with_options(&format!(
            "-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={keys}"
        ));
    let broker = cluster.broker(1);
    let properties = format!(
        "listeners=PLAINTEXT://{broker},TEAMS://{teams},CONTROLLER://{}\nschema.registry.listener={registry}\n\
         sasl.oauthbearer.jwks.endpoint.url={keys}\n",
        cluster.controller(1)
    );
    cluster.add_properties(1, &properties);
    cluster.format(1, Voters::Static)?;
    cluster.launch(1)?;
    cluster.until("the registry listens", || {
        Ok(TcpStream::connect(&registry).ok())
    })?;
    let acl = format!(
        "--bootstrap-server {broker} --add --allow-principal Group:pay --producer --topic pay"
    );
    tool("kafka-acls", &Vec::from_iter(acl.split(' ')))?;
    python::run(script.arg(format!("http://{registry}"))).map_err(|reason| cluster.report(&reason))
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
