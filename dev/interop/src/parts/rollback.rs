//! Rolls migrated clusters back from Milena to ZooKeeper mode. The old brokers must have all data written in between.

use std::path::Path;

use super::takeover::{OldBroker, produce, start_all};
use super::tool_host::ToolHost;
use super::zookeeper::{OLD, ZooKeeper, tool};

pub fn run() -> Result<(), String> {
    migrate_and_roll_back("2.5.0", 1)
}

pub fn run_long() -> Result<(), String> {
    migrate_and_roll_back("2.5.0", 3)?;
    migrate_and_roll_back("3.9.2", 1)?;
    migrate_and_roll_back("1.0.2", 1)
}

fn migrate_and_roll_back(version: &'static str, brokers: i32) -> Result<(), String> {
    let temp_dir = milena_testkit::temp_dir();
    let zookeeper = ZooKeeper::start_in(OLD, temp_dir.path().join("zookeeper"))?;
    let connect = format!("127.0.0.1:{}", zookeeper.port);
    // A 1.0 broker needs older tools.
    let is_oldest = version == "1.0.2";
    let tools = if is_oldest { "2.5.0" } else { version };
    let mut nodes = prepare_brokers(temp_dir.path(), brokers, &connect)?;
    start_all(version, &mut nodes)?;
    let at = nodes[0].address();
    let mut old_tools = ToolHost::start(tools)?;
    let replication_factor = brokers.to_string();
    let server_args = [
        "--bootstrap-server",
        &*at,
        "--replication-factor",
        &replication_factor,
    ];
    let mut old_server_args = server_args;
    if is_oldest {
        (old_server_args[0], old_server_args[1]) = ("--zookeeper", &connect);
    }
    for topic in ["plain", "paid"] {
        let create = ["--create", "--topic", topic, "--partitions", "2"];
        old_tools.ok(
            "kafka-topics",
            &[&create[..], &old_server_args].concat(),
            "",
        )?;
    }
    produce(&at, "plain", 0..300)?;
    read_some(&at, "g")?;
    transact(&at)?;
    nodes.iter_mut().rev().try_for_each(OldBroker::stop)?;

    nodes.iter_mut().try_for_each(OldBroker::start_milena)?;
    nodes.iter().try_for_each(OldBroker::wait_until_serving)?;
    produce(&at, "plain", 300..400)?;
    read_some(&at, "g")?;
    read_some(&at, "new")?;
    transact(&at)?;
    let create = ["kafka-topics", "--create", "--topic", "later"];
    tool(&[&create[..], &server_args].concat())?;
    produce(&at, "later", 0..10)?;
    nodes.iter_mut().try_for_each(OldBroker::stop)?;

    roll_back(&nodes)?;
    start_all(version, &mut nodes)?;
    check(&at, &mut old_tools)?;
    transact(&at)?;
    println!("  {version}: records, offsets and transactions of both times are there");
    // Brokers before 2.8 rewrite the topic's znode without the topic id.
    let alter = ["--alter", "--topic", "later", "--partitions", "2"];
    old_tools.ok(
        "kafka-topics",
        &[&alter[..], &old_server_args[..2]].concat(),
        "",
    )?;
    nodes.iter_mut().rev().try_for_each(OldBroker::stop)?;
    migrate_again(&mut nodes)
}

fn prepare_brokers(root: &Path, brokers: i32, connect: &str) -> Result<Vec<OldBroker>, String> {
    let mut nodes = Vec::new();
    for id in 1..=brokers {
        let dir = root.join(id.to_string());
        let extra = format!(
            "log.dirs={0}/a,{0}/b\noffsets.topic.replication.factor={brokers}\n\
             transaction.state.log.replication.factor={brokers}",
            dir.display()
        );
        nodes.push(OldBroker::prepare(&dir, id, connect, &extra)?);
    }
    Ok(nodes)
}

