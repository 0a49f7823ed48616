//! The mistakes and losses after which the same cluster keeps running.

use std::sync::Arc;

use milena_backup::restore::Plan;
use milena_base::TopicIdPartition;
use milena_broker::storage::Hosted;
use milena_protocol::DeleteTopicsRequest;
use milena_protocol::delete_topics_request::DeleteTopicState;

use super::{Run, SETTLES_WITHIN, STARTS_WITHIN};
use crate::backup_checks::{Command, wall_clock};
use crate::clients::history_writer::{COMPACTED_TOPIC, IDLE, ORDINARY_TOPIC, TIERED_TOPIC};
use crate::partition_checks::{Check, violation};
use crate::plan::{MILLI, SECOND, StoreFault, Time};

/// A writer notices a defect within this time, and deletes an outdated object.
const INSPECTS_WITHIN: Time = 16 * SECOND;
const DELETION_DELAY: Time = 35 * SECOND;

impl Run {
    pub(super) fn lost_logs(&mut self) -> Check {
        let plan = self.current_plan();
        self.each_node(|world, node| {
            world.nodes[node].loses_logs = true;
            world.kill(node, 4 * SECOND);
        });
        let outage = self.prng.below(16 * SECOND);
        let world = &mut self.clusters[0].world;
        world.break_store(None, StoreFault::Down, outage);
        self.advance(outage.saturating_sub(SECOND))?;
        if outage > 6 * SECOND {
            self.each_node(|world, node| world.kill(node, 500 * MILLI));
        }
        self.offsets_are_not_reused(&plan)?;
        self.work()?;
        self.uploads_are_readable(&plan)
    }

    /// Waits for the leaders. Each has to begin after the offsets in the bucket.
    fn offsets_are_not_reused(&mut self, plan: &Plan) -> Check {
        let deadline = self.now + STARTS_WITHIN;
        for topic in [COMPACTED_TOPIC, ORDINARY_TOPIC, TIERED_TOPIC] {
            let id = partition_of(plan, topic);
            while self.leader(id).is_none() && self.now < deadline {
                self.advance(100 * MILLI)?;
            }
            let start = self.leader(id).map(|it| it.partition.role().epoch_start);
            let end = plan.partitions[&id].end;
            if start < Some(end) {
                let details = format!("{topic} continues at {start:?}, but had {end} records");
                return violation("offsets-are-not-reused", details);
            }
        }
        Ok(())
    }

    /// The records of the earlier segments are rebuilt, so the leader can read them.
    fn uploads_are_readable(&self, plan: &Plan) -> Check {
        let id = partition_of(plan, TIERED_TOPIC);
        let offsets = plan.partitions[&id].start..plan.partitions[&id].end;
        let nodes = self.clusters[0].world.nodes.iter();
        let mut brokers = nodes.filter_map(|node| Some(&node.live.as_ref()?.broker));
        let remote = brokers.find_map(|broker| broker.remote.catalog.log(id));
        let unknown = self.leader(id).zip(remote).map(|(leader, remote)| {
            remote.first_unknown(&leader.partition.reader().epochs(), offsets)
        });
        match unknown {
            Some(None) => Ok(()),
            _ => violation("uploads-are-readable", format!("unknown: {unknown:?}")),
        }
    }

    pub(super) fn expired_objects(&mut self) -> Check {
        self.clusters[0].history.set(IDLE);
        self.advance(3 * SECOND)?;
        let plan = self.current_plan();
        let [topic_id, ordinary_id] =
            [COMPACTED_TOPIC, ORDINARY_TOPIC].map(|it| partition_of(&plan, it).topic_id);
        let store = self.bucket.store.clone();
        let pieces = || {
            let objects = store.objects().into_iter();
            objects.filter(|(key, _)| key.contains(&topic_id.to_string()))
        };
        pieces().for_each(|(key, _)| store.set_object(&key, None));
        let stream = store
            .objects()
            .into_keys()
            .filter(|key| key.contains(&ordinary_id.to_string()));
        stream
            .filter(|_| self.prng.chance(1, 2))
            .for_each(|key| store.set_object(&key, None));
        self.advance(INSPECTS_WITHIN)?;
        self.check()?;
        for (key, bytes) in pieces() {
            let mut bytes = bytes.to_vec();
            let at = self.prng.below(bytes.len() as u64) as usize;
            bytes[at] ^= 1;
            store.set_object(&key, Some(bytes.into()));
        }
        // A new process reads everything back soon.
        self.each_node(|world, node| world.kill(node, 500 * MILLI));
        self.advance(SETTLES_WITHIN + INSPECTS_WITHIN)?;
        self.check()
    }

