//! Runs Kafka Streams, Kafka Connect, Spring's retry topics and dead letters under the topic policy of the manual.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::quorum::cluster::{Cluster, Roles, Voters, tool};
use super::server::Vendor;
use super::{java, python, retriable};

const MANUAL: &str = "docs/security/shared-cluster.md";
/// The latest release with Connect's file connector.
const RELEASE: &str = "4.3.1";
const NODES: [u16; 3] = [1, 2, 3];
const PROPERTIES: &str = "\
offsets.topic.replication.factor=3
share.coordinator.state.topic.num.partitions=1
group.initial.rebalance.delay.ms=0
errors.deadletterqueue.auto.create.topics.enable=true
broker.session.timeout.ms=18000
replica.lag.time.max.ms=30000
";

pub fn run() -> Result<(), String> {
    java::check_prerequisites()?;
    let dir = milena_testkit::temp_dir();
    let classpath = compile(dir.path())?;
    let manual = fs::read_to_string(java::root().join(MANUAL))
        .map_err(|error| format!("{MANUAL}: {error}"))?;
    let cluster = start(&manual)?;
    set_policy(&cluster, &manual, dir.path())?;
    let mut program = java::jvm(&classpath, "ManualPolicy");
    python::run(program.arg(cluster.broker(1)).arg(dir.path()))
        .map_err(|reason| cluster.report(&reason))
}

/// Returns the class path.
fn compile(dir: &Path) -> Result<String, String> {
    let sources = java::root().join("dev/interop/policy");
    let mut maven = Command::new("mvn");
    maven
        .args(["-q", "-B", "dependency:copy-dependencies", "-f"])
        .arg(sources.join("pom.xml"));
    maven.arg(format!("-DoutputDirectory={}", dir.display()));
    python::run(&mut maven).map_err(retriable::setup)?;
    let classpath = format!("{0}:{0}/*:{1}", dir.display(), java::classpath(RELEASE)?);
    let mut javac = Command::new("javac");
    javac.args([
        "-proc:none",
        "-Xlint:all,-path,-classfile,-try",
        "-Werror",
        "-cp",
        &classpath,
    ]);
    python::run(
        javac
            .arg("-d")
            .arg(dir)
            .arg(sources.join("ManualPolicy.java")),
    )?;
    Ok(classpath)
}

fn start(manual: &str) -> Result<Cluster, String> {
    let defaults = Vec::from_iter(manual.lines().filter(|line| line.starts_with("default.")));
    let nodes = NODES.map(|id| (id, Vendor::Milena, Roles::Both));
    let mut cluster =
        Cluster::new(true, &nodes).with(format!("{PROPERTIES}{}", defaults.join("\n")));
    for id in NODES {
        cluster.format(id, Voters::Static)?;
        cluster.launch(id)?;
    }
    cluster.wait_alive(1, &NODES)?;
    Ok(cluster)
}

fn set_policy(cluster: &Cluster, manual: &str, dir: &Path) -> Result<(), String> {
    let mut blocks = manual
        .split("```")
        .filter_map(|it| it.strip_prefix("properties\n"));
    let policy = blocks
        .find(|it| it.contains("topic.policy."))
        .ok_or("the manual has no policy")?;
    let file = dir.join("policy.properties").display().to_string();
    fs::write(&file, policy).map_err(|error| format!("{file}: {error}"))?;
    let broker = cluster.broker(1);
    let arguments = [
        "--bootstrap-server",
        &broker,
        "--alter",
        "--broker-defaults",
        "--add-config-file",
        &file,
    ];
    tool("kafka-configs", &arguments).map(drop)
}