fn roll_back(nodes: &[OldBroker]) -> Result<(), String> {
    let mut output = String::new();
    for node in nodes {
        let file = node.dir.join("server.properties").display().to_string();
        output = tool(&["kafka-storage", "back-to-zookeeper", "-c", &file])?;
    }
    if !output.contains("The rollback is complete") {
        return Err(format!("the old brokers may not start: {output}"));
    }
    Ok(())
}

/// A second migration keeps the topic that was created after the first.
fn migrate_again(nodes: &mut [OldBroker]) -> Result<(), String> {
    nodes.iter_mut().try_for_each(OldBroker::start_milena)?;
    nodes.iter().try_for_each(OldBroker::wait_until_serving)?;
    let read = [
        "kafka-console-consumer",
        "--topic",
        "later",
        "--from-beginning",
    ];
    let all = ["--max-messages", "10", "--timeout-ms", "60000"];
    let output = tool(
        &[
            &read[..],
            &all,
            &["--bootstrap-server", &nodes[0].address()],
        ]
        .concat(),
    )?;
    if output.lines().count() >= 10 {
        nodes.iter_mut().try_for_each(OldBroker::stop)
    } else {
        Err(format!(
            "records are missing after a second take-over: {output}"
        ))
    }
}

fn read_some(at: &str, group: &str) -> Result<(), String> {
    let read = ["kafka-console-consumer", "--topic", "plain", "--group"];
    let limit_args = ["--from-beginning", "--max-messages", "100"];
    tool(
        &[
            &read[..],
            &[group],
            &limit_args,
            &["--bootstrap-server", at],
        ]
        .concat(),
    )
    .map(drop)
}

/// Writes one record in a transaction, always with the same producer. It uses a separate topic, because a marker takes
/// an offset and the groups' offsets must equal the number of records read.
fn transact(at: &str) -> Result<(), String> {
    let bootstrap = format!("bootstrap.servers={at}");
    let perf = ["kafka-producer-perf-test", "--topic", "paid"];
    let record_args = ["--num-records", "1", "--record-size", "9"];
    let txn_args = ["--throughput", "-1", "--transactional-id", "t"];
    let bootstrap_args = ["--command-property", &bootstrap];
    let output = tool(&[&perf[..], &record_args, &txn_args, &bootstrap_args].concat())?;
    if output.contains("1 records sent") {
        Ok(())
    } else {
        Err(format!("no transaction: {output}"))
    }
}

/// Checks the state that the old brokers report.
fn check(at: &str, old_tools: &mut ToolHost) -> Result<(), String> {
    let server_args = ["--bootstrap-server", at];
    let deadline = std::time::Instant::now() + std::time::Duration::from_mins(3);
    for (group, expected) in [("g", 200), ("new", 100)] {
        loop {
            let args = [&server_args[..], &["--describe", "--group", group]].concat();
            let output = old_tools.run("kafka-consumer-groups", &args, "")?;
            let rows = output.out.lines().filter(|line| line.contains("plain"));
            let offsets =
                rows.filter_map(|line| line.split_whitespace().nth(3)?.parse::<u32>().ok());
            let sum: u32 = offsets.sum();
            if sum == expected {
                break;
            }
            if std::time::Instant::now() > deadline {
                return Err(format!("{group} is at {sum}: {}{}", output.out, output.err));
            }
        }
    }
    for (topic, expected) in [("plain", 400), ("paid", 2), ("later", 10)] {
        let max_messages = expected.to_string();
        let args = ["--topic", topic, "--from-beginning", "--max-messages"];
        let args = [
            &server_args[..],
            &args,
            &[&max_messages, "--timeout-ms", "60000"],
        ]
        .concat();
        let committed = ["--isolation-level", "read_committed"];
        let args = [&args[..], &committed].concat();
        let output = old_tools.run("kafka-console-consumer", &args, "")?.out;
        let count = output.lines().count();
        if count != expected {
            return Err(format!(
                "{count} of {expected} records of {topic}: {output}"
            ));
        }
    }
    Ok(())
}
