//! Migrates secured clusters: brokers that authenticate to each other with SCRAM and to ZooKeeper with a password, and
//! a ZooKeeper that requires a certificate. No other client may modify the znodes.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::path::Path;
use std::process::Command;

use super::{OldBroker, produce, read, start_all};
use crate::parts::server::{milena, with_options};
use crate::parts::tool_host::ToolHost;
use crate::parts::zookeeper::{NEW, OLD, tool, wait};
use crate::parts::zookeeper_login::{BY_SASL, DIGEST, PASSWORD, Secure, start};
use crate::parts::{java, prerequisites};

const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";
const KEYS: &str = "offsets.topic.replication.factor=3\ntransaction.state.log.replication.factor=3\nzookeeper.set.acl=true\n\
                    authorizer.class.name=kafka.security.authorizer.AclAuthorizer\nsuper.users=User:admin;User:ANONYMOUS\n\
                    listener.security.protocol.map=PLAINTEXT:PLAINTEXT,INNER:SASL_PLAINTEXT\ninter.broker.listener.name=INNER\n\
                    sasl.enabled.mechanisms=SCRAM-SHA-256\nsasl.mechanism.inter.broker.protocol=SCRAM-SHA-256\n\
                    delegation.token.master.key=sesame";

pub fn run() -> Result<(), String> {
    by_password()?;
    by_certificate()
}

/// Writes a JAAS file and returns the JVM option that selects it.
fn write_jaas(dir: &Path, name: &str, sections: &[(&str, String)]) -> Result<String, String> {
    let sections = sections.iter();
    let text: Vec<String> = sections
        .map(|(name, line)| format!("{name} {{\n{line}\n}};\n"))
        .collect();
    let file = dir.join(name);
    fs::write(&file, text.concat()).map_err(|e| e.to_string())?;
    let file = file.display();
    Ok(format!("-Djava.security.auth.login.config={file}"))
}

/// The SASL code of Apache Kafka 2.5.0 calls `Subject.getSubject`, which fails on Java 25.
fn path_with_java_17() -> Result<OsString, String> {
    let homes = fs::read_dir("/usr/lib/jvm").into_iter().flatten().flatten();
    let mut bins = homes
        .filter(|home| home.file_name().to_string_lossy().contains("-17-"))
        .map(|home| home.path().join("bin"));
    let bin = bins.find(|bin| bin.join("java").exists());
    let bin = bin.ok_or_else(|| prerequisites::not_run("it needs Java 17 in /usr/lib/jvm"))?;
    let mut path = bin.into_os_string();
    path.push(":");
    path.push(std::env::var_os("PATH").unwrap_or_default());
    Ok(path)
}

/// Waits until the tool of 2.5.0 can log in with the properties of a delegation token.
fn wait_for_token(at: &str, properties: &str, path: &OsStr) -> Result<(), String> {
    let mut list = Command::new(java::root().join("dev/interop/apache-kafka"));
    list.args(["2.5.0", "tool", "kafka-topics", "--list"])
        .args(["--bootstrap-server", at, "--command-config", properties])
        .env("PATH", path);
    wait("the token is known", || {
        let output = list.output();
        output.is_ok_and(|output| String::from_utf8_lossy(&output.stdout).contains("plain"))
    })
}

fn by_password() -> Result<(), String> {
    let path = path_with_java_17()?;
    let temp_dir = milena_testkit::temp_dir();
    let dir = temp_dir.path();
    let server = format!("{DIGEST} user_kafka=\"{PASSWORD}\";");
    let server = write_jaas(dir, "server.jaas", &[("Server", server)])?;
    let admin = format!("{SCRAM} username=\"admin\" password=\"{PASSWORD}\";");
    let client = format!("{DIGEST} username=\"kafka\" password=\"{PASSWORD}\";");
    let sections = [("Client", client), ("KafkaServer", admin.clone())];
    let options = write_jaas(dir, "node.jaas", &sections)?;
    let (_zookeeper, [port]) = start(dir, OLD, BY_SASL, &server)?;
    let connect = format!("localhost:{port}");
    let mut old_tools = ToolHost::start_with("2.5.0", &options)?;
    let user = format!("SCRAM-SHA-256=[password={PASSWORD}]");
    let server_args = ["--zookeeper", &connect, "--alter", "--add-config", &user];
    let entity = ["--entity-type", "users", "--entity-name", "admin"];
    old_tools.ok("kafka-configs", &[&server_args[..], &entity].concat(), "")?;

    let mut nodes = Vec::new();
    let mut inner = Vec::new();
    for id in 1..=3 {
        let node_dir = dir.join(id.to_string());
        let keys = format!("log.dirs={0}/a,{0}/b\n{KEYS}", node_dir.display());
        let mut node = OldBroker::prepare(&node_dir, id, &connect, &keys)?;
        let [port] = milena_testkit::free_ports();
        inner.push(format!("127.0.0.1:{port}"));
        node.listen(&format!("INNER://127.0.0.1:{port}"))?;
        node.options.clone_from(&options);
        node.path = Some(path.clone());
        nodes.push(node);
    }
    start_all("2.5.0", &mut nodes)?;
    let at = nodes[0].address();
    let create = ["--create", "--topic", "plain", "--partitions", "3"];
    let replication = ["--replication-factor", "3", "--bootstrap-server", &at];
    old_tools.ok("kafka-topics", &[&create[..], &replication].concat(), "")?;
    produce(&at, "plain", 0..200)?;
    nodes.iter_mut().rev().try_for_each(OldBroker::stop)?;

    nodes.iter_mut().try_for_each(OldBroker::start_milena)?;
    nodes.iter().try_for_each(OldBroker::wait_until_serving)?;
    wait_in_sync(&at)?;
    produce(&at, "plain", 200..300)?;
    println!("  three nodes of 2.5.0 that log in by SCRAM are taken over");
    // Controllers that restart together must authenticate to each other before there is a leader.
    nodes.iter_mut().try_for_each(OldBroker::kill)?;
    nodes.iter_mut().try_for_each(OldBroker::start_milena)?;
    wait_in_sync(&at)?;
    read(&at, 300)?;
    let client = client_file(dir, "admin.properties", &admin)?;
    let token = create_token(&inner[0], &client)?;
    println!("  all three are killed, and come back");

    nodes.iter_mut().try_for_each(OldBroker::stop)?;
    nodes
        .iter()
        .try_for_each(|node| roll_back(node, &options))?;
    start_all("2.5.0", &mut nodes)?;
    read(&at, 300)?;
    let token = client_file(dir, "token.properties", &token)?;
    wait_for_token(&inner[0], &token, &path)?;
    println!("  they go back, with a delegation token that was made meanwhile");
    nodes.iter_mut().rev().try_for_each(OldBroker::stop)
}

