//! One replica, node 1, whose peers are played by a transcript (`tests/transcripts/scripted`). Unlike real replicas,
//! they can send any message at any time. A position in a log is written `OFFSET/EPOCH`.
//!
//! `to n2: …` is a request of the replica to node 2, which `reply n2` or `fail n2` completes. Commands such as `vote`
//! and `fetch` are requests to the replica, and print its response. `hw` is the high watermark.

mod requests;
mod responses;
mod setup;
mod text;

use std::collections::BTreeMap;

use bytes::Bytes;
use milena_base::{BrokerId, Epoch, Instant, Now, Offset, Prng, Uuid};
use milena_raft::{CallError, Effect, Event, OffsetAndEpoch, Raft, RaftRequest, ReplicatedLog};
use milena_testkit::Command;

use crate::memory_log::MemoryLog;

const FIRST_BOOTSTRAP_SERVER: BrokerId = BrokerId(-2);

#[test]
fn scripted_transcripts_match() {
    milena_testkit::check_each("scripted", || {
        let mut replica = Replica::open(&Command::parse("open"));
        move |line: &str| {
            replica.run(line);
            std::mem::take(&mut replica.output).join("\n")
        }
    });
}

struct Replica {
    raft: Raft,
    log: MemoryLog,
    millis: u64,
    /// The last request to each host, with its correlation id.
    sent: BTreeMap<String, (u64, RaftRequest)>,
    /// The listener on which requests arrive.
    listener: String,
    shows_all_fields: bool,
    holds_flushes: bool,
    output: Vec<String>,
}

fn time(millis: u64) -> Now {
    Now::from_millis(millis, 1_000_000 + millis as i64)
}

fn has(command: &Command, flag: &str) -> bool {
    command.words().iter().any(|word| word == flag)
}

fn position(command: &Command, key: &str) -> Option<OffsetAndEpoch> {
    let text: String = command.find(key)?;
    let (offset, epoch) = text.split_once('/').unwrap();
    Some(OffsetAndEpoch::new(
        offset.parse().unwrap(),
        epoch.parse().unwrap(),
    ))
}

/// Node N usually has directory N. Directory 0 is the zero id.
fn directory(number: i32) -> Uuid {
    Uuid::from_parts(0, number as u64)
}

impl Replica {
    fn open(command: &Command) -> Replica {
        let (config, log, state) = setup::node(command);
        let listener = config.listener.clone();
        let mut effects = Vec::new();
        let stored = Box::new(log.clone());
        let raft = Raft::open(
            config,
            stored,
            Some(state),
            Prng::new(1),
            time(0),
            &mut effects,
        );
        let mut replica = Replica {
            raft: raft.unwrap(),
            log,
            millis: 0,
            sent: BTreeMap::new(),
            listener,
            shows_all_fields: has(command, "all-fields"),
            holds_flushes: has(command, "hold-flushes"),
            output: Vec::new(),
        };
        replica.perform(effects);
        replica
    }

    fn run(&mut self, line: &str) {
        let command = Command::parse(line);
        match command.name() {
            "open" => *self = Replica::open(&command),
            "lead" => self.lead(&command),
            "follow" => self.follow(&command),
            "tick" => self.tick(command.millis(&command.words()[0])),
            "pause" => self.millis += command.millis(&command.words()[0]),
            "wait" => self.wait(),
            "reply" | "fail" => self.reply(&command),
            "append" => self.append(&command),
            "resign" => self.step(Event::Resign(Epoch(command.get("epoch")))),
            "stop" => self.step(Event::Stop),
            "all-fields" => self.shows_all_fields = true,
            "redirect-bootstrap" => self
                .raft
                .set_bootstrap_address(FIRST_BOOTSTRAP_SERVER, (command.word(0), 9093)),
            "listener" => self.listener = command.word(0),
            "hold-flushes" => self.holds_flushes = true,
            "flush" => self.flush(),
            "disk" => self.log.disk().write_error = setup::write_error(&command),
            "show" => self.show(&command),
            _ => self.receive(&command),
        }
    }

    fn epoch(&self) -> i32 {
        self.raft.leader_and_epoch().epoch.0
    }

    /// Opens the replica and elects it. Unless it is `new`, the other voters then fetch its whole log.
    fn lead(&mut self, command: &Command) {
        *self = Replica::open(command);
        self.wait();
        let others: Vec<i32> = self.raft.voters().ids().skip(1).map(|id| id.0).collect();
        let majority = &others[..self.raft.voters().majority() - 1];
        for id in majority.repeat(2) {
            self.run(&format!("reply n{id} granted"));
        }
        let end = format!("{}/{}", self.log.end_offset(), self.epoch());
        for id in others.iter().filter(|_| !has(command, "new")) {
            self.run(&format!("reply n{id}"));
            self.run(&format!("fetch from={id} at={end}"));
        }
        self.output = vec![format!("{} at {end}", self.raft.role_name())];
    }

