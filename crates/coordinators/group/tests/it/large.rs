//! A consumer group of 1,000 members and 10,000 partitions: the cost of converging, and the effect of losing one
//! member. It checks counts, not times: a rebalance writes records only for the affected members.

use std::collections::BTreeMap;

use milena_base::Uuid;
use milena_group::GroupConfig;
use milena_protocol::consumer_group_heartbeat_request::TopicPartitions;
use milena_protocol::{ConsumerGroupHeartbeatRequest, Str};

use crate::world::{GroupResponse, Output, World};

const MEMBERS: usize = 1_000;
const TOPICS: u64 = 10;
const PARTITIONS: i32 = 1_000;
const PARTITIONS_PER_MEMBER: usize = TOPICS as usize * PARTITIONS as usize / MEMBERS;

#[derive(Default)]
struct Member {
    epoch: i32,
    owned: BTreeMap<Uuid, Vec<i32>>,
}

struct LargeGroup {
    world: World,
    members: BTreeMap<String, Member>,
    heartbeats: usize,
    records: usize,
}

impl LargeGroup {
    fn heartbeat(&mut self, id: &str) {
        let member = &self.members[id];
        let is_joining = member.epoch == 0;
        let owned = member
            .owned
            .iter()
            .map(|(topic, partitions)| TopicPartitions {
                topic_id: *topic,
                partitions: partitions.clone(),
            });
        let names = (1..=TOPICS).map(|topic| Str::from(format!("t{topic}")));
        let request = ConsumerGroupHeartbeatRequest {
            group_id: "g".into(),
            member_id: Str::copy(id),
            member_epoch: member.epoch,
            rebalance_timeout_ms: if is_joining { 60_000 } else { -1 },
            subscribed_topic_names: is_joining.then(|| names.collect()),
            topic_partitions: Some(owned.collect()),
            ..Default::default()
        };
        let (_, outputs) = self.world.request(1, "c", request);
        self.heartbeats += 1;
        for output in outputs {
            match output {
                Output::Appended(_) => self.records += 1,
                Output::Reply(_, GroupResponse::ConsumerGroupHeartbeat(response)) => {
                    assert_eq!(response.error_code, 0, "{:?}", response.error_message);
                    let member = self.members.get_mut(id).expect("it is there");
                    member.epoch = response.member_epoch;
                    if let Some(assignment) = response.assignment {
                        let topics = assignment.topic_partitions.into_iter();
                        member.owned = topics.map(|t| (t.topic_id, t.partitions)).collect();
                    }
                }
                _ => {}
            }
        }
    }

    /// Sends heartbeats until every member has its assignment. Returns the number of heartbeats and records.
    fn converge(&mut self, partitions: usize) -> (usize, usize) {
        let before = (self.heartbeats, self.records);
        for _ in 0..5 {
            self.world.advance_clock(1_000);
            for id in self.members.keys().cloned().collect::<Vec<_>>() {
                self.heartbeat(&id);
            }
            let owned = self
                .members
                .values()
                .flat_map(|member| member.owned.values());
            if owned.map(Vec::len).sum::<usize>() == partitions {
                return (self.heartbeats - before.0, self.records - before.1);
            }
        }
        panic!("the group does not settle");
    }
}

#[test]
fn a_large_group_moves_only_the_affected_members() {
    let config = GroupConfig::default();
    let mut group = LargeGroup {
        world: World::new(config, 1, 1),
        members: BTreeMap::new(),
        heartbeats: 0,
        records: 0,
    };
    for topic in 1..=TOPICS {
        group
            .world
            .topics
            .create(&format!("t{topic}"), topic, PARTITIONS);
    }
    group.world.elect(0);
    for number in 0..MEMBERS {
        let id = format!("m{number:04}");
        group.members.insert(id.clone(), Member::default());
        group.heartbeat(&id);
    }
    let total = TOPICS as usize * PARTITIONS as usize;
    let (heartbeats, records) = group.converge(total);
    println!(
        "{MEMBERS} members, {total} partitions: settled by {heartbeats} beats, {records} records"
    );

    let (lost_member_id, _) = group.members.pop_first().expect("one of them");
    let request = ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: Str::from(lost_member_id),
        member_epoch: -1,
        ..Default::default()
    };
    group.world.request(1, "c", request);
    let owned = |group: &LargeGroup| -> Vec<usize> {
        let count = |member: &Member| member.owned.values().map(Vec::len).sum();
        group.members.values().map(count).collect()
    };
    let before = owned(&group);
    let (heartbeats, records) = group.converge(total);
    let moved = before.iter().zip(owned(&group)).filter(|(a, b)| **a != *b);
    let moved = moved.count();
    println!(
        "one lost: settled by {heartbeats} beats, {records} records, {moved} members have something new"
    );
    assert_eq!(
        moved, PARTITIONS_PER_MEMBER,
        "each partition of the lost one goes to another"
    );
    // One target record per member that gains a partition, and one epoch record per member.
    assert!(records <= moved + MEMBERS + 1, "{records} records");
}
