//! A tiered topic with one partition, and the records that it must contain.

use milena_base::list_offsets::{EARLIEST_LOCAL, LATEST, LATEST_TIERED};

use super::super::quorum::cluster::{Cluster, tool, tool_with_input};

/// Enough records for several chunks.
const RECORDS: usize = 400;

pub struct Topic {
    pub name: &'static str,
    pub leader: u16,
    /// The values of all records, including aborted ones.
    pub values: Vec<String>,
}

impl Topic {
    pub fn new(name: &'static str, leader: u16) -> Topic {
        Topic {
            name,
            leader,
            values: Vec::new(),
        }
    }

    /// Runs a tool on this topic. `flags` are separated by spaces.
    pub fn tool(&self, cluster: &Cluster, name: &str, flags: &str) -> Result<String, String> {
        self.tool_with_input(cluster, name, flags, "")
    }

    fn tool_with_input(
        &self,
        cluster: &Cluster,
        name: &str,
        flags: &str,
        input: &str,
    ) -> Result<String, String> {
        let server = cluster.broker(self.leader);
        let mut args = vec!["--bootstrap-server", &server, "--topic", self.name];
        args.extend(flags.split_whitespace());
        tool_with_input(name, &args, input)
    }

    /// The short local retention rolls, uploads and deletes the active segment soon after each write.
    pub fn create(&self, cluster: &Cluster, replicas: &str) -> Result<(), String> {
        let configs = "--config remote.storage.enable=true --config local.retention.ms=500";
        let flags = format!("--create --replica-assignment {replicas} {configs}");
        self.tool(cluster, "kafka-topics", &flags).map(drop)
    }

    pub fn append(&mut self, cluster: &Cluster) -> Result<(), String> {
        let (first, vendor) = (self.values.len(), cluster.vendor(self.leader));
        let value =
            |at: usize| format!("{vendor:?}-{at}-{}", format!("{:x}", at * 7919).repeat(30));
        self.values.extend((first..first + RECORDS).map(value));
        let lines = self.values[first..].join("\n") + "\n";
        let flags = "--producer-property acks=all";
        self.tool_with_input(cluster, "kafka-console-producer", flags, &lines)
            .map(drop)
    }

    /// Appends records, waits until the leader has none of the topic's records on its disk, and reads all of them.
    pub fn append_and_read(&mut self, cluster: &Cluster) -> Result<(), String> {
        self.append(cluster)?;
        self.wait_only_remote(cluster)?;
        self.read(cluster)
    }

    pub fn wait_only_remote(&self, cluster: &Cluster) -> Result<(), String> {
        cluster.until(&format!("{} is only remote", self.name), || {
            let local = self.offset(cluster, EARLIEST_LOCAL)?;
            let tiered = self.offset(cluster, LATEST_TIERED)?;
            let end = self.offset(cluster, LATEST)?;
            if local == end && tiered == end - 1 {
                Ok(Some(()))
            } else {
                Err(format!(
                    "local start {local}, highest remote offset {tiered}, end {end}"
                ))
            }
        })
    }

    /// Returns the result of ListOffsets, which is -1 if there is no such offset.
    pub fn offset(&self, cluster: &Cluster, time: i64) -> Result<i64, String> {
        let listed = self.tool(cluster, "kafka-get-offsets", &format!("--time {time}"))?;
        match listed.trim().rsplit(':').next() {
            None | Some("") => Ok(-1),
            Some(offset) => offset.parse().map_err(|_| listed.clone()),
        }
    }

    /// Checks the records with both isolation levels.
    pub fn read(&self, cluster: &Cluster) -> Result<(), String> {
        for isolation in ["read_uncommitted", "read_committed"] {
            let is_visible =
                |value: &&str| isolation == "read_uncommitted" || !value.starts_with("aborted");
            let expected: Vec<&str> = self
                .values
                .iter()
                .map(String::as_str)
                .filter(is_visible)
                .collect();
            let flags = format!(
                "--partition 0 --offset earliest --timeout-ms 60000 --isolation-level {isolation} --max-messages {}",
                expected.len()
            );
            let out = self.tool(cluster, "kafka-console-consumer", &flags)?;
            let actual: Vec<&str> = out.lines().collect();
            if actual != expected {
                let same = actual
                    .iter()
                    .zip(&expected)
                    .take_while(|(a, b)| a == b)
                    .count();
                return Err(format!(
                    "{} with {isolation}: record {same} is {:?} and not {:?}",
                    self.name,
                    actual.get(same),
                    expected.get(same)
                ));
            }
        }
        Ok(())
    }

    /// Reassigns the partition and waits until the replicas are in sync and the first one is the leader.
    pub fn reassign(&mut self, cluster: &Cluster, replicas: &[u16]) -> Result<(), String> {
        let plan = serde_json::json!({
            "version": 1,
            "partitions": [{"topic": self.name, "partition": 0, "replicas": replicas}],
        });
        let path = cluster.properties(self.leader).with_extension("json");
        std::fs::write(&path, plan.to_string()).map_err(|e| e.to_string())?;
        let (server, path) = (cluster.broker(self.leader), path.display().to_string());
        let args = [
            "--bootstrap-server",
            &server,
            "--execute",
            "--additional",
            "--reassignment-json-file",
            &path,
        ];
        tool("kafka-reassign-partitions", &args)?;
        let mut isr: Vec<String> = replicas.iter().map(u16::to_string).collect();
        isr.sort();
        self.leader = replicas[0];
        cluster.wait_for_leader(
            self.leader,
            self.name,
            &self.leader.to_string(),
            &isr.join(","),
        )
    }
}