    pub(super) fn undo(&mut self) -> Check {
        let delay = (DELETION_DELAY / MILLI).to_string();
        self.configure("", "remote.storage.deletion.delay.ms", &delay);
        self.advance(2 * SECOND)?;
        let (plan, mistake_at) = (self.current_plan(), self.now + SECOND);
        self.checks.as_of = Some(wall_clock(self.now));
        self.advance(SECOND)?;
        self.delete_topic(COMPACTED_TOPIC);
        let is_expired = self.prng.chance(1, 2);
        for topic in [ORDINARY_TOPIC, TIERED_TOPIC] {
            if is_expired {
                self.configure(topic, "retention.ms", "1");
            } else {
                self.delete_topic(topic);
            }
        }
        self.advance(2 * SECOND)?;
        self.work()?;
        self.advance(mistake_at + DELETION_DELAY - 3 * SECOND - self.now)?;
        self.check()?;
        self.advance(INSPECTS_WITHIN)?;
        let segments = plan.partitions.values().flat_map(|it| &it.segments);
        let mut ids = Vec::from_iter(segments.map(|it| it.id.id.to_string()));
        ids.push(partition_of(&plan, COMPACTED_TOPIC).topic_id.to_string());
        // A sweep finds the oldest piece within an inspection, and the cleanup then waits for running restores.
        self.advance(INSPECTS_WITHIN)?;
        ids.push(format!(
            "{}/0/{:020}-",
            partition_of(&plan, ORDINARY_TOPIC).topic_id,
            0
        ));
        let mut keys = self.bucket.store.objects().into_keys();
        match keys.find(|key| ids.iter().any(|id| key.contains(id))) {
            Some(key) => violation("the-delay-ends", key),
            None => Ok(()),
        }
    }

    pub(super) fn slow_drill(&mut self) -> Check {
        let plan = self.current_plan();
        // Every backup now replaces the copy of the log.
        self.configure(COMPACTED_TOPIC, "delete.retention.ms", "0");
        self.advance(INSPECTS_WITHIN)?;
        let command = Command::start(&self.bucket, self.now);
        match command.values_of_copy(&plan, &self.bucket, &self.template.config) {
            Ok(values) if values.len() as u64 >= self.checks.count() => self.check(),
            result => violation("drills-succeed", format!("{result:?}")),
        }
    }

    /// What the only generation restores.
    fn current_plan(&self) -> Plan {
        let command = Command::start(&self.bucket, self.now);
        let mut backups = command.list();
        backups.retain(|backup| !backup.topics().is_empty());
        let plan = command.plan(&backups[0], &self.template.config);
        plan.expect("the checks have just restored it")
    }

    fn each_node(&mut self, action: impl Fn(&mut crate::world::World, usize)) {
        let world = &mut self.clusters[0].world;
        (0..world.nodes.len()).for_each(|node| action(world, node));
    }

    pub(super) fn leader(&self, id: TopicIdPartition) -> Option<Arc<Hosted>> {
        let nodes = self.clusters[0].world.nodes.iter();
        let mut replicas =
            nodes.filter_map(|node| node.live.as_ref()?.broker.partitions.hosted(id));
        replicas.find(|hosted| hosted.partition.role().is_leader)
    }

    fn delete_topic(&mut self, name: &'static str) {
        self.request(DeleteTopicsRequest {
            topics: vec![DeleteTopicState {
                name: Some(name.into()),
                ..DeleteTopicState::default()
            }],
            ..DeleteTopicsRequest::default()
        });
    }
}

fn partition_of(plan: &Plan, topic: &str) -> TopicIdPartition {
    let id = plan.image.topics.id(topic).expect("the topic is backed up");
    TopicIdPartition::new(id, 0)
}
