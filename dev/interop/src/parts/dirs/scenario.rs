//! The successive runs on one directory: the data that each writes and the next must return.

use std::collections::BTreeSet;
use std::fs;

use super::dump;
use crate::parts::node_dir::NodeDir;
use crate::parts::server::{End, Server, Vendor, command_of};
use crate::parts::tool_host::ToolHost;

const CODECS: &[&str] = &["none", "gzip", "snappy", "lz4", "zstd"];
/// A topic with one partition and several segments, whose oldest records are deleted gradually.
const SEGMENTS: &str = "segments";
/// The broker recompresses it and sets its timestamp.
const CONVERTED: &str = "converted";
const GROUP: &str = "readers";
/// Records per run and topic. Those of `segments` are 1 KiB each, in segments of 1 MiB.
const RECORDS: usize = 40;
const LONG_RECORDS: usize = 1500;
/// The number of records that the group reads per run, out of `RECORDS` for each codec.
const GROUP_READS: usize = 130;
const DELETED: usize = 1100;

pub struct Scenario<'a> {
    node_dir: &'a NodeDir,
    tools: &'a mut ToolHost,
    pub run_number: usize,
    /// Values that consumers must get.
    written: BTreeSet<String>,
    /// Values that the group has read.
    group_read: BTreeSet<String>,
    /// The log start offset of `segments`.
    deleted: usize,
    /// The state that the previous run reported before it stopped.
    state: Option<ClusterState>,
}

/// The cluster state as the tools print it, in sorted lines.
#[derive(Debug, PartialEq, Eq)]
struct ClusterState {
    /// With partition, offset, timestamp, headers and key.
    records: Vec<String>,
    offsets: Vec<String>,
    group: Vec<String>,
    topics: Vec<String>,
    configs: Vec<String>,
}

