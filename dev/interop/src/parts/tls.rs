//! Tests a cluster of one Milena and one Apache Kafka node whose listeners all require client certificates, with Java's
//! console clients, librdkafka and kafka-python.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use super::quorum::cluster::{Cluster, Roles, Voters};
use super::server::{End, Vendor};
use super::{java, kafka_python};
use crate::parts::retriable;

const MILENA: u16 = 1;
const KAFKA: u16 = 2;
/// With two voters, a false suspicion would stop the quorum, so the timeouts are the defaults.
const KEYS: &str = "\
listener.security.protocol.map=SSL:SSL,CONTROLLER:SSL
inter.broker.listener.name=SSL
ssl.client.auth=required
broker.session.timeout.ms=9000
controller.quorum.election.timeout.ms=1000
replica.lag.time.max.ms=30000
offsets.topic.replication.factor=2
group.initial.rebalance.delay.ms=0
";
const TIMEOUT: Duration = Duration::from_secs(90);
const LINES: usize = 1000;
/// The timeout for one run of kcat, in seconds.
const TIMEOUT_SECONDS: &str = "30";

/// Creates a CA and certificates for each node and a client. The client's is version 1, the default of OpenSSL 3.0.
const CERTIFICATES: &str = "
openssl req -x509 -newkey rsa:2048 -nodes -keyout ca.key -out ca.pem -subj /CN=CA -days 2
printf 'subjectAltName=DNS:localhost,IP:127.0.0.1' > node.ext
for name in node1 node2 client; do
    openssl req -newkey rsa:2048 -nodes -keyout $name.key -out $name.request -subj /O=Example/CN=$name
    case $name in client) more= ;; *) more='-extfile node.ext' ;; esac
    openssl x509 -req -in $name.request -CA ca.pem -CAkey ca.key -CAcreateserial -days 2 $more -out $name.crt
    openssl pkcs12 -export -inkey $name.key -in $name.crt -name $name -passout pass:secret -out $name.p12
done
keytool -importcert -noprompt -alias ca -file ca.pem -keystore trust.jks -storetype JKS -storepass secret
";

// Sees: inter.broker.listener.name
pub fn run() -> Result<(), String> {
    let mut nodes = Nodes::start()?;
    let result = nodes.exercise();
    result.map_err(|reason| nodes.cluster.report(&reason))?;
    nodes.cluster.end(MILENA, End::Clean)?;
    // Without the other node's vote, a clean shutdown would wait a long time for a controller.
    nodes.cluster.end(KAFKA, End::Killed)?;
    println!("  {LINES} records by each client through both nodes, and copied between them");
    Ok(())
}

struct Nodes {
    cluster: Cluster,
    /// Contains the certificates. Deleted on drop.
    root: tempfile::TempDir,
}

/// A directory with the stores of `node1`, `node2` and `client`.
pub(super) fn certificates() -> Result<tempfile::TempDir, String> {
    let root = milena_testkit::temp_dir();
    let mut shell = Command::new("sh");
    shell
        .args(["-eu", "-c", CERTIFICATES])
        .current_dir(root.path());
    run_program(shell, "").map(|_| root)
}

/// Returns the key store and trust store properties of one peer.
pub(super) fn stores(root: &Path, name: &str) -> String {
    let root = root.display();
    format!(
        "ssl.truststore.location={root}/trust.jks\nssl.truststore.password=secret\n\
         ssl.keystore.location={root}/{name}.p12\nssl.keystore.password=secret\n"
    )
}

/// The nodes use a host name, so that certificates are checked against it.
fn by_name(address: &str) -> String {
    address.replace("127.0.0.1", "localhost")
}

impl Nodes {
    fn start() -> Result<Nodes, String> {
        let root = certificates()?;
        let nodes = [
            (MILENA, Vendor::Milena, Roles::Both),
            (KAFKA, Vendor::Kafka, Roles::Both),
        ];
        let mut cluster = Cluster::new(true, &nodes).with(KEYS);
        let voters = [MILENA, KAFKA].map(|id| format!("{id}@{}", cluster.controller(id)));
        for id in [MILENA, KAFKA] {
            let addresses = format!(
                "listeners=SSL://{},CONTROLLER://{}\ncontroller.quorum.voters={}\n",
                cluster.broker(id),
                cluster.controller(id),
                voters.join(",")
            );
            cluster.add_properties(id, &by_name(&addresses));
            cluster.add_properties(id, &stores(root.path(), &format!("node{id}")));
            cluster.format(id, Voters::Static)?;
            cluster.launch(id)?;
        }
        let client = format!("security.protocol=SSL\n{}", stores(root.path(), "client"));
        fs::write(root.path().join("client.properties"), client).map_err(|e| e.to_string())?;
        Ok(Nodes { cluster, root })
    }

