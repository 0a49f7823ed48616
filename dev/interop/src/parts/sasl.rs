//! Tests SASL authentication. Java's tools and librdkafka must get the same results from Milena and Apache Kafka, and
//! one node of each forms a cluster with mutual authentication.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::logins;
use super::node_dir::NodeDir;
use super::quorum::cluster::{Cluster, Roles, Voters};
use super::server::{End, Vendor};
use super::tool_host::ToolHost;
use super::{java, python};

const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";
const SCRAM: &str = "SCRAM-SHA-512";
/// Valid and invalid combinations of mechanism, user and password.
const LOGINS: [[&str; 3]; 5] = [
    ["PLAIN", "alice", "alice-pw"],
    ["PLAIN", "alice", "wrong"],
    [SCRAM, "bob", "bob-pw"],
    [SCRAM, "bob", "wrong"],
    [SCRAM, "nobody", "bob-pw"],
];
/// Enables SASL on both listeners of every node. Nodes authenticate as `node`.
const SASL_PROPERTIES: &str = "\
listener.security.protocol.map=CONTROLLER:SASL_PLAINTEXT,PLAINTEXT:SASL_PLAINTEXT
sasl.enabled.mechanisms=PLAIN
sasl.mechanism.inter.broker.protocol=PLAIN
sasl.mechanism.controller.protocol=PLAIN
connections.max.reauth.ms=5000
listener.name.plaintext.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username=node password=node-pw user_node=node-pw user_alice=alice-pw;
listener.name.controller.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username=node password=node-pw user_node=node-pw;
";

// Sees: sasl.mechanism.inter.broker.protocol, sasl.mechanism.controller.protocol
pub fn run() -> Result<(), String> {
    let mut tools = ToolHost::start(java::KAFKA)?;
    let requirements = java::root().join("dev/interop/usage/requirements.txt");
    let python = python::with_requirements("usage-venv", &requirements, "aiokafka")?;
    let expected = results_on(Vendor::Kafka, &mut tools, &python)?;
    let actual = results_on(Vendor::Milena, &mut tools, &python)?;
    logins::compare("clients", &actual, &expected)?;
    mixed_cluster(&mut tools)
}

/// Returns the login results of all clients against a node of this implementation.
fn results_on(vendor: Vendor, tools: &mut ToolHost, python: &Path) -> Result<String, String> {
    let node_dir = NodeDir::standalone()?;
    let [port] = milena_testkit::free_ports();
    let (plain, controller) = (node_dir.bootstrap(), node_dir.controller());
    let key = "listener.name.sasl";
    node_dir.add_properties(&format!(
        "listeners=PLAINTEXT://{plain},SASL://127.0.0.1:{port},CONTROLLER://{controller}\n\
         listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL:SASL_PLAINTEXT\n\
         sasl.enabled.mechanisms=PLAIN,{SCRAM}\n\
         {key}.plain.sasl.jaas.config={PLAIN_MODULE} required user_alice=\"alice-pw\";\n\
         {key}.scram-sha-512.sasl.jaas.config={SCRAM_MODULE} required;\n"
    ))?;
    let server = node_dir.format_and_start(vendor)?;
    let result = login_results(&node_dir, port, tools, python);
    let result =
        result.map_err(|reason| format!("{reason}\n-- {vendor:?} said:\n{}", server.log_tail()))?;
    server.end(End::Clean)?;
    Ok(result)
}

fn login_results(
    node_dir: &NodeDir,
    port: u16,
    tools: &mut ToolHost,
    python: &Path,
) -> Result<String, String> {
    let (plain, address) = (node_dir.bootstrap(), format!("127.0.0.1:{port}"));
    let credential = format!("{SCRAM}=[password=bob-pw]");
    let add = [
        "--bootstrap-server",
        &plain,
        "--alter",
        "--entity-type",
        "users",
        "--entity-name",
        "bob",
        "--add-config",
        &credential,
    ];
    tools.ok("kafka-configs", &add, "")?;
    let mut all = String::new();
    for [mechanism, user, password] in LOGINS {
        let client = client_file(node_dir.root.path(), mechanism, user, password)?;
        let client = client.display().to_string();
        let list = ["--bootstrap-server", &address, "--command-config", &client];
        let list = [&list[..], &["--list"]].concat();
        let output = tools.run("kafka-topics", &list, "")?;
        let failure = output.out.lines().chain(output.err.lines());
        let failure = failure.filter(|line| line.contains("Authentication"));
        let reason = |line: &'_ str| line.rsplit("Exception: ").next().map(str::to_owned);
        let failure = failure.filter_map(reason).next_back();
        let failure = failure.as_deref().unwrap_or("let in");
        all += &format!("Java {mechanism} {user}: {}, {failure}\n", output.status);
    }
    let script = java::root().join("dev/interop/python/logins.py");
    let mut command = Command::new(python);
    command.arg(script).arg(address).args(LOGINS.as_flattened());
    let output = command.output().map_err(|e| format!("{command:?}: {e}"))?;
    if output.status.success() {
        Ok(all + &String::from_utf8_lossy(&output.stdout))
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into_owned())
    }
}

/// Writes a Java tool's login properties to a file.
fn client_file(dir: &Path, mechanism: &str, user: &str, password: &str) -> Result<PathBuf, String> {
    let module = match mechanism {
        SCRAM => SCRAM_MODULE,
        _ => PLAIN_MODULE,
    };
    let path = dir.join("client.properties");
    let text = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism={mechanism}\n\
         sasl.jaas.config={module} required username=\"{user}\" password=\"{password}\";\n"
    );
    fs::write(&path, text).map_err(|e| e.to_string())?;
    Ok(path)
}

/// Uses two voters, so that both are required, and a topic that each replicates from the other.
fn mixed_cluster(tools: &mut ToolHost) -> Result<(), String> {
    let nodes = [
        (1, Vendor::Milena, Roles::Both),
        (2, Vendor::Kafka, Roles::Both),
    ];
    let mut cluster = Cluster::new(true, &nodes).with(SASL_PROPERTIES);
    for (id, ..) in nodes {
        cluster.format(id, Voters::Static)?;
        cluster.launch(id)?;
    }
    let dir = milena_testkit::temp_dir();
    let client = client_file(dir.path(), "PLAIN", "alice", "alice-pw")?;
    let client = client.display().to_string();
    let addresses = format!("{},{}", cluster.broker(1), cluster.broker(2));
    let run_tool = |name: &str, args: &[&str], input: &str| {
        let server = [
            "--bootstrap-server",
            &addresses,
            "--command-config",
            &client,
        ];
        let args = [&server[..], args].concat();
        tools.ok(name, &args, input).map(|output| output.out)
    };
    logins::check_replication(&cluster, run_tool)?;
    println!("  a Milena and an Apache Kafka node log in to one another, and copy both ways");
    for (id, ..) in nodes {
        cluster.end(id, End::Killed)?;
    }
    Ok(())
}