impl Scenario<'_> {
    pub fn new<'a>(node_dir: &'a NodeDir, tools: &'a mut ToolHost) -> Scenario<'a> {
        Scenario {
            node_dir,
            tools,
            run_number: 0,
            written: BTreeSet::new(),
            group_read: BTreeSet::new(),
            deleted: 0,
            state: None,
        }
    }

    pub fn run(&mut self, vendor: Vendor, end: End) -> Result<(), String> {
        self.run_number += 1;
        let log = self
            .node_dir
            .root
            .path()
            .join(format!("life-{}.log", self.run_number));
        let command = command_of(self.node_dir.release, vendor, &self.node_dir.properties())?;
        let server = Server::spawn(vendor, command, self.node_dir.port, &log)?;
        let result = self.exercise(end);
        let state = result
            .map_err(|reason| format!("{reason}\n-- the broker said:\n{}", server.log_tail()))?;
        server.end(end)?;
        let read = dump::all(self.tools, &self.node_dir.data())?;
        let compared = self.state.as_ref().map_or(0, |state| state.records.len());
        println!(
            "    life {}, {vendor:?}, ends {end:?}: {compared} records, {} partitions and {} group offsets as before; \
             {} records now; kafka-dump-log read {} files, {} batches, {} records",
            self.run_number,
            state.offsets.len(),
            state.group.len(),
            state.records.len(),
            read.files,
            read.batches,
            read.records,
        );
        self.state = Some(state);
        Ok(())
    }

    fn exercise(&mut self, end: End) -> Result<ClusterState, String> {
        match self.state.take() {
            None => self.create_topics()?,
            Some(before) => {
                let now = self.read_state()?;
                before.check_equal(&now)?;
                self.state = Some(before);
            }
        }
        self.write()?;
        self.change_config()?;
        if end == End::Clean {
            // The log start offset is checkpointed once a minute, so a kill may undo recent deletions.
            self.delete_records()?;
        }
        self.group_reads()?;
        let state = self.read_state()?;
        self.check_values(&state)?;
        Ok(state)
    }

    fn tool(&mut self, name: &str, args: &[&str], input: &str) -> Result<String, String> {
        let bootstrap = self.node_dir.bootstrap();
        let mut all = vec!["--bootstrap-server", &bootstrap];
        all.extend(args);
        Ok(self.tools.ok(name, &all, input)?.out)
    }

    fn create_topics(&mut self) -> Result<(), String> {
        for codec in CODECS {
            let topic = format!("codec-{codec}");
            self.create_topic(&topic, 2, &[])?;
        }
        self.create_topic(
            SEGMENTS,
            1,
            &[
                "segment.bytes=1048576",
                "retention.ms=-1",
                "index.interval.bytes=1024",
            ],
        )?;
        self.create_topic(
            CONVERTED,
            2,
            &[
                "compression.type=zstd",
                "message.timestamp.type=LogAppendTime",
            ],
        )
    }

    fn create_topic(
        &mut self,
        topic: &str,
        partitions: u32,
        configs: &[&str],
    ) -> Result<(), String> {
        let partitions = partitions.to_string();
        let mut args = vec!["--create", "--topic", topic, "--partitions", &partitions];
        for config in configs {
            args.extend(["--config", config]);
        }
        self.tool("kafka-topics", &args, "").map(drop)
    }

    fn write(&mut self) -> Result<(), String> {
        for codec in CODECS {
            self.produce(&format!("codec-{codec}"), codec, RECORDS, 20)?;
        }
        self.produce(CONVERTED, "gzip", RECORDS, 20)?;
        self.produce(SEGMENTS, "none", LONG_RECORDS, 1000)
    }

    /// Produces batches of about 2 KiB with the idempotent producer.
    fn produce(
        &mut self,
        topic: &str,
        codec: &str,
        records: usize,
        padding: usize,
    ) -> Result<(), String> {
        let mut input = String::new();
        for at in 0..records {
            let value = format!("{topic}/{}/{at}/{}", self.run_number, "v".repeat(padding));
            input += &format!("life:{},at:{at}\tkey{}\t{value}\n", self.run_number, at % 7);
            self.written.insert(value);
        }
        let args = [
            "--topic",
            topic,
            "--compression-codec",
            codec,
            "--batch-size",
            if padding > 100 { "16384" } else { "1024" },
            "--command-property",
            "enable.idempotence=true",
            "--reader-property",
            "parse.key=true",
            "--reader-property",
            "parse.headers=true",
        ];
        self.tool("kafka-console-producer", &args, &input).map(drop)
    }

    fn change_config(&mut self) -> Result<(), String> {
        let topic = format!("codec-{}", CODECS[self.run_number % CODECS.len()]);
        let config = format!(
            "retention.ms={},max.message.bytes={}",
            86_400_000_000 + self.run_number,
            900_000 + self.run_number
        );
        let args = [
            "--alter",
            "--entity-type",
            "topics",
            "--entity-name",
            &topic,
            "--add-config",
            &config,
        ];
        self.tool("kafka-configs", &args, "").map(drop)
    }

    fn delete_records(&mut self) -> Result<(), String> {
        self.deleted += DELETED;
        let until = self.deleted;
        let file = self.node_dir.root.path().join("delete.json");
        let text = format!(
            r#"{{"partitions":[{{"topic":"{SEGMENTS}","partition":0,"offset":{until}}}],"version":1}}"#
        );
        fs::write(&file, text).map_err(|e| e.to_string())?;
        let out = self.tool(
            "kafka-delete-records",
            &["--offset-json-file", &file.display().to_string()],
            "",
        )?;
        if !out.contains(&format!("low_watermark: {until}")) {
            return Err(format!("kafka-delete-records: {out}"));
        }
        for at in until - DELETED..until {
            let (run_number, at) = (at / LONG_RECORDS + 1, at % LONG_RECORDS);
            self.written.remove(&format!(
                "{SEGMENTS}/{run_number}/{at}/{}",
                "v".repeat(1000)
            ));
        }
        Ok(())
    }

    fn group_reads(&mut self) -> Result<(), String> {
        let count = GROUP_READS.to_string();
        let args = [
            "--include",
            "codec-.*",
            "--group",
            GROUP,
            "--from-beginning",
            "--max-messages",
            &count,
            "--timeout-ms",
            "30000",
        ];
        let out = self.tool("kafka-console-consumer", &args, "")?;
        let read: Vec<&str> = out.lines().collect();
        if read.len() != GROUP_READS {
            return Err(format!(
                "the group read {} records, not {GROUP_READS}",
                read.len()
            ));
        }
        match read
            .into_iter()
            .find(|value| !self.group_read.insert((*value).to_owned()))
        {
            Some(twice) => Err(format!("the group read twice: {twice}")),
            None => Ok(()),
        }
    }

    fn read_state(&mut self) -> Result<ClusterState, String> {
        let earliest = self.tool(
            "kafka-get-offsets",
            &["--exclude-internal-topics", "--time", "earliest"],
            "",
        )?;
        let latest = self.tool(
            "kafka-get-offsets",
            &["--exclude-internal-topics", "--time", "latest"],
            "",
        )?;
        let count = sum(&latest)? - sum(&earliest)?;
        let group = self.tool(
            "kafka-consumer-groups",
            &["--describe", "--group", GROUP],
            "",
        )?;
        let configs = ["--describe", "--entity-type", "topics"];
        Ok(ClusterState {
            records: self.read(count)?,
            offsets: sorted(&(earliest + &latest)),
            group: sorted(&group),
            topics: normalize(&self.tool("kafka-topics", &["--describe"], "")?),
            configs: sorted(&self.tool("kafka-configs", &configs, "")?),
        })
    }

    fn read(&mut self, count: i64) -> Result<Vec<String>, String> {
        let max = count.to_string();
        let mut args = vec![
            "--include",
            "codec-.*|segments|converted",
            "--from-beginning",
        ];
        args.extend(["--max-messages", &max, "--timeout-ms", "30000"]);
        for property in [
            "print.key=true",
            "print.partition=true",
            "print.offset=true",
            "print.timestamp=true",
            "print.headers=true",
        ] {
            args.extend(["--formatter-property", property]);
        }
        let out = self.tool("kafka-console-consumer", &args, "")?;
        let lines = sorted(&out);
        if lines.len() as i64 == count {
            Ok(lines)
        } else {
            Err(format!(
                "a consumer read {} records; offsets say {count}",
                lines.len()
            ))
        }
    }

    /// Checks that consumers received exactly the written values, each once.
    fn check_values(&self, state: &ClusterState) -> Result<(), String> {
        let values = state
            .records
            .iter()
            .filter_map(|line| line.rsplit('\t').next());
        let actual: BTreeSet<String> = values.map(str::to_owned).collect();
        if actual.len() != state.records.len() {
            return Err(format!(
                "{} values in {} records",
                actual.len(),
                state.records.len()
            ));
        }
        match self.written.symmetric_difference(&actual).next() {
            None => Ok(()),
            Some(value) => Err(format!(
                "{} values written, {} read; one is only in one of them: {value:.60}",
                self.written.len(),
                actual.len()
            )),
        }
    }
}

