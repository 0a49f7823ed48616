//! Generates random group histories: members join, leave and change their subscriptions and preferred assignors, static
//! members return with a new id, and topics gain partitions. After every step, the recorded target assignments must
//! equal those that Kafka's group and assignors compute from the same records (`dev/interop/java/Groups.java`).

use std::collections::BTreeMap;
use std::io::Write;

use milena_base::{Prng, Uuid};
use milena_group::assignor::Assignor;
use milena_protocol::{ConsumerGroupHeartbeatRequest, Str};

use super::driver::{Driver, GROUP};
use crate::parts::form::Form;
use crate::parts::java;

/// The number of histories. `MILENA_INTEROP_INSTANCES` multiplies it.
const HISTORIES: u64 = 200;
const SHORT_HISTORIES: usize = 30;
const STEPS: u64 = 14;
/// The member epochs for leaving temporarily and permanently.
const LEAVE_STATIC: i32 = -2;
const LEAVE: i32 = -1;

pub fn run(form: Form) -> Result<(), String> {
    java::compare(
        "Groups",
        &[],
        |out| send(out, form),
        "Kafka assigns otherwise",
    )
}

fn send(mut out: impl Write, form: Form) -> std::io::Result<()> {
    let factor = std::env::var("MILENA_INTEROP_INSTANCES")
        .ok()
        .and_then(|n| n.parse().ok())
        .unwrap_or(1);
    for seed in form.select(0..HISTORIES * factor, SHORT_HISTORIES) {
        let mut history = History::new(seed);
        history.begin(&mut out)?;
        for _ in 0..STEPS {
            history.step(&mut out)?;
        }
    }
    out.flush()
}

fn topic_name(prng: &mut Prng) -> String {
    let letter = |prng: &mut Prng| char::from(b'a' + prng.below(26) as u8);
    (0..1 + prng.below(12)).map(|_| letter(prng)).collect()
}

struct Member {
    id: String,
    instance: Option<String>,
    /// A static member that has left temporarily.
    has_left: bool,
    /// A static member that is in the group. It must leave before it can rejoin.
    is_present: bool,
    /// It has sent no heartbeat yet.
    is_new: bool,
}

struct History {
    seed: u64,
    prng: Prng,
    driver: Driver,
    first: Assignor,
    topics: Vec<(String, Uuid, i32)>,
    members: Vec<Member>,
    /// The approximate target number of members.
    size: u64,
    /// Whether most members have the same subscription.
    is_homogeneous: bool,
    mixed_assignors: bool,
}

impl History {
    fn new(seed: u64) -> History {
        let mut prng = Prng::new(seed);
        let first = if prng.chance(2, 3) {
            Assignor::Uniform
        } else {
            Assignor::Range
        };
        let topics = (0..1 + prng.below(6)).map(|_| {
            let partitions = 1 + prng.below(24) as i32;
            (topic_name(&mut prng), partitions)
        });
        // Deduplicate topics by name.
        let topics: BTreeMap<String, i32> = topics.collect();
        let topics = topics.into_iter().map(|(name, partitions)| {
            let id = Uuid::random(&mut prng);
            (name, id, partitions)
        });
        let topics: Vec<_> = topics.collect();
        History {
            seed,
            driver: Driver::new(first, seed),
            first,
            topics,
            members: Vec::new(),
            size: [3, 8, 30][prng.below(3) as usize],
            is_homogeneous: prng.chance(1, 2),
            mixed_assignors: prng.chance(1, 4),
            prng,
        }
    }

    fn begin(&mut self, out: &mut impl Write) -> std::io::Result<()> {
        writeln!(out, "group {} {}", self.seed, self.first.name())?;
        for at in 0..self.topics.len() {
            self.write_topic(at, out)?;
        }
        Ok(())
    }

    fn write_topic(&mut self, at: usize, out: &mut impl Write) -> std::io::Result<()> {
        let (name, id, partitions) = &self.topics[at];
        self.driver.topics.insert(name, *id, *partitions);
        let bits = u128::from_be_bytes(id.0);
        let (high, low) = ((bits >> 64) as i64, bits as i64);
        writeln!(out, "topic {name} {high} {low} {partitions}")?;
        let name = name.clone();
        self.driver.topic_changed(&name);
        Ok(())
    }

    fn step(&mut self, out: &mut impl Write) -> std::io::Result<()> {
        let is_small = (self.members.len() as u64) < self.size;
        match self.prng.below(10) {
            0..=4 if is_small => {
                for _ in 0..1 + self.prng.below(self.size / 2 + 1) {
                    self.join(out)?;
                }
            }
            0..=2 if !self.members.is_empty() => self.leave(out)?,
            3..=5 if !self.members.is_empty() => {
                let at = self.random_member();
                self.heartbeat(at, out)?;
            }
            6..=7 => self.rejoin(out)?,
            8 => {
                let at = self.prng.below(self.topics.len() as u64) as usize;
                self.topics[at].2 += 1 + self.prng.below(8) as i32;
                self.write_topic(at, out)?;
            }
            _ => self.join(out)?,
        }
        Ok(())
    }