    fn address(&self, node: u16) -> String {
        by_name(&self.cluster.broker(node))
    }

    fn exercise(&self) -> Result<(), String> {
        let deadline = Instant::now() + TIMEOUT;
        while !self
            .kcat(MILENA, &["-L"], "")
            .is_ok_and(|output| output.contains(" 2 brokers:"))
        {
            if Instant::now() > deadline {
                return Err(retriable::timeout("the nodes do not find each other"));
            }
            std::thread::sleep(Duration::from_millis(200));
        }
        let numbers: Vec<String> = (1..=LINES).map(|n| n.to_string()).collect();
        let input = numbers.join("\n") + "\n";
        for (topic, leaders) in [("java", "1:2"), ("librdkafka", "2:1")] {
            self.java(
                "kafka-topics",
                MILENA,
                &[
                    "--create",
                    "--topic",
                    topic,
                    "--replica-assignment",
                    leaders,
                ],
                "",
            )?;
        }
        // Produce through one node and consume through the other.
        self.java(
            "kafka-console-producer",
            MILENA,
            &["--topic", "java"],
            &input,
        )?;
        let count = LINES.to_string();
        let read = [
            "--topic",
            "java",
            "--from-beginning",
            "--timeout-ms",
            "30000",
            "--max-messages",
            &count,
        ];
        let java_output = self.java("kafka-console-consumer", KAFKA, &read, "")?;
        self.kcat(KAFKA, &["-P", "-t", "librdkafka", "-p", "0"], &input)?;
        let read = [
            "-C",
            "-t",
            "librdkafka",
            "-p",
            "0",
            "-o",
            "beginning",
            "-e",
            "-q",
        ];
        let kcat_output = self.kcat(MILENA, &read, "")?;
        if java_output != input || kcat_output != input {
            return Err("other records were read than written".into());
        }
        if self.python("java")? != "by python\n" {
            return Err("kafka-python reads another record than it wrote".into());
        }
        self.wait_for_replicas(deadline)
    }

    /// Waits until each node has replicated the other's partitions over TLS.
    fn wait_for_replicas(&self, deadline: Instant) -> Result<(), String> {
        loop {
            let described = self.java(
                "kafka-topics",
                MILENA,
                &["--describe", "--topic", "java,librdkafka"],
                "",
            )?;
            if described.contains("Isr: 1,2") && described.contains("Isr: 2,1") {
                return Ok(());
            }
            if Instant::now() > deadline {
                return Err(retriable::timeout(format!(
                    "a replica does not follow:\n{described}"
                )));
            }
        }
    }

    /// Runs an Apache Kafka tool against one of the nodes.
    fn java(&self, name: &str, node: u16, args: &[&str], input: &str) -> Result<String, String> {
        let mut tool = java::tool(name, java::KAFKA)?;
        tool.args(["--bootstrap-server", &self.address(node)]);
        tool.arg("--command-config")
            .arg(self.root.path().join("client.properties"));
        tool.args(args);
        run_program(tool, input)
    }

    /// Produces and consumes with kafka-python, and returns the consumed records.
    fn python(&self, topic: &str) -> Result<String, String> {
        let (python, source) = kafka_python::installed()?;
        let mut python = Command::new(python);
        python.env("PYTHONPATH", source);
        python.arg(java::root().join("dev/interop/python/over_tls.py"));
        python.arg(self.address(MILENA));
        python.arg(topic).arg(self.root.path());
        run_program(python, "")
    }

    fn kcat(&self, node: u16, args: &[&str], input: &str) -> Result<String, String> {
        let mut kcat = Command::new("timeout");
        kcat.args([TIMEOUT_SECONDS, "kcat", "-b", &self.address(node)]);
        kcat.args(["-X", "security.protocol=ssl"]);
        for (key, file) in [
            ("ssl.ca.location", "ca.pem"),
            ("ssl.certificate.location", "client.crt"),
            ("ssl.key.location", "client.key"),
        ] {
            let file = self.root.path().join(file);
            kcat.args(["-X", &format!("{key}={}", file.display())]);
        }
        kcat.args(args);
        run_program(kcat, input)
    }
}

/// Runs a program with this input and returns its output.
pub fn run_program(mut program: Command, input: &str) -> Result<String, String> {
    program
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = program.spawn().map_err(|e| format!("{program:?}: {e}"))?;
    if let Some(mut stdin) = child.stdin.take() {
        // If the program does not read its input, its exit status explains why.
        let _ = stdin.write_all(input.as_bytes());
    }
    let output = child.wait_with_output().map_err(|e| e.to_string())?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        let reason = String::from_utf8_lossy(&output.stderr);
        Err(format!("{program:?}: {reason}"))
    }
}
