//! The same upgrade and rollback with TLS, separate controllers and a bucket in MinIO. After each round, the previous
//! release restores a copy from the bucket, and reads its backup and its tiered records.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::release_name;
use crate::parts::quorum::cluster::{Cluster, Roles, Voters, run_tool, tool, tool_with_input};
use crate::parts::replace::{
    self, Load, NODES, PLAIN, PROGRESS_RECORDS, PROPERTIES, TRANSACTIONAL, Workload,
};
use crate::parts::server::{End, Vendor};
use crate::parts::tiered::stores::{Minio, minio};

const CONTROLLERS: [u16; 3] = [4, 5, 6];
/// A compacted topic, which only a backup contains. It gets one record in each round.
const TABLE: &str = "table";
const TIERED: &str = "remote.storage.enable=true,segment.ms=3000,local.retention.ms=1000";
const FREQUENT_UPLOADS: &str = "\
log.initial.task.delay.ms=0
log.retention.check.interval.ms=1000
remote.log.manager.task.interval.ms=1000
remote.storage.backup.interval.ms=3000
rlmm.config.remote.log.metadata.topic.num.partitions=3
";
/// Only the tools that inspect the brokers use the plaintext listener.
const LISTENERS: &str = "\
listener.security.protocol.map=CONTROLLER:SSL,TLS:SSL,PLAINTEXT:PLAINTEXT
inter.broker.listener.name=TLS
ssl.client.auth=required
";

struct Upgrade<'a> {
    cluster: Cluster,
    previous: &'a Path,
    /// The properties for the bucket.
    store: String,
    /// The path of the properties for TLS clients.
    client_config: String,
    /// The values in [`TABLE`], one on each line.
    table: String,
}

pub fn run(previous: &Path) -> Result<(), String> {
    let dir = milena_testkit::temp_dir();
    let [store_port, tls_ports @ ..] = milena_testkit::free_ports::<4>();
    let store = minio(&["properties", &store_port.to_string()])?;
    let tls = create_certificate(dir.path())?;
    let client_config = format!("{}/client.properties", dir.path().display());
    fs::write(&client_config, format!("security.protocol=SSL\n{tls}"))
        .map_err(|e| e.to_string())?;
    let brokers = NODES.map(|id| (id, Vendor::Milena, Roles::Broker));
    let controllers = CONTROLLERS.map(|id| (id, Vendor::Milena, Roles::Controller));
    let properties = [PROPERTIES, FREQUENT_UPLOADS, LISTENERS, &tls, &store].concat();
    let mut cluster = Cluster::new(true, &[brokers, controllers].concat()).with(properties);
    let addresses = tls_ports.map(|port| format!("127.0.0.1:{port}"));
    for (id, address) in NODES.into_iter().zip(&addresses) {
        let listeners = format!(
            "listeners=PLAINTEXT://{},TLS://{address}\n",
            cluster.broker(id)
        );
        cluster.add_properties(id, &listeners);
    }
    let _minio = Minio::start(&cluster, dir.path(), store_port)?;
    let mut upgrade = Upgrade {
        cluster,
        previous,
        store,
        client_config,
        table: String::new(),
    };
    let result = upgrade.run(&addresses.join(","));
    result.map_err(|reason| upgrade.cluster.report(&reason))
}

/// Returns the properties with which nodes and clients both present and trust the certificate.
fn create_certificate(dir: &Path) -> Result<String, String> {
    let script = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=kafka \
        -addext subjectAltName=IP:127.0.0.1 -keyout both.pem -out trusted.pem && cat trusted.pem >> both.pem";
    let output = Command::new("sh")
        .args(["-c", script])
        .current_dir(dir)
        .output();
    let output = output.map_err(|e| format!("sh: {e}"))?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into_owned());
    }
    let dir = dir.display();
    Ok(format!(
        "ssl.keystore.type=PEM\nssl.keystore.location={dir}/both.pem\n\
        ssl.truststore.type=PEM\nssl.truststore.location={dir}/trusted.pem\n"
    ))
}