    fn random_member(&mut self) -> usize {
        self.prng.below(self.members.len() as u64) as usize
    }

    /// Generates a member id as clients do.
    fn new_id(&mut self) -> String {
        Uuid::random(&mut self.prng).to_string()
    }

    fn join(&mut self, out: &mut impl Write) -> std::io::Result<()> {
        let id = self.new_id();
        let instance = self
            .prng
            .chance(1, 3)
            .then(|| format!("i{}", self.members.len()));
        let has_same_instance = |m: &Member| m.instance.is_some() && m.instance == instance;
        if self.members.iter().any(has_same_instance) {
            return Ok(());
        }
        self.members.push(Member {
            id,
            instance,
            has_left: false,
            is_present: false,
            is_new: true,
        });
        self.heartbeat(self.members.len() - 1, out)
    }

    fn leave(&mut self, out: &mut impl Write) -> std::io::Result<()> {
        let at = self.random_member();
        if self.members[at].instance.is_some() && self.prng.chance(2, 3) {
            let request = self.leave_request(at, LEAVE_STATIC);
            self.members[at].has_left = true;
            self.send_heartbeat(request)?;
            return self.write_members(out);
        }
        let request = self.leave_request(at, LEAVE);
        writeln!(out, "leave {}", self.members[at].id)?;
        self.members.remove(at);
        self.send_heartbeat(request).map(|_| ())
    }

    fn leave_request(&self, at: usize, epoch: i32) -> ConsumerGroupHeartbeatRequest {
        let member = &self.members[at];
        ConsumerGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: Str::copy(&member.id),
            instance_id: member.instance.as_deref().map(Str::copy),
            member_epoch: epoch,
            ..Default::default()
        }
    }

    /// Rejoins a static member with a new member id.
    fn rejoin(&mut self, out: &mut impl Write) -> std::io::Result<()> {
        let Some(at) = self.members.iter().position(|member| member.has_left) else {
            return Ok(());
        };
        self.members[at].id = self.new_id();
        self.members[at].has_left = false;
        self.members[at].is_present = false;
        self.heartbeat(at, out)
    }

    /// Sends a full heartbeat, as on joining.
    fn heartbeat(&mut self, at: usize, out: &mut impl Write) -> std::io::Result<()> {
        if self.members[at].has_left {
            return Ok(());
        }
        if self.members[at].is_present {
            let leave = self.leave_request(at, LEAVE_STATIC);
            self.send_heartbeat(leave)?;
            self.write_members(out)?;
            self.members[at].id = self.new_id();
        }
        self.members[at].is_present = self.members[at].instance.is_some();
        let mut topics: Vec<String> = self.topics.iter().map(|topic| topic.0.clone()).collect();
        if !self.is_homogeneous || self.prng.chance(1, 10) {
            topics.retain(|_| self.prng.chance(2, 3));
        }
        topics.sort();
        topics.dedup();
        let assignor = if self.mixed_assignors && self.prng.chance(1, 2) {
            Some(["uniform", "range"][self.prng.below(2) as usize])
        } else {
            None
        };
        let member = &self.members[at];
        let request = ConsumerGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: Str::copy(&member.id),
            member_epoch: 0,
            instance_id: member.instance.as_deref().map(Str::copy),
            rebalance_timeout_ms: 10_000,
            subscribed_topic_names: Some(topics.iter().map(|topic| Str::copy(topic)).collect()),
            server_assignor: assignor.map(Str::copy),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        };
        let line = format!(
            "member {} {} {} {}",
            member.id,
            member.instance.as_deref().unwrap_or("-"),
            assignor.unwrap_or("-"),
            if topics.is_empty() {
                "-".to_string()
            } else {
                topics.join(",")
            }
        );
        let has_new_target = self.send_heartbeat(request)?;
        // Java computes a target only if Milena has, so a coordinator that never did would pass the comparison.
        let is_new = std::mem::take(&mut self.members[at].is_new);
        if is_new && !topics.is_empty() && !has_new_target {
            return Err(std::io::Error::other(format!("no new target after {line}")));
        }
        let target = if has_new_target { "assign" } else { "keep" };
        writeln!(out, "{line} {target}")?;
        self.write_members(out)?;
        for (member, topics) in self.driver.recorded.drain(..) {
            writeln!(out, "record {member} {}", topics.join(" "))?;
        }
        writeln!(out, "done")
    }

    fn write_members(&mut self, out: &mut impl Write) -> std::io::Result<()> {
        let mut written = self.driver.written.drain(..);
        written.try_for_each(|member| writeln!(out, "written {member}"))
    }

    /// Whether there is a new target.
    fn send_heartbeat(&mut self, request: ConsumerGroupHeartbeatRequest) -> std::io::Result<bool> {
        let before = self.driver.computed;
        let leaves = request.member_epoch < 0;
        let response = self.driver.heartbeat(request);
        match response.error_code {
            0 => Ok(!leaves && self.driver.computed > before),
            code => Err(std::io::Error::other(format!(
                "history {}: error {code}: {:?}",
                self.seed, response.error_message
            ))),
        }
    }
}