impl ClusterState {
    fn check_equal(&self, now: &ClusterState) -> Result<(), String> {
        for (description, before, now) in [
            ("records", &self.records, &now.records),
            ("offsets", &self.offsets, &now.offsets),
            ("group", &self.group, &now.group),
            ("topics", &self.topics, &now.topics),
            ("configs", &self.configs, &now.configs),
        ] {
            if before != now {
                let only = |left: &[String], right: &[String]| {
                    let lines = left.iter().filter(|line| !right.contains(line)).take(5);
                    lines
                        .map(|line| format!("\n    {line:.300}"))
                        .collect::<String>()
                };
                return Err(format!(
                    "{description} differ from what the life before showed\n  only before:{}\n  only now:{}",
                    only(before, now),
                    only(now, before)
                ));
            }
        }
        Ok(())
    }
}

/// Sums the offsets of `topic:partition:offset` lines.
fn sum(offsets: &str) -> Result<i64, String> {
    let numbers = offsets
        .lines()
        .map(|line| line.rsplit(':').next().unwrap_or_default().parse::<i64>());
    numbers
        .sum::<Result<i64, _>>()
        .map_err(|e| format!("kafka-get-offsets: {e}:\n{offsets}"))
}

/// Normalizes the lines of `kafka-topics --describe`. Configs appear in any order, and brokers before 4.0 have no ELR.
fn normalize(topics: &str) -> Vec<String> {
    let mut lines = sorted(&topics.replace(": N/A", ": "));
    for line in &mut lines {
        if let Some((topic, configs)) = line.split_once("Configs: ") {
            let mut configs: Vec<&str> = configs.split(',').collect();
            configs.sort_unstable();
            *line = format!("{topic}Configs: {}", configs.join(","));
        }
    }
    lines
}

fn sorted(text: &str) -> Vec<String> {
    let lines = text
        .lines()
        .map(str::trim_end)
        .filter(|line| !line.is_empty());
    let mut lines: Vec<String> = lines.map(str::to_owned).collect();
    lines.sort();
    lines
}
