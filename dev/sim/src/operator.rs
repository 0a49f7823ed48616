//! The operator of a combined plan, who acts while the faults last.
//!
//! Each request has a connection of its own and is never repeated, so one that hangs delays no other. It may fail, or
//! take effect much later. The checks therefore allow its result from the moment at which it is sent.

use milena_base::{BrokerId, Prng, TopicIdPartition};
use milena_metadata::{ConfigResource, Image, Partition};
use milena_protocol::Request;

use crate::clients::admin::{FIRST_DELETION_TAG, UNTRACKED_TAG};
use crate::clients::admin_requests as requests;
use crate::plan::{MixedTopic, Operation, is_lossy, is_mixed, pick};
use crate::world::World;

const THROTTLES: [&str; 2] = [
    "replica.alter.log.dirs.io.max.bytes.per.second",
    "log.cleaner.io.max.bytes.per.second",
];
const UNTHROTTLED: &str = "1000000000";
const MIN_ISR: &str = "min.insync.replicas";
const PARTITIONS_MAX: i32 = 3;

impl World {
    /// Some operations apply to all mixed topics instead of the given one.
    pub fn operate(
        &mut self,
        node: usize,
        operation: Operation,
        topic: &'static str,
        selector: u64,
    ) {
        use Operation::{Configure, DeleteRecords, ElectUnclean, Reassign};
        let prng = &mut Prng::new(selector);
        let mut topics = vec![topic];
        if matches!(
            operation,
            Configure | DeleteRecords | ElectUnclean | Reassign
        ) && prng.chance(1, 3)
        {
            topics = self
                .plan
                .shape
                .mixed_topics()
                .iter()
                .map(|it| it.name)
                .collect();
        }
        for topic in topics {
            self.operate_on(node, operation, topic, prng);
        }
    }

    /// Returns `None` if the operation is impossible now.
    fn operate_on(
        &mut self,
        node: usize,
        operation: Operation,
        topic: &'static str,
        prng: &mut Prng,
    ) -> Option<()> {
        let image = self.newest_image()?;
        let found = image.topics.named(topic)?;
        let count = found.partitions.len() as i32;
        let id = TopicIdPartition::new(found.id, prng.below(count as u64) as i32);
        let partition = found.partitions.get(&id.partition)?;

        match operation {
            Operation::Configure => self.change_settings(topic, prng),
            Operation::RepeatSettings => self.repeat_settings(topic, &image),
            Operation::Reassign => self.reassign(topic, id, partition, prng),
            Operation::CancelReassignment => {
                self.submit(requests::cancel_reassignment(topic, id.partition), 0)
            }
            Operation::Move => self.move_between_dirs(node, prng.chance(1, 3).then_some(topic)),
            Operation::Throttle => THROTTLES.iter().try_for_each(|key| {
                let rate = pick(&["50", "500", "3000", UNTHROTTLED], prng);
                self.submit(requests::alter_cluster_config(key, rate), 1)
            }),
            Operation::DeleteRecords if is_mixed(topic) => self.trim(topic, id, partition, prng),
            Operation::AddPartition if count < PARTITIONS_MAX && !topic.starts_with("__") => {
                self.submit(requests::create_partitions(topic, count + 1), 3)
            }
            // A transactor would keep its writes for the deleted topic.
            Operation::Recreate if !self.mixed_topic(topic)?.has_transactions => {
                self.recreate_topic(topic);
                Some(())
            }
            Operation::ElectPreferred => self.submit(requests::elect_leaders(), 2),
            Operation::ElectUnclean
                if self.mixed_topic(topic)?.may_elect_uncleanly && !partition.has_leader() =>
            {
                self.partition_checks.mixed.rules_of(topic).allows_unclean = true;
                self.submit(requests::elect_unclean(topic, id.partition), 2)
            }
            Operation::ChangeVoters => self.toggle_voter(prng),
            Operation::RemoveDisk => self.remove_failed_disk(),
            Operation::DeleteRecords
            | Operation::AddPartition
            | Operation::Recreate
            | Operation::ElectUnclean => None,
        }
    }

    /// Lets the throttled work finish once the faults have healed.
    pub fn lift_throttles(&mut self) {
        let Some(image) = self.newest_image() else {
            return;
        };
        for key in THROTTLES {
            let rate = image.configs.value(&ConfigResource::default_broker(), key);
            if rate.is_some_and(|rate| rate.as_str() != UNTHROTTLED) {
                self.submit(requests::alter_cluster_config(key, UNTHROTTLED), 1);
            }
        }
    }

    fn mixed_topic(&self, name: &str) -> Option<&MixedTopic> {
        self.plan
            .shape
            .mixed_topics()
            .iter()
            .find(|it| it.name == name)
    }

    /// Sends a request to any broker that serves clients.
    fn submit(&mut self, request: impl Request, version: i16) -> Option<()> {
        let mut brokers = self.plan.shape.brokers();
        brokers.retain(|node| self.nodes[*node].serving().is_some());
        self.prng.shuffle(&mut brokers);
        self.submit_to(*brokers.first()?, request, version);
        Some(())
    }

