//! Runs a cluster with an Apache Kafka controller and one broker of each implementation. Milena-specific keys on a
//! topic must not block changes to its other keys, and `milena doctor` must find the cluster's problems.

use std::process::Command;

use super::quorum::cluster::{Cluster, Roles, Voters, tool};
use super::server::{End, Vendor, milena};

const KAFKA: u16 = 1;
const MILENA: u16 = 2;
const MILENA_CONFIG: &str = "retention.on.full=true";

pub fn run() -> Result<(), String> {
    let mut cluster = Cluster::new(
        true,
        &[
            (KAFKA, Vendor::Kafka, Roles::Both),
            (MILENA, Vendor::Milena, Roles::Broker),
        ],
    )
    .with(
        "transaction.state.log.replication.factor=1\nshare.coordinator.state.topic.replication.factor=1\n",
    );
    for id in [KAFKA, MILENA] {
        cluster.format(id, Voters::Static)?;
        cluster.launch(id)?;
    }
    cluster.wait_alive(MILENA, &[KAFKA, MILENA])?;
    let result = check_milena_keys(&cluster).and_then(|()| check_findings(&mut cluster));
    result.map_err(|reason| cluster.report(&reason))?;
    cluster.end(KAFKA, End::Killed)
}

fn check_milena_keys(cluster: &Cluster) -> Result<(), String> {
    let (kafka, milena) = (cluster.broker(KAFKA), cluster.broker(MILENA));
    let create = [
        "--bootstrap-server",
        &milena,
        "--create",
        "--topic",
        "ring",
        "--replication-factor",
        "2",
        "--config",
        MILENA_CONFIG,
    ];
    tool("kafka-topics", &create)?;
    let configs = |server: &str, args: &[&str]| {
        let all = [&["--bootstrap-server", server, "--topic", "ring"], args].concat();
        tool("kafka-configs", &all)
    };
    // Apache Kafka's controller alters the other keys, regardless of which broker receives the request.
    configs(&kafka, &["--alter", "--add-config", "retention.ms=77777"])?;
    configs(
        &milena,
        &[
            "--alter",
            "--add-config",
            "segment.ms=66666,retention.on.full=false",
        ],
    )?;
    configs(&milena, &["--alter", "--add-config", MILENA_CONFIG])?;
    cluster.until("the topic has all its keys", || {
        let output = configs(&milena, &["--describe"])?;
        let all = [
            "retention.ms=77777 ",
            "segment.ms=66666 ",
            "retention.on.full=true ",
        ];
        if all.iter().all(|key| output.contains(key)) {
            Ok(Some(()))
        } else {
            Err(output)
        }
    })?;
    println!("  {MILENA_CONFIG} at a topic, and Apache Kafka's controller changes its other keys");
    Ok(())
}

fn check_findings(cluster: &mut Cluster) -> Result<(), String> {
    let server = cluster.broker(KAFKA);
    let expect_finding = |cluster: &Cluster, text: &str| {
        cluster.until(&format!("the doctor says {text:?}"), || {
            let output = doctor(&server)?;
            if output.contains(text) {
                Ok(Some(output))
            } else {
                Err(output)
            }
        })
    };
    let output = expect_finding(cluster, "checked 2 brokers")?;
    // Ignore the disk usage of the test machine.
    let problem = output
        .lines()
        .find(|line| line.starts_with("PROBLEM") && !line.contains(" left "));
    if let Some(problem) = problem {
        return Err(format!("a cluster that is well: {problem}"));
    }
    expect_finding(cluster, "The cluster has 1 controller")?;
    cluster.end(MILENA, End::Killed)?;
    expect_finding(cluster, "Broker 2 is fenced")?;
    expect_finding(cluster, "1 partition (ring-0) has only one in-sync replica")?;
    println!(
        "  the doctor finds a lone controller, a broker that is gone, and what that leaves behind"
    );
    Ok(())
}

fn doctor(server: &str) -> Result<String, String> {
    let mut command = Command::new(milena()?);
    let output = command
        .args(["doctor", "--bootstrap-server", server])
        .output();
    let output = output.map_err(|e| e.to_string())?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
