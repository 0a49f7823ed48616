//! Transcript tests of the assignors, and tests of clients against a scripted broker.
//!
//! In a transcript, `topic`, `member` and `gone` change the group. An assignor's name runs it, and prints the
//! partitions that each member then owns. `t:0` is partition 0 of the topic `t`.

mod batches;
mod configs;
mod consuming;
mod producing;
mod wire;

use std::collections::{BTreeMap, BTreeSet};

use milena_client::consumer::{Assignor, Member, TopicPartition};
use milena_protocol::Str;
use milena_testkit::{Command, check};

fn name(text: &str) -> Str {
    text.to_string().into()
}

fn tp(text: &str) -> TopicPartition {
    let (topic, partition) = text.split_once(':').unwrap();
    (name(topic), partition.parse().unwrap())
}

#[derive(Default)]
struct World {
    topics: BTreeMap<Str, i32>,
    /// The members in join order.
    members: Vec<Member>,
}

impl World {
    fn execute(&mut self, line: &str) -> String {
        let command = Command::parse(line);
        match command.name() {
            "topic" => {
                let topic = name(&command.word::<String>(0));
                self.topics.insert(topic, command.get("partitions"));
                String::new()
            }
            "member" => {
                let topics: Vec<String> = command.list("topics");
                let owned: Vec<String> = command.list("owned");
                let id = name(&command.word::<String>(0));
                let member = Member {
                    id: id.clone(),
                    instance_id: command.find::<String>("instance").map(Str::from),
                    topics: topics.iter().map(|topic| name(topic)).collect(),
                    owned: owned.iter().map(|text| tp(text)).collect(),
                    generation: command.find("generation").unwrap_or(-1),
                    previous: (BTreeSet::new(), -1),
                };
                self.members.retain(|member| member.id != id);
                self.members.push(member);
                String::new()
            }
            "gone" => {
                let id: String = command.word(0);
                self.members.retain(|member| *member.id != *id);
                String::new()
            }
            assignor => self.assign(Assignor::from_name(assignor).unwrap()),
        }
    }

    /// Runs the assignor and makes each member the owner of its result.
    fn assign(&mut self, assignor: Assignor) -> String {
        let assignment = assignor.assign(&self.members, &self.topics);
        let mut seen: BTreeSet<&TopicPartition> = BTreeSet::new();
        for member in &self.members {
            let partitions = &assignment[&member.id];
            assert!(partitions.iter().all(|tp| seen.insert(tp)), "given twice");
            assert!(partitions.iter().all(|tp| member.topics.contains(&tp.0)));
        }
        let line = |(id, partitions): (&Str, &BTreeSet<TopicPartition>)| {
            let partitions: Vec<String> =
                partitions.iter().map(|(t, p)| format!("{t}:{p}")).collect();
            format!("{id}: {}\n", partitions.join(" "))
        };
        let text = assignment.iter().map(line).collect();
        for member in &mut self.members {
            member.generation += 1;
            member.owned = assignment[&member.id].clone();
            member.previous = (member.owned.clone(), member.generation);
        }
        text
    }
}

#[test]
fn assignors_distribute_partitions() {
    for file in [
        "range.txt",
        "round_robin.txt",
        "sticky.txt",
        "cooperative_sticky.txt",
    ] {
        let mut world = World::default();
        check(file, |line| world.execute(line));
    }
}