    fn submit_to(&mut self, node: usize, request: impl Request, version: i16) {
        self.submit_with_tag(node, request, version, UNTRACKED_TAG);
    }

    fn submit_with_tag(&mut self, node: usize, request: impl Request, version: i16, tag: u64) {
        self.note("operator", format_args!("{request:?}"));
        let connection = 1 + self.clients[0].links.len();
        self.run_client(0, |_, cx| {
            cx.send_on((node, connection), request, version, tag);
            Ok(())
        });
    }

    fn change_settings(&mut self, topic: &'static str, prng: &mut Prng) -> Option<()> {
        let mut settings = match self.mixed_topic(topic) {
            Some(mixed) => mixed.draw_settings(prng),
            None => vec![(MIN_ISR, *pick(&["2", "3"], prng))],
        };
        if prng.chance(1, 2) {
            settings = vec![*pick(&settings, prng)];
        }
        self.partition_checks.mixed.rules_of(topic).allow(&settings);
        self.submit(requests::alter_topic_configs(topic, &settings), 1)
    }

    fn repeat_settings(&mut self, topic: &str, image: &Image) -> Option<()> {
        let present = image.configs.get(&ConfigResource::topic(topic));
        let settings = present
            .iter()
            .map(|(key, value)| (key.as_str(), value.as_str()));
        self.submit(
            requests::alter_topic_configs(topic, &Vec::from_iter(settings)),
            1,
        )?;
        let min_isr = image
            .configs
            .value(&ConfigResource::default_broker(), MIN_ISR)?;
        self.submit(requests::alter_cluster_config(MIN_ISR, min_isr), 1)
    }

    fn reassign(
        &mut self,
        topic: &str,
        id: TopicIdPartition,
        partition: &Partition,
        prng: &mut Prng,
    ) -> Option<()> {
        let mut replicas: Vec<BrokerId> = Vec::new();
        for node in self.plan.shape.brokers() {
            // A cancellation can also remove the replicas that this adds.
            self.partition_checks.move_away(node, id);
            replicas.push(self.nodes[node].id());
        }
        prng.shuffle(&mut replicas);
        if prng.chance(1, 2) {
            replicas.sort_by_key(|replica| *replica != partition.leader);
        }

        let counts: &[usize] = match topic {
            _ if is_lossy(topic) => &[1, 2, 2, 3],
            _ if is_mixed(topic) => &[2, 3],
            _ => &[3, 4],
        };
        replicas.truncate(*pick(counts, prng));
        self.submit(requests::reassign(topic, id.partition, &replicas), 0)
    }

    /// Moves the node's replicas of one topic, or those of all mixed topics.
    fn move_between_dirs(&mut self, node: usize, topic: Option<&str>) -> Option<()> {
        for (_, hosted) in self.nodes[node].serving()?.broker.partitions.all_open() {
            let name = &hosted.partition.name;
            if topic.map_or(is_mixed(&name.topic), |topic| name.topic == topic) {
                let path = self.nodes[node].config.log_dirs().get(1 - hosted.dir().0)?;
                self.submit_to(node, requests::alter_log_dir(name, path.to_str()?), 2);
            }
        }
        Some(())
    }

    fn trim(
        &mut self,
        topic: &str,
        id: TopicIdPartition,
        partition: &Partition,
        prng: &mut Prng,
    ) -> Option<()> {
        let leader = usize::try_from(partition.leader.0 - 1).ok()?;
        let hosted = self.nodes[leader].serving()?.broker.partitions.hosted(id)?;
        let offsets = hosted.partition.offsets();
        let readable = (offsets.high_watermark.0 - offsets.log_start.0) as u64;
        let kept_max = readable.min(*pick(&[10, u64::MAX], prng));
        let offset = offsets.high_watermark.0 - prng.below(kept_max + 1) as i64;

        let rules = self.partition_checks.mixed.rules_of(topic);
        rules.log_start_max = rules.log_start_max.max(offset);
        let number = self
            .partition_checks
            .mixed
            .on_deletion_sent(&hosted, offset);
        let request = requests::delete_records(topic, id.partition, offset);
        self.submit_with_tag(leader, request, 2, FIRST_DELETION_TAG + number);
        Some(())
    }

    fn toggle_voter(&mut self, prng: &mut Prng) -> Option<()> {
        let node = &self.nodes[prng.below(self.plan.shape.controllers() as u64) as usize];
        let leader = self.nodes[self.controller()?].live.as_ref()?;
        if leader.quorum().raft().voters().get(node.id()).is_none() {
            self.submit(requests::add_voter(node.id(), node.directory), 0)
        } else if self.plan.shape.is_needed_for_bootstrap(node.index) {
            None
        } else {
            self.submit(requests::remove_voter(node.id(), node.directory), 0)
        }
    }
}
