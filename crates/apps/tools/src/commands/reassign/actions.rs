//! The actions of `kafka-reassign-partitions`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_admin::reassignments::{self, Reassignments};
use milena_admin::throttles::{
    self, DIR_RATE, FOLLOWER_RATE, FOLLOWER_REPLICAS, LEADER_RATE, LEADER_REPLICAS, Move,
};
use milena_base::{BrokerId, TopicPartition, plural_suffix};
use milena_cli::output::out;
use milena_client::{Client, Error};
use tokio::time::{Instant, sleep};

use super::Failure;
use super::placement::{self, Candidate, Start};
use super::plan::{self, Assignment, Plan, Replica, joined, replica_name};
use super::{cluster, states};
use crate::shared::config_resources;

const BUSY: &str = "Cannot execute because there is an existing partition assignment.  Use --additional to override this and create a new partition assignment in addition to the existing one. The --additional flag can also be used to change the throttle by resubmitting the current reassignment.";
const VERIFY_LATER: &str = "Warning: You must run --verify periodically, until the reassignment completes, to ensure the throttle is removed.";

/// The backoff before a log directory move is retried.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// The options of `--execute`. Throttles are in bytes per second; a negative number means none.
pub struct Execution {
    pub additional: bool,
    pub throttle: i64,
    pub dir_throttle: i64,
    pub timeout_ms: i64,
    pub allow_factor_change: bool,
}

/// Runs actions against a cluster.
pub struct Reassigner {
    pub client: Client,
}

type ActionResult = Result<(), Failure>;

impl Reassigner {
    pub async fn list(&mut self) -> ActionResult {
        let all = reassignments::list(&mut self.client, None).await?;
        out(states::ongoing(&all) + "\n");
        Ok(())
    }

    pub async fn generate(
        &mut self,
        topics: &str,
        brokers: &str,
        rack_aware: bool,
    ) -> ActionResult {
        let allowed: BTreeSet<BrokerId> = plan::brokers(brokers)?.into_iter().collect();
        let topics = plan::topics(topics)?;
        let names = topics.iter().map(String::as_str).collect();
        let current = cluster::replicas(&mut self.client, &names, false).await?;
        let live = cluster::brokers(&mut self.client).await?;
        let candidates = candidates(&live, &allowed, rack_aware)?;
        let count = candidates.len().max(1) as u64;
        let ongoing = reassignments::list(&mut self.client, None).await?;
        let targets = placement::without_removed_replicas(&current, &ongoing);
        let random = self.client.random();
        let proposed = placement::propose(&targets, &candidates, || Start {
            first: random.below(count) as usize,
            shift: random.below(count) as usize,
        })?;
        let dirs = self.dirs_of(&current, &live).await?;
        out(format_args!(
            "Current partition replica assignment\n{}\n\nProposed partition reassignment configuration\n{}\n",
            plan::json(&current, &dirs),
            plan::json(&proposed, &BTreeMap::new())
        ));
        Ok(())
    }

    /// The log directories of replicas on live brokers.
    async fn dirs_of(
        &mut self,
        assignment: &Assignment,
        live: &[Candidate],
    ) -> Result<BTreeMap<Replica, String>, Error> {
        let assigned: BTreeSet<BrokerId> = assignment.values().flatten().copied().collect();
        let live = live.iter().map(|(id, _)| *id);
        let brokers = live.filter(|id| assigned.contains(id)).collect();
        let found = cluster::dirs(&mut self.client, &brokers).await?;
        let current = found
            .into_iter()
            .filter_map(|(replica, (dir, _))| Some((replica, dir?)));
        Ok(current.collect())
    }

    pub async fn execute(&mut self, plan: &Plan, execution: &Execution) -> ActionResult {
        let ongoing = reassignments::list(&mut self.client, None).await?;
        if !execution.additional && !ongoing.is_empty() {
            return Err(Failure::Terse(BUSY.into()));
        }
        let proposed = plan.assignment();
        let live = cluster::brokers(&mut self.client).await?;
        let known = |id: &BrokerId| live.iter().any(|(live, _)| live == id);
        if let Some(id) = proposed.values().flatten().find(|id| !known(id)) {
            return Err(Failure::Command(format!("Unknown broker id {id}")));
        }
        let current = self.current_assignment(&proposed).await?;
        let dirs = self.dirs_of(&current, &live).await?;
        out(format_args!(
            "Current partition replica assignment\n\n{}\n\nSave this to use as the --reassignment-json-file option during rollback\n",
            plan::json(&current, &dirs)
        ));
        self.throttle(plan, execution, &ongoing, &proposed, &current)
            .await?;
        let targets = proposed.into_iter().map(|(tp, to)| (tp, Some(to)));
        let targets: BTreeMap<TopicPartition, Option<Vec<BrokerId>>> = targets.collect();
        let allow = execution.allow_factor_change;
        let rejected = reassignments::alter(&mut self.client, &targets, allow).await?;
        if !rejected.is_empty() {
            let text = format!(
                "Error reassigning partition(s):\n{}",
                error_lines(&rejected)
            );
            return Err(Failure::Terse(text));
        }
        out(format_args!(
            "Successfully started partition reassignment{} for {}\n",
            plural_suffix(targets.len()),
            joined(targets.keys())
        ));
        self.move_dirs(plan.dirs.clone(), execution.timeout_ms)
            .await
    }