impl Upgrade<'_> {
    fn run(&mut self, bootstrap: &str) -> Result<(), String> {
        self.start()?;
        let mut workload = Workload::connect(bootstrap, Some(&self.client_config), &Load::small())?;
        workload.wait_for_progress(PROGRESS_RECORDS)?;
        self.check_bucket()?;
        // Each release's brokers meet the other's controllers.
        let controllers_first = [CONTROLLERS, NODES].concat();
        for end in [End::Clean, End::Killed] {
            for binary in [None, Some(self.previous)] {
                for &id in &controllers_first {
                    self.cluster.set_binary(id, binary);
                    self.restart(id, end)?;
                    workload.wait_for_progress(PROGRESS_RECORDS)?;
                }
                let progress = workload.request("progress")?;
                println!(
                    "    all nodes run {} ({end:?}): {progress}",
                    release_name(binary)
                );
                self.check_bucket()?;
            }
        }
        // The clients read everything again, most of it from the bucket.
        println!("    {}", workload.end()?);
        Ok(())
    }

    fn start(&mut self) -> Result<(), String> {
        let cluster = &mut self.cluster;
        for id in CONTROLLERS.into_iter().chain(NODES) {
            cluster.set_binary(id, Some(self.previous));
            cluster.format(id, Voters::Static)?;
            cluster.launch(id)?;
        }
        cluster.wait_alive(1, &NODES)?;
        for (topic, partitions, configs) in [
            (PLAIN, 3, TIERED),
            (TRANSACTIONAL, 2, TIERED),
            (TABLE, 1, "cleanup.policy=compact"),
        ] {
            let configs = configs.replace(',', " --config ");
            let flags = format!(
                "--create --partitions {partitions} --replication-factor 3 --config {configs}"
            );
            topic_tool(cluster, "kafka-topics", topic, &flags, "")?;
        }
        Ok(())
    }

    fn restart(&mut self, id: u16, end: End) -> Result<(), String> {
        if NODES.contains(&id) {
            return replace::restart(&mut self.cluster, id, end);
        }
        self.cluster.end(id, end)?;
        self.cluster.launch(id)?;
        // The request goes through the restarted node, because the others may still list its former process.
        let address = self.cluster.controller(id);
        let connection = [
            "--bootstrap-controller",
            &address,
            "--command-config",
            &self.client_config,
        ];
        let args = [&connection[..], &["describe", "--status"]].concat();
        self.cluster.until("all voters have caught up", || {
            let status = tool("kafka-metadata-quorum", &args)?;
            let lag = status
                .lines()
                .find_map(|line| line.strip_prefix("MaxFollowerLag:"));
            Ok((lag.map(str::trim) == Some("0")).then_some(()))
        })
    }

    /// Checks that the running release uploads and backs up new records, and that the previous one can restore them.
    fn check_bucket(&mut self) -> Result<(), String> {
        let round = self.table.lines().count();
        let record = format!("{round}\t{round}\n");
        topic_tool(
            &self.cluster,
            "kafka-console-producer",
            TABLE,
            "--reader-property parse.key=true",
            &record,
        )?;
        self.table += &format!("{round}\n");
        let cluster = &self.cluster;
        let tiered_records = offset_sum(cluster, PLAIN, "latest")?;
        let transactional_records = offset_sum(cluster, TRANSACTIONAL, "latest")?;
        for (topic, end) in [
            (PLAIN, tiered_records),
            (TRANSACTIONAL, transactional_records),
        ] {
            cluster.until("only the bucket has these records", || {
                Ok((offset_sum(cluster, topic, "earliest-local")? >= end).then_some(()))
            })?;
        }
        let copy = cluster.until("a backup has the table's last record", || {
            let copy = self.restore()?;
            let is_recent = offset_sum(&copy, TABLE, "latest")? > round;
            Ok(is_recent.then_some(copy))
        })?;
        let table = read(&copy, TABLE, round + 1)?;
        let records = read(&copy, PLAIN, tiered_records)?.lines().count();
        if table != self.table || records != tiered_records {
            return Err(copy.report(&format!(
                "the copy has the table {table:?}, and {records} of {tiered_records} tiered records"
            )));
        }
        println!("    the previous release has restored the table and {records} tiered records");
        Ok(())
    }

    /// Starts a read-only copy with one node of the previous release.
    fn restore(&self) -> Result<Cluster, String> {
        let properties = format!(
            "{}remote.storage.read.only=true\ngroup.initial.rebalance.delay.ms=0\n",
            self.store
        );
        let mut copy = Cluster::new(false, &[(1, Vendor::Milena, Roles::Both)]).with(properties);
        copy.set_binary(1, Some(self.previous));
        let config = copy.write_properties(1)?.display().to_string();
        run_tool(
            self.previous,
            "restore",
            &["--config", &config, "--read-only", "--brokers", "1"],
            "",
        )?;
        copy.launch(1)?;
        copy.wait_for_leader(1, TABLE, "1", "1")?;
        Ok(copy)
    }
}

fn offset_sum(cluster: &Cluster, topic: &str, time: &str) -> Result<usize, String> {
    let lines = topic_tool(
        cluster,
        "kafka-get-offsets",
        topic,
        &format!("--time {time}"),
        "",
    )?;
    let offset = |line: &str| line.rsplit(':').next()?.parse::<usize>().ok();
    let sum: Option<usize> = lines.lines().map(offset).sum();
    sum.ok_or(lines)
}

fn read(cluster: &Cluster, topic: &str, count: usize) -> Result<String, String> {
    let flags = format!("--from-beginning --max-messages {count} --timeout-ms 60000");
    topic_tool(cluster, "kafka-console-consumer", topic, &flags, "")
}

fn topic_tool(
    cluster: &Cluster,
    name: &str,
    topic: &str,
    flags: &str,
    input: &str,
) -> Result<String, String> {
    let broker = cluster.broker(1);
    let mut args = vec!["--bootstrap-server", &broker, "--topic", topic];
    args.extend(flags.split(' '));
    tool_with_input(name, &args, input)
}
