//! Tests the assignments of a classic group's leader with random histories, in which members join, leave, change
//! subscriptions or miss a generation. Kafka's assignors read Milena's subscriptions and must compute the same
//! assignment (`dev/interop/java/Assignors.java`).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::io::Write;

use milena_base::{Prng, Uuid};
use milena_client::consumer::{Assignor, Member, TopicPartition, subscription};
use milena_protocol::Str;

use crate::parts::form::Form;
use crate::parts::java;

const HISTORIES: u64 = 400;
const SHORT_HISTORIES: usize = 30;
const STEPS: u64 = 12;
const ASSIGNORS: [&str; 4] = ["range", "roundrobin", "sticky", "cooperative-sticky"];

pub fn run(form: Form) -> Result<(), String> {
    java::compare(
        "Assignors",
        &[],
        |out| send(out, form),
        "Kafka's leader assigns otherwise",
    )
}

fn send(mut out: impl Write, form: Form) -> std::io::Result<()> {
    for seed in form.select(0..HISTORIES, SHORT_HISTORIES) {
        for name in ASSIGNORS {
            let assignor = Assignor::from_name(name).expect("Kafka's names are known");
            let mut history = History::new(seed, assignor);
            for _ in 0..STEPS {
                history.change();
                out.write_all(history.assign(seed).as_bytes())?;
            }
        }
    }
    out.flush()
}

struct History {
    prng: Prng,
    assignor: Assignor,
    topics: BTreeMap<Str, i32>,
    members: Vec<Member>,
    generation: i32,
    /// Whether all members subscribe to the same topics.
    is_homogeneous: bool,
    size: u64,
}

impl History {
    fn new(seed: u64, assignor: Assignor) -> History {
        let mut prng = Prng::new(seed);
        let topics = (0..1 + prng.below(6)).map(|at| {
            let partitions = 1 + prng.below(24) as i32;
            (Str::from(format!("topic{at}")), partitions)
        });
        History {
            topics: topics.collect(),
            is_homogeneous: prng.chance(1, 2),
            size: [3, 8, 30][prng.below(3) as usize],
            prng,
            assignor,
            members: Vec::new(),
            generation: 0,
        }
    }

    fn change(&mut self) {
        let is_small = self.members.len() as u64 <= self.size;
        match self.prng.below(8) {
            0..=3 if is_small => {
                for _ in 0..1 + self.prng.below(self.size / 2 + 1) {
                    self.join();
                }
            }
            4 if !self.is_homogeneous && !self.members.is_empty() => {
                let topics = self.random_subscription();
                let at = self.random_member();
                if self.members[at].generation == self.generation {
                    self.members[at].topics = topics;
                }
            }
            5 if !self.members.is_empty() => {
                let at = self.prng.below(self.topics.len() as u64) as usize;
                let count = self.topics.values_mut().nth(at);
                *count.expect("it is one of them") += 1 + self.prng.below(5) as i32;
            }
            _ if self.members.len() > 1 => {
                let at = self.random_member();
                self.members.remove(at);
            }
            _ => self.join(),
        }
    }

    fn random_member(&mut self) -> usize {
        self.prng.below(self.members.len() as u64) as usize
    }

    /// Never empty, because Kafka's sticky assignors assign topics to a member without subscriptions if they see it
    /// first.
    fn random_subscription(&mut self) -> BTreeSet<Str> {
        let mut topics: BTreeSet<Str> = self.topics.keys().cloned().collect();
        if !self.is_homogeneous {
            topics.retain(|_| self.prng.chance(2, 3));
        }
        if topics.is_empty() {
            self.topics.keys().take(1).cloned().collect()
        } else {
            topics
        }
    }

    fn join(&mut self) {
        let id = Uuid::random(&mut self.prng).to_string();
        let instance = format!("i{}", &id[..4]);
        let topics = self.random_subscription();
        self.members.push(Member {
            instance_id: self.prng.chance(1, 4).then(|| instance.into()),
            id: id.into(),
            topics,
            generation: -1,
            previous: (BTreeSet::new(), -1),
            ..Member::default()
        });
    }

    /// Runs one generation and returns the input for Java with the resulting assignment. Some members miss the
    /// generation, but never one that owns partitions it has unsubscribed from, because Kafka would assign those back
    /// to it.
    fn assign(&mut self, seed: u64) -> String {
        let mut lines = String::new();
        let mut write_line = |line: String| writeln!(lines, "{line}").expect("text takes all");
        for (topic, count) in &self.topics {
            write_line(format!("topic {topic} {count}"));
        }
        for member in &self.members {
            let previous = (member.previous.1 >= 0).then_some(&member.previous);
            let bytes = subscription(
                self.assignor,
                &member.topics,
                &member.owned,
                member.generation,
                previous,
            );
            let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            let instance = member.instance_id.as_deref().unwrap_or("-");
            write_line(format!("member {} {instance} {hex}", member.id));
        }
        let mut subscribed = self.topics.clone();
        subscribed.retain(|topic, _| self.members.iter().any(|m| m.topics.contains(topic)));
        let assignment = self.assignor.assign(&self.members, &subscribed);
        for (id, partitions) in &assignment {
            for (topic, partition) in partitions {
                write_line(format!("gets {id} {topic}:{partition}"));
            }
        }
        write_line(format!("compare {} {seed}", self.assignor.name()));
        self.generation += 1;
        for member in &mut self.members {
            let is_subscribed = |tp: &TopicPartition| member.topics.contains(&tp.0);
            if self.prng.chance(1, 10) && member.previous.0.iter().all(is_subscribed) {
                continue;
            }
            let assigned = assignment[&member.id].clone();
            member.generation = self.generation;
            if self.assignor == Assignor::CooperativeSticky {
                member.owned = assigned.clone();
            }
            member.previous = (assigned, self.generation);
        }
        lines
    }
}