    /// The replicas of these partitions. It is an error if one does not exist.
    async fn current_assignment(&mut self, assignment: &Assignment) -> Result<Assignment, Error> {
        let topics = assignment.keys().map(|tp| tp.topic.as_str()).collect();
        let mut found = cluster::replicas(&mut self.client, &topics, false).await?;
        found.retain(|tp, _| assignment.contains_key(tp));
        let mut missing = assignment
            .keys()
            .filter(|p| !found.contains_key(*p))
            .peekable();
        if missing.peek().is_some() {
            Err(cluster::unknown_partitions_error(missing))
        } else {
            Ok(found)
        }
    }

    async fn throttle(
        &mut self,
        plan: &Plan,
        execution: &Execution,
        ongoing: &Reassignments,
        proposed: &Assignment,
        current: &Assignment,
    ) -> ActionResult {
        let inter_broker = execution.throttle;
        let intra_broker = execution.dir_throttle;
        if inter_broker < 0 && intra_broker < 0 {
            return Ok(());
        }
        out(format_args!("{VERIFY_LATER}\n"));
        if inter_broker >= 0 {
            let moves = throttles::moves(ongoing, proposed, current);
            let sources: fn(&Move) -> &BTreeSet<BrokerId> = |m| &m.sources;
            let leaders = throttles::throttled(&moves, sources);
            let followers = throttles::throttled(&moves, |m| &m.destinations);
            let topics = leaders.iter().map(|(topic, leaders)| {
                let followers = followers.get(topic).map_or("", String::as_str);
                let set = [
                    (LEADER_REPLICAS, Some(leaders.as_str())),
                    (FOLLOWER_REPLICAS, Some(followers)),
                ];
                (&topic[..], set)
            });
            config_resources::alter_topics(&mut self.client, topics).await?;
            let keys = [LEADER_RATE, FOLLOWER_RATE];
            for broker in throttles::brokers(&moves) {
                cluster::alter_rates(&mut self.client, broker, &keys, Some(inter_broker)).await?;
            }
            out(format_args!(
                "The inter-broker throttle limit was set to {inter_broker} B/s\n"
            ));
        }
        if intra_broker >= 0 {
            let brokers: BTreeSet<BrokerId> =
                plan.dirs.keys().map(|(broker, ..)| *broker).collect();
            for broker in brokers {
                cluster::alter_rates(&mut self.client, broker, &[DIR_RATE], Some(intra_broker))
                    .await?;
            }
            out(format_args!(
                "The replica-alter-dir throttle limit was set to {intra_broker} B/s\n"
            ));
        }
        Ok(())
    }

    /// Retries until every move has begun, or until the timeout.
    async fn move_dirs(
        &mut self,
        mut pending: BTreeMap<Replica, String>,
        timeout_ms: i64,
    ) -> ActionResult {
        let timeout = Duration::from_millis(timeout_ms.max(0) as u64);
        let until = Instant::now() + timeout;
        while !pending.is_empty() {
            for replica in reassignments::move_dirs(&mut self.client, &pending).await? {
                let Some(dir) = pending.remove(&replica) else {
                    continue;
                };
                let (broker, topic, partition) = replica;
                out(format_args!(
                    "Successfully started moving log directory to {dir} for replica {topic}-{partition} with broker {broker} \n"
                ));
            }
            if pending.is_empty() {
                break;
            }
            if Instant::now() >= until {
                return Err(Failure::Terse(format!(
                    "Timed out before log directory move{} could be started for: {}",
                    plural_suffix(pending.len()),
                    joined(pending.keys().map(replica_name))
                )));
            }
            sleep(RETRY_BACKOFF).await;
        }
        Ok(())
    }

    async fn dirs_of_plan(&mut self, plan: &Plan) -> Result<states::Dirs, Error> {
        let brokers = plan.dirs.keys().map(|(broker, ..)| *broker).collect();
        cluster::dirs(&mut self.client, &brokers).await
    }

