//! Apache Kafka 4 on the directories of a broker with ZooKeeper: `kafka-storage format --from-zookeeper` prepares them.

use std::fs;

use super::{OldBroker, populate};
use crate::parts::java;
use crate::parts::server::{End, Server, Vendor, command_of};
use crate::parts::zookeeper::{NEW, ZooKeeper, tool, wait};

pub fn run() -> Result<(), String> {
    let temp_dir = milena_testkit::temp_dir();
    let mut zookeeper = ZooKeeper::start_in(NEW, temp_dir.path().join("zookeeper"))?;
    let connect = format!("127.0.0.1:{}", zookeeper.port);
    let dir = temp_dir.path().join("node");
    let keys = format!(
        "log.dirs={}\noffsets.topic.replication.factor=1\ntransaction.state.log.replication.factor=1\n",
        dir.join("data").display()
    );
    let mut old = OldBroker::start("3.9.2", &dir, 1, &connect, &keys)?;
    let at = old.address();
    populate(&at)?;
    old.stop()?;

    let [controller] = milena_testkit::free_ports();
    let file = dir.join("kraft.properties");
    let text = format!(
        "process.roles=broker,controller\nnode.id=1\nlisteners=PLAINTEXT://{at},CONTROLLER://127.0.0.1:{controller}\n\
         controller.listener.names=CONTROLLER\ncontroller.quorum.bootstrap.servers=127.0.0.1:{controller}\n\
         zookeeper.connect={connect}\n{keys}"
    );
    fs::write(&file, text).map_err(|e| e.to_string())?;
    let args = ["kafka-storage", "format", "--from-zookeeper"];
    let extra = ["--standalone", "-c", &file.display().to_string()];
    let output = tool(&[&args[..], &extra].concat())?;
    zookeeper.kill()?;

    let command = command_of(java::KAFKA, Vendor::Kafka, &file)?;
    let new = Server::spawn(Vendor::Kafka, command, old.port, &dir.join("new.log"))?;
    let result = check_migrated(&at, &output);
    result.map_err(|reason| format!("{reason}\n{}", new.log_tail()))?;
    println!("  Apache Kafka 4 goes on where 3.9.2 stopped");
    new.end(End::Clean)
}

fn check_migrated(at: &str, format_output: &str) -> Result<(), String> {
    let server_args = ["--bootstrap-server", at];
    let read = ["kafka-console-consumer", "--topic", "plain"];
    let all = ["--from-beginning", "--max-messages", "301"];
    let committed = ["--isolation-level", "read_committed"];
    let timeout_args = ["--timeout-ms", "60000"];
    let read = tool(&[&read[..], &all, &committed, &timeout_args, &server_args].concat())?;
    if read.lines().count() != 301 {
        return Err(format!("{} of 301 records", read.lines().count()));
    }
    wait("the group's offset is there", || {
        let describe = ["kafka-consumer-groups", "--describe", "--group", "g"];
        let format_output = tool(&[&describe[..], &server_args].concat()).unwrap_or_default();
        let rows = format_output.lines().filter(|line| line.contains("plain"));
        let offsets = rows.filter_map(|row| row.split_whitespace().nth(3)?.parse::<u32>().ok());
        offsets.sum::<u32>() == 100
    })?;
    // Follow the tool's printed instructions verbatim.
    let line = format_output
        .lines()
        .find(|line| line.contains("kafka-features.sh"));
    let line =
        line.ok_or_else(|| format!("eligible leader replicas are not named: {format_output}"))?;
    let line = line.replace("kafka-features.sh", "kafka-features");
    let line = line.replace("HOST:PORT", at);
    let args: Vec<&str> = line.split_whitespace().collect();
    tool(&args).map(drop)
}