fn roll_back(node: &OldBroker, options: &str) -> Result<(), String> {
    let file = node.file().display().to_string();
    let mut back = Command::new(milena()?);
    back.args(["kafka-storage", "back-to-zookeeper", "-c", &file]);
    let output = with_options(back, options).output();
    let output = output.map_err(|e| e.to_string())?;
    if output.status.success() {
        Ok(())
    } else {
        Err(format!("back-to-zookeeper: {output:?}"))
    }
}

/// Writes a client's login properties to a file.
fn client_file(dir: &Path, name: &str, line: &str) -> Result<String, String> {
    let file = dir.join(name);
    let text = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\nsasl.jaas.config={line}\n"
    );
    fs::write(&file, text).map_err(|e| e.to_string())?;
    Ok(file.display().to_string())
}

/// Creates a delegation token and returns its login configuration.
fn create_token(at: &str, client: &str) -> Result<String, String> {
    let server_args = ["--bootstrap-server", at, "--command-config", client];
    let create = ["--create", "--max-life-time-period", "-1"];
    let output = tool(&[&["kafka-delegation-tokens"], &server_args[..], &create].concat())?;
    let row = output.lines().last().unwrap_or_default();
    let mut columns = row.split_whitespace();
    match (columns.next(), columns.next()) {
        (Some(id), Some(hmac)) => Ok(format!(
            "{SCRAM} username=\"{id}\" password=\"{hmac}\" tokenauth=true;"
        )),
        _ => Err(format!("no token: {output}")),
    }
}

fn wait_in_sync(at: &str) -> Result<(), String> {
    let describe = ["kafka-topics", "--describe", "--bootstrap-server", at];
    wait("all replicas are in sync", || {
        let output = tool(&[&describe[..], &["--under-replicated-partitions"]].concat());
        output.is_ok_and(|output| output.trim().is_empty())
    })
}

/// ZooKeeper and inter-broker connections use TLS.
fn by_certificate() -> Result<(), String> {
    let temp_dir = milena_testkit::temp_dir();
    let dir = temp_dir.path();
    let secure = Secure::new(dir)?;
    let _zookeeper = start::<1>(dir, NEW, &secure.server, "")?;
    let inner = "listener.name.inner.ssl";
    let keys = format!(
        "log.dirs={0}/data\n{1}offsets.topic.replication.factor=1\ninter.broker.listener.name=INNER\n\
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,INNER:SSL\n{inner}.keystore.type=PKCS12\n\
         {inner}.keystore.location={2}\n{inner}.keystore.password={PASSWORD}\n{inner}.key.password={PASSWORD}\n\
         {inner}.truststore.type=PEM\n{inner}.truststore.location={3}",
        dir.display(),
        secure.client,
        secure.store.display(),
        secure.trusted.display(),
    );
    let mut node = OldBroker::prepare(&dir.join("node"), 1, &secure.connect, &keys)?;
    let [port] = milena_testkit::free_ports();
    node.listen(&format!("INNER://localhost:{port}"))?;
    node.restart("3.9.2")?;
    let at = node.address();
    let create = ["kafka-topics", "--create", "--topic", "plain"];
    tool(&[&create[..], &["--bootstrap-server", &at]].concat())?;
    produce(&at, "plain", 0..100)?;
    node.stop()?;
    node.start_milena()?;
    node.wait_until_serving()?;
    read(&at, 100)?;
    println!("  a node of 3.9.2 whose ZooKeeper wants a certificate is taken over");
    node.stop()
}