    pub async fn verify(&mut self, plan: &Plan, preserve: bool) -> ActionResult {
        let ongoing = reassignments::list(&mut self.client, None).await?;
        let settled = plan.targets.iter().map(|(tp, _)| tp);
        let settled = settled.filter(|tp| !ongoing.contains_key(*tp));
        let topics = settled.map(|tp| tp.topic.as_str()).collect();
        let current = cluster::replicas(&mut self.client, &topics, true).await?;
        out(states::partitions(&plan.targets, &ongoing, &current) + "\n");
        let found = self.dirs_of_plan(plan).await?;
        out(states::dirs(&plan.dirs, &found) + "\n");
        let moving = states::any_moving(&plan.dirs, &found);
        if ongoing.is_empty() && !moving && !preserve {
            self.clear_throttles(plan).await?;
        }
        Ok(())
    }

    pub async fn cancel(&mut self, plan: &Plan, preserve: bool, timeout_ms: i64) -> ActionResult {
        let partitions: Vec<TopicPartition> =
            plan.targets.iter().map(|(tp, _)| tp.clone()).collect();
        let ongoing = reassignments::list(&mut self.client, Some(&partitions)).await?;
        let targets: BTreeMap<TopicPartition, Option<Vec<BrokerId>>> =
            ongoing.into_keys().map(|tp| (tp, None)).collect();
        if targets.is_empty() {
            out("None of the specified partition reassignments are active.\n");
        } else {
            let rejected = reassignments::alter(&mut self.client, &targets, true).await?;
            if !rejected.is_empty() {
                return Err(Failure::Terse(format!(
                    "Error cancelling partition reassignment{} for:\n{}",
                    plural_suffix(rejected.len()),
                    error_lines(&rejected)
                )));
            }
            out(format_args!(
                "Successfully cancelled partition reassignment{} for: {}\n",
                plural_suffix(targets.len()),
                joined(targets.keys())
            ));
        }
        let found = self.dirs_of_plan(plan).await?;
        let reverted: BTreeMap<Replica, String> = found
            .into_iter()
            .filter(|(replica, (_, future))| plan.dirs.contains_key(replica) && future.is_some())
            .filter_map(|(replica, (current, _))| Some((replica, current?)))
            .collect();
        if reverted.is_empty() {
            // As in Kafka, without a line break.
            out("None of the specified partition moves are active.");
        } else {
            self.move_dirs(reverted, timeout_ms).await?;
        }
        if !preserve {
            self.clear_throttles(plan).await?;
        }
        Ok(())
    }

    /// Removes all throttles, because it is no longer known which brokers had them. One failure must not leave the
    /// other throttles behind, so the first error is returned at the end.
    async fn clear_throttles(&mut self, plan: &Plan) -> Result<(), Error> {
        let live = cluster::brokers(&mut self.client).await?;
        let mut brokers: BTreeSet<BrokerId> = live.into_iter().map(|(id, _)| id).collect();
        brokers.extend(plan.targets.iter().flat_map(|(_, replicas)| replicas));
        out(format_args!(
            "Clearing broker-level throttles on broker{} {}\n",
            plural_suffix(brokers.len()),
            joined(&brokers)
        ));
        let keys = [LEADER_RATE, FOLLOWER_RATE, DIR_RATE];
        let mut result = Ok(());
        for broker in brokers {
            result = result.and(cluster::alter_rates(&mut self.client, broker, &keys, None).await);
        }

        let topics: BTreeSet<&str> = plan
            .targets
            .iter()
            .map(|(tp, _)| tp.topic.as_str())
            .collect();
        out(format_args!(
            "Clearing topic-level throttles on topic{} {}\n",
            plural_suffix(topics.len()),
            joined(&topics)
        ));
        let changes = [(LEADER_REPLICAS, None), (FOLLOWER_REPLICAS, None)];
        let topics = topics.into_iter().map(|topic| (topic, changes));
        result.and(config_resources::alter_topics(&mut self.client, topics).await)
    }
}

fn error_lines(rejected: &BTreeMap<TopicPartition, Error>) -> String {
    let line = |(tp, reason): (&TopicPartition, &Error)| format!("{tp}: {reason}");
    rejected.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// The brokers that can get replicas. Racks are considered only if all brokers have one.
fn candidates(
    live: &[Candidate],
    allowed: &BTreeSet<BrokerId>,
    rack_aware: bool,
) -> Result<Vec<Candidate>, Failure> {
    let usable = live.iter().filter(|(id, _)| allowed.contains(id));
    let usable: Vec<Candidate> = usable
        .map(|(id, rack)| (*id, rack.clone().filter(|_| rack_aware)))
        .collect();
    let with_rack = usable.iter().filter(|(_, rack)| rack.is_some()).count();
    if with_rack == 0 || with_rack == usable.len() {
        Ok(usable)
    } else {
        Err(Failure::Operation(
            "Not all brokers have rack information. Add --disable-rack-aware in command line to make replica assignment without rack information."
                .into(),
        ))
    }
}