    /// Opens a follower, whose leader confirms its last batch.
    fn follow(&mut self, command: &Command) {
        *self = Replica::open(command);
        let leader = self.raft.leader_peer().unwrap().host;
        let committed = command.find("hw").unwrap_or(-1);
        self.output.clear();
        self.run(&format!(
            "reply {leader} batches={} hw={committed}",
            self.log.last_epoch()
        ));
    }

    fn tick(&mut self, millis: u64) {
        self.millis += millis;
        self.step(Event::Tick);
    }

    /// Advances the clock to the replica's deadline.
    fn wait(&mut self) {
        let deadline = self.raft.deadline();
        if deadline == Instant::NEVER {
            return self.output.push("no deadline".into());
        }
        let millis = deadline.as_millis() - self.millis;
        self.output.push(format!("after {millis}ms"));
        self.tick(millis);
    }

    fn receive(&mut self, command: &Command) {
        let (request, latest) = requests::parse(command, self.epoch());
        let version = command.find("version").unwrap_or(latest);
        self.step(Event::Request {
            token: 0,
            version,
            request,
        });
    }

    fn reply(&mut self, command: &Command) {
        let sent = self.sent.remove(&command.words()[0]);
        let (correlation, request) =
            sent.unwrap_or_else(|| panic!("no request for {:?}", command.words()));
        let result = match command.name() {
            "reply" => Ok(responses::parse(
                command,
                &request,
                self.raft.leader_and_epoch(),
            )),
            _ if has(command, "refused") => Err(CallError::Refused),
            _ if has(command, "unsupported") => Err(CallError::UnsupportedVersion),
            _ => Err(CallError::Unreachable),
        };
        self.step(Event::Response {
            correlation,
            result,
        });
    }

    fn append(&mut self, command: &Command) {
        let epoch = Epoch(command.find("epoch").unwrap_or(self.epoch()));
        let value = Bytes::from(vec![0; command.find("bytes").unwrap_or(1)]);
        let mut effects = Vec::new();
        let result = self
            .raft
            .append(epoch, &[value], time(self.millis), &mut effects);
        self.output.push(match result {
            Ok(appended) => format!("appended {}", appended.first),
            Err(error) => format!("{error:?}"),
        });
        self.perform(effects);
    }

    fn show(&mut self, command: &Command) {
        let now = time(self.millis);
        let raft = &mut self.raft;
        let facts = command.words().iter().map(|fact| match fact.as_str() {
            "role" => raft.role_name().into(),
            "log" => self.log.disk().dump(),
            "abstains" => format!("abstains={}", self.log.has_lost_records()),
            "vote" => format!("vote={:?}", raft.vote()),
            "hw" => format!("hw={}", raft.high_watermark().unwrap_or(Offset::NONE)),
            "voters" => format!("voters={:?}", Vec::from_iter(raft.voters().ids())),
            "uncommitted" => format!("uncommitted={}", raft.has_uncommitted_voters()),
            "version" => format!("kraft.version={}", raft.kraft_version()),
            "observers" => format!("observers={}", raft.observers(now)),
            "followers" => format!("followers={}", raft.has_followers(now)),
            "successors" => format!("successors={}", raft.has_successors(now)),
            "timeout" => format!("timeout={:?}", raft.request_timeout()),
            "upgrade" => format!("{:?}", raft.dynamic_voters().map(|set| set.len())),
            "snapshot" => text::snapshot(raft, position(command, "at").unwrap(), now.wall),
            other => panic!("no fact {other}"),
        });
        self.output.push(Vec::from_iter(facts).join(" "));
    }

    fn step(&mut self, event: Event) {
        let mut effects = Vec::new();
        match self.raft.step(event, time(self.millis), &mut effects) {
            Ok(()) => self.perform(effects),
            Err(fault) => self.output.push(format!("halts: {fault}")),
        }
    }

    fn flush(&mut self) {
        let mut effects = Vec::new();
        self.raft.flush(time(self.millis), &mut effects).unwrap();
        self.perform(effects);
    }

    fn perform(&mut self, effects: Vec<Effect>) {
        let flushes = effects.contains(&Effect::Flush) && !self.holds_flushes;
        for mut effect in effects {
            match &mut effect {
                Effect::Flush if flushes => continue,
                Effect::Send {
                    to,
                    correlation,
                    request,
                } => {
                    self.sent
                        .insert(to.host.clone(), (*correlation, request.clone()));
                }
                Effect::Respond { response, .. } => {
                    self.raft.address_response(response, &self.listener)
                }
                _ => {}
            }
            self.output
                .push(text::effect(&effect, self.shows_all_fields));
        }
        if flushes {
            self.flush();
        }
    }
}
