//! A partition on a simulated disk, driven by the lines of a transcript. Broker 1 has the replica under test.
//!
//! | Notation | Meaning |
//! |---|---|
//! | `0..2` | A batch with the offsets 0 and 1 |
//! | `epoch=3` | A leader epoch |
//! | `propose`, `answer` | Prints the next AlterPartition request, or delivers the controller's response |
//! | `isr=[1@-1,3@7]` | Each proposed replica with its broker epoch, or -1 for none |
//! | `told` | The leader reports a diverging epoch, and this replica truncates its log |
//! | `aborted=[(9, Offset(1))]` | The producer id and the first offset of an aborted transaction |

mod producers;

use std::collections::BTreeMap;
use std::fmt::{Debug, Write as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use milena_base::{
    BrokerId, Epoch, ErrorCode, Now, Offset, Timestamp, TopicIdPartition, TopicPartition, Uuid,
};
use milena_disk::SimDisk;
use milena_log::{Log, LogOptions, OpenHints};
use milena_records::{BatchBuilder, Codec, NewRecord, batches};
use milena_replica::fetcher::FetchPosition;
use milena_replica::{
    AppendFailure, Assignment, Divergence, FollowerFetch, Isolation, IsrProposal, IsrResult,
    Lookup, LookupRequester, Offsets, Partition, PartitionRead, ReadFailure, ReadFrom, ReadResult,
    VerificationGuard,
};
use milena_testkit::Command;

pub const LAG_MAX: Duration = Duration::from_secs(30);
const START: i64 = 1_000_000;

pub fn partition(options: LogOptions) -> Partition {
    partition_on(&SimDisk::new(1), options)
}

pub fn partition_on(disk: &SimDisk, options: LogOptions) -> Partition {
    let name = TopicPartition::new("t", 0);
    let disk = Arc::new(disk.clone());
    let now = Now::from_millis(0, START);
    let dir = Path::new("/t-0");
    let (log, _) = Log::open(disk, dir, name.clone(), options, OpenHints::NEW, now).unwrap();
    let id = TopicIdPartition::new(Uuid([7; 16]), 0);
    Partition::new(id, name, BrokerId(1), log, Offset::ZERO)
}

/// `count` records. The first has this timestamp, and each next one is a millisecond later.
pub fn records(count: u32, timestamp: i64) -> BatchBuilder {
    let mut builder = BatchBuilder::new(Codec::NONE);
    for index in 0..count {
        let record = NewRecord {
            timestamp: Timestamp(timestamp + i64::from(index)),
            value: Some(b"value"),
            ..Default::default()
        };
        builder.append(record).unwrap();
    }
    builder
}

pub struct Machine {
    partition: Partition,
    mono: u64,
    proposals: Vec<IsrProposal>,
    last_offsets: Option<Offsets>,
    fenced: Vec<i32>,
    guards: BTreeMap<String, VerificationGuard>,
}

impl Machine {
    pub fn new() -> Machine {
        Machine {
            partition: partition(LogOptions::default()),
            mono: 0,
            proposals: Vec::new(),
            last_offsets: None,
            fenced: Vec::new(),
            guards: BTreeMap::new(),
        }
    }

    fn now(&self) -> Now {
        Now::from_millis(self.mono, START + self.mono as i64)
    }

    /// Runs a command. Returns its result, and the partition's offsets if they changed.
    pub fn run(&mut self, line: &str) -> String {
        let command = Command::parse(line);
        let mut out = self.act(&command);
        let offsets = self.partition.offsets();
        assert!(offsets.log_start <= offsets.last_stable, "{offsets:?}");
        assert!(offsets.last_stable <= offsets.high_watermark, "{offsets:?}");
        assert!(offsets.high_watermark <= offsets.log_end, "{offsets:?}");
        if self.last_offsets != Some(offsets) {
            let Offsets {
                log_start,
                last_stable,
                high_watermark,
                log_end,
            } = offsets;
            let _ = write!(
                out,
                "\nstart={log_start} stable={last_stable} high_watermark={high_watermark} end={log_end}"
            );
            self.last_offsets = Some(offsets);
        }
        out
    }

    fn act(&mut self, command: &Command) -> String {
        match command.name() {
            "lead" => flag("high_watermark_moved", self.lead(command)),
            "follow" => self.follow(command),
            "offline" => {
                self.partition.go_offline();
                String::new()
            }
            "tick" => {
                self.mono += command.millis(&command.word::<String>(0));
                String::new()
            }
            "min_insync" => flag(
                "high_watermark_moved",
                self.partition.set_min_insync(command.word(0)),
            ),
            "append" => self.append(command),
            "marker" => self.marker(command),
            "verify" => self.verify(command),
            "mark" => self.mark(command),
            "mirror" => self.mirror(command),
            "serve" => self.serve(command),
            "fetch" => self.fetch(command),
            "fence" => {
                self.fenced = command.list("brokers");
                String::new()
            }
            "propose" => self.propose(command),
            "wait" => self.wait(),
            "answer" => self.isr_result(command),
            "replicate" => self.replicate(command),
            "told" => self.truncate_to_divergence(command),
            "truncate" => self.truncate(command),
            "restart" => {
                let position = self.position(command, "epoch");
                let at = Offset(command.get("at"));
                format_result(self.partition.restart_at(position, at, self.now()))
            }
            "delete" => {
                let before = Offset(command.get("before"));
                match self.partition.delete_records(before) {
                    Ok(start) => format!("low={start}"),
                    Err(error) => code_of(error),
                }
            }
            "checkpoint" => {
                self.partition
                    .with_log(|log| log.on_start_stored(log.log_start()));
                String::new()
            }
            "depose" => {
                let epoch = Epoch(command.get("epoch"));
                self.partition
                    .depose(BrokerId(command.get("leader")), epoch);
                String::new()
            }
            "expire" => {
                self.partition.expire_producers(self.now().wall);
                String::new()
            }
            _ => self.query(command),
        }
    }

    fn assignment(&self, command: &Command) -> Assignment {
        let ids = |key| command.list(key).into_iter().map(BrokerId).collect();
        Assignment {
            leader: BrokerId(command.find("leader").unwrap_or(1)),
            leader_epoch: Epoch(command.get("epoch")),
            partition_epoch: command.get("partition_epoch"),
            replicas: ids("replicas"),
            isr: ids("isr"),
            recovering: command.find("recovering").unwrap_or(false),
        }
    }

    fn lead(&mut self, command: &Command) -> bool {
        self.partition.lead(&self.assignment(command), self.now())
    }

    fn follow(&mut self, command: &Command) -> String {
        self.partition.follow(&self.assignment(command));
        String::new()
    }

    /// The commands that change nothing.
    fn query(&self, command: &Command) -> String {
        let partition = &self.partition;
        match command.name() {
            "replicated" => {
                let epoch = Epoch(command.get("epoch"));
                match partition.replicated(Offset(command.word(0)), epoch) {
                    None => "waits".into(),
                    Some(Ok(())) => "done".into(),
                    Some(Err(code)) => code.to_string(),
                }
            }
            "low_watermark" => {
                let alive: Vec<i32> = command.list("alive");
                let low = partition.low_watermark(|id| alive.contains(&id.0));
                format!("{low}")
            }
            "read" => self.read(command),
            "list" => self.list(command),
            "end_of" => self.end_of(command),
            "role" => {
                let role = partition.role();
                let text = format!("leader={} epoch={}", role.leader, role.leader_epoch);
                text + &flag(" offline", role.offline)
                    + &flag(" isr_may_change", role.isr_may_change)
            }
            "in_sync" => partition.is_in_sync(BrokerId(command.word(0))).to_string(),
            "readable" => format!("{:?}", partition.readable_at(Offset(command.word(0)))),
            "lagging" => format!("{:?}", partition.lagging(LAG_MAX, self.now())),
            "holding_back" => format!("{:?}", partition.holding_back()),
            "has_producer" => {
                let is_known = partition.with_log(|log| log.producer(command.word(0)).is_some());
                is_known.unwrap().to_string()
            }
            other => panic!("no command {other:?}"),
        }
    }

    fn fetch(&mut self, command: &Command) -> String {
        match self
            .partition
            .on_fetch(&follower_fetch(command), self.now())
        {
            Ok(update) => flag("high_watermark_moved", update.high_watermark_moved),
            Err(code) => code.to_string(),
        }
    }

    /// A follower's fetch whose position is checked against the log first.
    fn serve(&self, command: &Command) -> String {
        let fetch = follower_fetch(command);
        let request = partition_read(command, fetch.offset, ReadFrom::Replica);
        match self.partition.read_as_follower(request, &fetch, self.now()) {
            Ok((result, update)) => read_text(result) + &flag(" may_join", update.may_join),
            Err(error) => read_code(error),
        }
    }

    fn propose(&mut self, command: &Command) -> String {
        let eligible = |id: BrokerId, _| !self.fenced.contains(&id.0);
        let proposal = match command.find::<i32>("offline") {
            Some(offline) => self.partition.propose_removal(|id| id.0 == offline),
            None => self.partition.propose_isr(LAG_MAX, eligible, self.now()),
        };
        let Some(proposal) = proposal else {
            return "nothing".into();
        };
        let isr: Vec<String> = proposal
            .isr
            .iter()
            .map(|(id, epoch)| format!("{id}@{epoch}"))
            .collect();
        let text = format!(
            "alter_partition isr=[{}] epoch={} partition_epoch={}",
            isr.join(","),
            proposal.leader_epoch,
            proposal.partition_epoch
        );
        self.proposals.push(proposal);
        text
    }

    /// Lets the high watermark wait for a follower that has nearly caught up.
    fn wait(&mut self) -> String {
        let now = self.now();
        let eligible = |id: BrokerId, _| !self.fenced.contains(&id.0);
        let wait = self.partition.wait_for_followers(LAG_MAX, eligible, now);
        let span = wait.until.map(|until| until.since(now.mono));
        let text = span.map_or("for nobody".into(), |span| {
            format!("{}ms", span.as_millis())
        });
        text + &flag(" high_watermark_moved", wait.high_watermark_moved)
    }

    fn isr_result(&mut self, command: &Command) -> String {
        let age = command.find("earlier").unwrap_or(0);
        let proposal = self.proposals.iter().rev().nth(age).expect("a proposal");
        let result = match command.find::<i16>("error") {
            Some(code) => IsrResult::Failed(ErrorCode::from_code(code).unwrap()),
            None => IsrResult::Committed {
                leader_epoch: command.find("epoch").map_or(proposal.leader_epoch, Epoch),
                partition_epoch: command.get("partition_epoch"),
                isr: proposal.isr.iter().map(|(id, _)| *id).collect(),
            },
        };
        let (moved, should_resend) = self.partition.on_isr_result(proposal, &result);
        flag("high_watermark_moved", moved) + &flag(" send_again", should_resend)
    }

    fn replicate(&mut self, command: &Command) -> String {
        let epochs: Vec<i32> = command.list("batches");
        let from = Offset(command.get("from"));
        let mut base = Offset(command.find("first").unwrap_or(from.0));
        let mut bytes = Vec::new();
        for epoch in epochs {
            let mut batch = records(2, START).build();
            batch.stamp(base, Epoch(epoch), None);
            base = batch.header().next_offset();
            bytes.extend_from_slice(&batch.to_bytes());
        }
        let valid = milena_records::check_replicated(bytes.into()).unwrap();
        let result = self.partition.append_as_follower(
            Epoch(command.get("epoch")),
            from,
            &valid,
            Offset(command.get("high_watermark")),
            Offset(command.find("log_start").unwrap_or(0)),
            self.now(),
        );
        match result {
            Ok(result) => flag("high_watermark_moved", result.high_watermark_moved),
            Err(error) => code_of(error),
        }
    }

    fn truncate_to_divergence(&mut self, command: &Command) -> String {
        let divergence = Divergence {
            epoch: Epoch(command.get("epoch")),
            end_offset: Offset(command.get("end")),
        };
        let position = self.position(command, "under");
        match self
            .partition
            .truncate_to_divergence(position, divergence, Offset::ZERO, self.now())
        {
            Ok(result) => flag(&format!("end={} complete", result.log_end), result.complete),
            Err(error) => code_of(error),
        }
    }

    fn truncate(&mut self, command: &Command) -> String {
        let to = Offset(command.get("to"));
        let position = self.position(command, "epoch");
        format_result(self.partition.truncate_to(position, to, self.now()))
    }

    /// The position of a fetch: the log's current one, unless `from` and `last` override it.
    fn position(&self, command: &Command, leader_epoch: &str) -> FetchPosition {
        let current =
            FetchPosition::from_log(&self.partition.reader(), Epoch(command.get(leader_epoch)));
        FetchPosition {
            offset: command.find("from").map_or(current.offset, Offset),
            last_epoch: command.find("last").map(Epoch).or(current.last_epoch),
            ..current
        }
    }

    fn read(&self, command: &Command) -> String {
        let from = match command.find::<String>("as").as_deref() {
            None => ReadFrom::Consumer(Isolation::ReadUncommitted),
            Some("committed") => ReadFrom::Consumer(Isolation::ReadCommitted),
            Some("nearest") => ReadFrom::Nearest(Isolation::ReadUncommitted),
            Some("replica") => ReadFrom::Replica,
            Some(other) => panic!("unknown kind of reader: {other:?}"),
        };
        let request = partition_read(command, Offset(command.word(0)), from);
        self.partition
            .read(request)
            .map_or_else(read_code, read_text)
    }

    fn list(&self, command: &Command) -> String {
        let lookup = match command.word::<String>(0).as_str() {
            "latest" => Lookup::Latest,
            "earliest" => Lookup::Earliest,
            "max" => Lookup::MaxTimestamp,
            "pending" => Lookup::EarliestPendingUpload,
            "tiered" => Lookup::LatestTiered,
            at => Lookup::Timestamp(Timestamp(at.parse().unwrap())),
        };
        let requester = match command.find::<String>("as").as_deref() {
            None => LookupRequester::Consumer(Isolation::ReadUncommitted),
            Some("debugger") => LookupRequester::Debugger,
            Some(_) => LookupRequester::Consumer(Isolation::ReadCommitted),
        };
        let epoch = command.find("epoch").unwrap_or(-1);
        match self.partition.look_up(lookup, requester, epoch) {
            Ok(None) => "unknown".into(),
            Ok(Some(found)) => format!(
                "offset={} timestamp={} epoch={}",
                found.offset, found.timestamp.0, found.epoch
            ),
            Err(error) => read_code(error),
        }
    }

    fn end_of(&self, command: &Command) -> String {
        let requested = Epoch(command.word(0));
        let current = command.find("epoch").unwrap_or(-1);
        match self.partition.end_of_epoch(requested, current) {
            Ok(None) => "unknown".into(),
            Ok(Some((epoch, end))) => format!("epoch={epoch} end={end}"),
            Err(code) => code.to_string(),
        }
    }
}

fn follower_fetch(command: &Command) -> FollowerFetch {
    FollowerFetch {
        follower: BrokerId(command.get("from")),
        offset: Offset(command.get("offset")),
        log_start: Offset(command.find("log_start").unwrap_or(0)),
        broker_epoch: command.find("broker_epoch").unwrap_or(-1),
    }
}

fn partition_read(command: &Command, offset: Offset, from: ReadFrom) -> PartitionRead {
    let bytes_max = command.find("bytes");
    PartitionRead {
        offset,
        bytes_max: bytes_max.unwrap_or(1 << 20),
        at_least_one: bytes_max.is_none(),
        current_leader_epoch: command.find("epoch").unwrap_or(-1),
        last_fetched_epoch: command.find("last_epoch").unwrap_or(-1),
        from,
    }
}

fn read_text(result: ReadResult) -> String {
    if let Some(divergence) = result.divergence {
        return format!(
            "diverges epoch={} end={}",
            divergence.epoch, divergence.end_offset
        );
    }
    let mut out = match &result.slice {
        None => String::from("nothing"),
        Some(slice) => {
            let mut bytes = vec![0; slice.length as usize];
            slice
                .file
                .read_exact_at(&mut bytes, slice.position)
                .unwrap();
            let spans = batches(bytes.into()).map(|batch| {
                let header = *batch.unwrap().header();
                format!("{}..{}", header.base_offset(), header.next_offset())
            });
            spans.collect::<Vec<_>>().join(" ")
        }
    };
    if let Some(aborted) = result.aborted.filter(|aborted| !aborted.is_empty()) {
        let _ = write!(out, " aborted={aborted:?}");
    }
    out
}

fn flag(label: &str, is_set: bool) -> String {
    if is_set {
        label.to_string()
    } else {
        String::new()
    }
}

fn format_result(result: Result<(), AppendFailure>) -> String {
    result.map_or_else(code_of, |()| String::new())
}

fn code_of(error: AppendFailure) -> String {
    match error {
        AppendFailure::Rejected(code, _) => code.to_string(),
        AppendFailure::Fault(fault) => unexpected(fault),
    }
}

fn read_code(error: ReadFailure) -> String {
    match error {
        ReadFailure::Code(code) => code.to_string(),
        ReadFailure::Fault(fault) => unexpected(fault),
    }
}

fn unexpected(fault: impl Debug) -> String {
    panic!("the simulated disk was told to work: {fault:?}")
}
