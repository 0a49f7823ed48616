//! Carries out the moves of the real planner after brokers have joined or while they are drained. Like the tools, it
//! keeps no plan: it plans again from the newest metadata until nothing is left to move.

use std::collections::{BTreeMap, BTreeSet};

use milena_balancer::{Broker, BrokerState, Cluster, Partition, Plan, PlanError, Request, Topic};
use milena_base::{BrokerId, TopicIdPartition};
use milena_metadata::Image;

use crate::clients::admin::AdminOp;
use crate::partition_checks::{Check, MIN_IN_SYNC, violation};
use crate::plan::{MILLI, Scale, Time};
use crate::world::World;

const PLAN_EVERY: Time = 500 * MILLI;
const MOVES_AT_ONCE_MAX: usize = 3;
const REPLICATION_FACTOR: usize = 3;
const RECORD_BYTES: u64 = 100;

/// The operator's goal, and the progress towards it.
#[derive(Debug, Default)]
pub struct Scaling {
    /// `None` until the first change of the brokers.
    request: Option<Request>,
    /// The sizes at the last change. Sizes that keep growing would keep the planner busy.
    bytes: BTreeMap<TopicIdPartition, u64>,
    plans_at: Time,
}

impl World {
    pub fn scale(&mut self, node: usize, scale: Scale) {
        let known = self.partition_checks.partitions.iter();
        let bytes = known.map(|(id, known)| (*id, known.exposed as u64 * RECORD_BYTES));
        self.scaling.bytes = bytes.collect();
        let id = self.nodes[node].id();
        let request = self.scaling.request.get_or_insert_default();
        request.rebalance = scale != Scale::Drain;
        match scale {
            Scale::Join => self.boot(node),
            Scale::Drain => drop(request.drain.insert(id)),
            Scale::Refill => drop(request.drain.remove(&id)),
        }
    }

    /// Starts the next moves, once the administrator has sent the previous ones.
    pub fn move_replicas(&mut self) {
        let is_busy = || {
            self.clients[0]
                .actor
                .unfinished(&self.partition_checks)
                .is_some()
        };
        if self.scaling.request.is_none() || self.now < self.scaling.plans_at || is_busy() {
            return;
        }
        self.scaling.plans_at = self.now + PLAN_EVERY;
        // A request is impossible while too many brokers are down.
        let Some((image, Ok(plan))) = self
            .newest_image()
            .and_then(|image| Some((image.clone(), self.planned(&image)?)))
        else {
            return;
        };
        for step in plan.moves.iter().take(MOVES_AT_ONCE_MAX) {
            self.note(
                "planner",
                format!(
                    "moves {}-{} from {:?} to {:?}",
                    step.topic, step.partition, step.from, step.to
                ),
            );
            let topic_id = image.topics.id(&step.topic).expect("it is in the plan");
            for removed in step.from.iter().filter(|id| !step.to.contains(id)) {
                let id = TopicIdPartition::new(topic_id, step.partition);
                self.partition_checks.move_away(removed.0 as usize - 1, id);
            }
            let replicas = step.to.clone();
            self.request_admin_op(AdminOp::Reassign(
                step.topic.clone(),
                step.partition,
                replicas,
            ));
        }
        if !plan.moves.is_empty() {
            self.request_admin_op(AdminOp::Elect);
        }
    }

    fn planned(&self, image: &Image) -> Option<Result<Plan, PlanError>> {
        let request = self.scaling.request.as_ref()?;
        let brokers = image.cluster.brokers.values().map(|broker| Broker {
            id: broker.id,
            rack: None,
            state: if broker.is_active() {
                BrokerState::Available
            } else {
                BrokerState::Offline
            },
            capacity_bytes: None,
            log_dirs: BTreeMap::new(),
        });
        let topics = image.topics.by_name().map(|topic| {
            let partitions = topic.partitions.iter().map(|(index, partition)| {
                let target = partition
                    .replicas
                    .iter()
                    .filter(|id| !partition.removing_replicas.contains(id));
                let lagging = partition
                    .replicas
                    .iter()
                    .filter(|id| !partition.isr.contains(id));
                let bytes = self
                    .scaling
                    .bytes
                    .get(&TopicIdPartition::new(topic.id, *index));
                Partition {
                    index: *index,
                    replicas: target.copied().collect(),
                    leader: partition.has_leader().then_some(partition.leader),
                    lagging: lagging.copied().collect(),
                    bytes: bytes.copied().unwrap_or(0),
                    is_reassigning: partition.is_reassigning(),
                }
            });
            Topic {
                name: topic.name.to_string(),
                min_insync_replicas: MIN_IN_SYNC,
                partitions: partitions.collect(),
            }
        });
        let cluster = Cluster {
            brokers: brokers.collect(),
            topics: topics.collect(),
        };
        Some(milena_balancer::plan(&cluster, request))
    }

    /// Describes what is left to move.
    pub fn pending_moves(&self) -> Option<String> {
        let planned = self.planned(&*self.newest_image()?)?;
        let mut partitions = self.partitions().into_iter();
        if let Some((id, name, _)) = partitions.find(|(.., partition)| partition.is_reassigning()) {
            return Some(format!("{name}-{} is being reassigned", id.partition));
        }
        match planned {
            Ok(plan) => plan
                .moves
                .first()
                .map(|step| format!("the planner still has {step:?}")),
            Err(impossible) => Some(impossible.to_string()),
        }
    }

    /// After convergence, every partition has its replication factor and a drained broker hosts no replica. After a
    /// balance, the replica counts of the other brokers differ by at most one from their mean.
    pub fn scaling_is_complete(&self) -> Check {
        let Some(request) = &self.scaling.request else {
            return Ok(());
        };
        let partitions = self.partitions();
        for (id, name, partition) in &partitions {
            let replicas: BTreeSet<BrokerId> = partition.replicas.iter().copied().collect();
            if replicas.len() != REPLICATION_FACTOR {
                return violation(
                    "scaling-completes",
                    format!("{name}-{} has the replicas {replicas:?}", id.partition),
                );
            }
        }
        let brokers = || self.nodes.iter().filter(|node| node.config.is_broker());
        let (total, used) = (
            partitions.len() * REPLICATION_FACTOR,
            brokers().count() - request.drain.len(),
        );
        for node in brokers() {
            let hosted = node
                .live
                .as_ref()
                .map_or(0, |live| live.broker.partitions.all_open().len());
            let is_expected = if request.drain.contains(&node.id()) {
                hosted == 0
            } else {
                !request.rebalance || (hosted * used).abs_diff(total) <= used
            };
            if !is_expected {
                return violation(
                    "scaling-completes",
                    format!(
                        "n{} hosts {hosted} of {total} replicas after {request:?}",
                        node.id()
                    ),
                );
            }
        }
        Ok(())
    }
}
