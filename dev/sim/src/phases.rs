//! The phases of a run: start, create topics, work under faults, heal, converge.

use milena_base::Offset;
use milena_testkit::history::{self, Op, Rules};

use crate::clients::admin::topics;
use crate::node::Corruption;
use crate::partition_checks::{Check, violation};
use crate::plan::{MILLI, Promotion, SECOND, Time};
use crate::repair_comparison::SETTLES_WITHIN;
use crate::transaction_checks;
use crate::world::{Event, Phase, World};

const CHECK_INTERVAL: Time = 100 * MILLI;
/// Without faults, a cluster must serve and have its topics within this time.
const STARTS_WITHIN: Time = 60 * SECOND;
/// After healing, the cluster must converge within this time.
const CONVERGES_WITHIN: Time = 90 * SECOND;
/// With this latency, a transaction takes seconds, so the clients need about as long again to finish their work.
const SLOW_NETWORK: Time = 20 * MILLI;
/// Even then, a transaction and all that follows the last one take no longer than this.
const SLOW_TRANSACTION_MAX: Time = 30 * SECOND;

impl World {
    pub fn periodic_check(&mut self) {
        self.update_recovered();
        self.move_replicas();
        let checked = self
            .nodes
            .iter()
            .try_for_each(transaction_checks::check_matches_log);
        self.check(checked);
        let checked = self.elections_end().and_then(|()| self.objects_exist());
        let checked = checked.and_then(|()| self.deleted_dirs_stay());
        let checked = checked.and_then(|()| self.only_the_sick_are_demoted());
        let checked = checked.and_then(|()| self.writes_resume());
        let checked = checked.and_then(|()| self.damage_is_found());
        let checked = checked.and_then(|()| self.no_false_alarm());
        self.check(checked);
        match self.phase {
            Phase::Starting => self.check_started(),
            Phase::Creating => self.check_topics_created(),
            Phase::Working(_) | Phase::Converging(_) if self.plan.shape.combines_damage() => {
                self.advance_compared_run()
            }
            Phase::Working(since) => {
                if self.now >= since + self.plan.heals_at() && self.has_progressed() {
                    self.heal();
                    let is_slow = self.plan.shape.delay >= SLOW_NETWORK;
                    let within = CONVERGES_WITHIN * if is_slow { 2 } else { 1 };
                    self.phase = Phase::Converging(self.now + within);
                }
            }
            Phase::Converging(until) => self.check_converged(until),
            Phase::Done => {}
        }
        let min_offset = self.nodes.iter().filter_map(|n| n.live.as_ref());
        let min_offset = min_offset
            .map(|live| live.broker.view.image().provenance.offset)
            .min();
        if let Some(min_offset) = min_offset.filter(|_| self.nodes.iter().all(|n| n.live.is_some()))
        {
            self.quorum_checks.drop_images_below(min_offset.0);
        }
        self.schedule_at(self.now + CHECK_INTERVAL, Event::Check);
    }

    /// A run that is compared with another one heals and ends at fixed times.
    fn advance_compared_run(&mut self) {
        self.observe_fates(CHECK_INTERVAL);
        match self.phase {
            Phase::Working(since) if self.now >= since + self.plan.heals_at() => {
                self.stop_writers();
                self.heal();
                self.phase = Phase::Converging(self.now + SETTLES_WITHIN);
            }
            Phase::Converging(until) if self.now >= until => {
                self.find_losses();
                self.phase = Phase::Done;
            }
            Phase::Converging(_) => self.lift_throttles(),
            _ => {}
        }
    }

    fn check_started(&mut self) {
        let is_serving = |n: &crate::node::Node| n.live.as_ref().is_some_and(|live| live.unfenced);
        let mut first = self
            .nodes
            .iter()
            .filter(|n| !self.plan.joins_later(n.index));
        if first.all(is_serving) {
            self.note("---", "all serve");
            self.phase = Phase::Creating;
            for index in 0..self.clients.len() {
                if self.clients[index].name == "admin" {
                    self.schedule_client(index);
                }
            }
        } else if self.now > STARTS_WITHIN {
            self.check(violation("it-begins", "not all nodes serve"));
        }
    }

    fn check_topics_created(&mut self) {
        let topics = topics(&self.plan.shape);
        let expected: i32 = topics.iter().map(|topic| topic.partitions).sum();
        let mut all = self.partitions();
        all.retain(|(_, name, _)| topics.iter().any(|topic| topic.name == *name));
        all.retain(|(.., partition)| partition.isr.len() == partition.replicas.len());
        let in_sync = all.len();
        if in_sync == expected as usize {
            self.note("---", "the topics are there: faults and work begin");
            self.phase = Phase::Working(self.now);
            for (index, fault) in self.plan.faults.clone().iter().enumerate() {
                self.schedule_at(self.now + fault.at, Event::Fault(index));
            }
            if let Some(Promotion::Planned(after)) =
                self.plan.shape.mirroring.and_then(|it| it.promotion)
            {
                self.schedule_at(self.now + after, Event::StopWriters);
            }
            for index in 0..self.clients.len() {
                self.schedule_client(index);
            }
        } else if self.now > 2 * STARTS_WITHIN {
            self.check(violation(
                "it-begins",
                format!("{in_sync} of {expected} partitions are whole"),
            ));
        }
    }

    pub fn stop_writers(&mut self) {
        self.note("---", "the writers stop");
        for client in &mut self.clients {
            client.actor.stop_writing();
        }
    }

    fn check_converged(&mut self, until: Time) {
        self.lift_throttles();
        match self.unconverged() {
            None => {
                self.note("---", "all has converged");
                let checked = self.end_checks();
                self.check(checked);
                self.phase = Phase::Done;
            }
            Some(description) if self.now > until && !self.has_long_workload() => {
                self.check(violation("it-converges", description))
            }
            Some(_) => {}
        }
    }

    /// Whether transactions still follow one another in a plan that has several times as many as usual. On a slow
    /// network, their number can outlast the deadline. A transaction that hangs does not extend it.
    fn has_long_workload(&self) -> bool {
        let shape = &self.plan.shape;
        let clients = self.clients.iter();
        let transactors = clients.filter(|client| client.name.starts_with("transactor"));
        let mut latest = transactors.filter_map(|client| client.actor.history().last());
        shape.has_fast_transactions
            && shape.delay >= SLOW_NETWORK
            && latest.any(|op| self.now < op.started_at + SLOW_TRANSACTION_MAX)
    }

    /// Describes a convergence condition that is not met yet.
    fn unconverged(&self) -> Option<String> {
        for node in &self.nodes {
            if node.serving().is_none() {
                return Some(format!("n{} does not serve", node.id()));
            }
            if node.bad_dir_until > 0 {
                return Some(format!("{} still has a failed disk", node.name()));
            }
        }
        for client in &self.clients {
            if let Some(description) = client.actor.unfinished(&self.partition_checks) {
                return Some(format!("{}: {description}", client.name));
            }
        }
        for (_, name, partition) in self.partitions() {
            if partition.isr.len() != partition.replicas.len() || partition.leader.0 < 0 {
                return Some(format!(
                    "{name} has in sync {:?} of {:?}",
                    partition.isr, partition.replicas
                ));
            }
        }
        self.pending_moves()
            .or_else(|| self.incomplete_registration())
            .or_else(|| self.unrepaired())
            .or_else(|| self.misplaced())
            .or_else(|| self.lagging())
            .or_else(|| self.unsettled_in_bucket())
            .or_else(|| self.uncompacted())
    }

    fn uncompacted(&self) -> Option<String> {
        let checks = &self.partition_checks.mixed;
        self.nodes.iter().find_map(|node| {
            node.mixed_replicas()
                .find_map(|hosted| checks.uncompacted(&hosted, node))
        })
    }

    /// Replicas that are still moving, or are not in the directory that the metadata names.
    fn misplaced(&self) -> Option<String> {
        let version = self.newest_image()?.metadata_version();
        for (id, name, partition) in self.partitions() {
            for (replica, assigned_dir) in partition.replicas.iter().zip(&partition.directories) {
                let node = &self.nodes[replica.0 as usize - 1];
                let live = node.live.as_ref()?;
                let actual_dir = live.broker.partitions.hosted(id).map(|hosted| hosted.dir());
                let actual_dir = actual_dir.map(|dir| live.broker.partitions.dirs.get(dir).id);
                if version.supports_directory_assignment() && actual_dir != Some(*assigned_dir) {
                    let replica_name = format!("{name}-{} on n{replica}", id.partition);
                    return Some(format!(
                        "{replica_name} lies in {actual_dir:?}, not in {assigned_dir}"
                    ));
                }
            }
        }
        let mut moving = self.nodes.iter().filter(|node| node.is_moving_replica());
        moving
            .next()
            .map(|node| format!("n{} moves a replica", node.id()))
    }

    /// Logs and images that lag behind the others.
    fn lagging(&self) -> Option<String> {
        let offsets = |n: &crate::node::Node| Some(n.live.as_ref()?.broker.view.published_offset());
        let images: Vec<Option<Offset>> = self.nodes.iter().map(offsets).collect();
        if images.iter().any(|at| *at != images[0]) {
            return Some(format!("published metadata is at {images:?}"));
        }
        let voters = self.nodes.iter().filter_map(|n| {
            let quorum = n.live.as_ref()?.quorum();
            Some(quorum.raft().voters().keys_text())
        });
        let voters: Vec<String> = voters.collect();
        if voters.iter().any(|others| *others != voters[0]) {
            return Some(format!("the voters are {voters:?}"));
        }
        for (id, name, _) in self.partitions() {
            let hosted = self
                .nodes
                .iter()
                .filter_map(|n| n.live.as_ref()?.broker.partitions.hosted(id));
            let at: Vec<_> = hosted.map(|h| h.partition.offsets()).collect();
            // A lost marker leaves its transaction open until an operator aborts it.
            let may_hang = self.partition_checks.mixed.has_lost_records(id);
            let equal = at.iter().all(|o| {
                o.log_end == at[0].log_end
                    && o.high_watermark == o.log_end
                    && (may_hang || o.last_stable == o.log_end)
            });
            if !equal {
                return Some(format!("{name}-{} is at {at:?}", id.partition));
            }
        }
        None
    }

    fn end_checks(&mut self) -> Check {
        self.scaling_is_complete()?;
        let damaged = self.irreparable_replicas();
        self.partition_checks
            .check_replicas_equal(&self.nodes, &damaged)?;
        for node in &self.nodes {
            for hosted in node.mixed_replicas() {
                self.partition_checks.mixed.compare(&hosted, node)?;
            }
        }
        for sent in self
            .clients
            .iter()
            .flat_map(|it| it.actor.mixed_transactions())
        {
            self.partition_checks.mixed.check_transaction(sent)?;
        }
        self.no_replica_revives_a_key()?;
        let ops = self.clients.iter().flat_map(|c| c.actor.history());
        let ops: Vec<Op> = ops.cloned().collect();
        let rules = Rules {
            read_to_the_end: true,
            moving_positions: false,
        };
        match history::check(&ops, rules).anomalies.first() {
            None => Ok(()),
            Some(found) => violation(
                "histories-hold",
                format!("{}: {}", found.kind, found.description),
            ),
        }
    }

    /// A node has recovered once it is back in every ISR.
    fn update_recovered(&mut self) {
        if self.nodes.iter().all(|n| !n.unrecovered) {
            return;
        }
        let Some(image) = self.newest_image() else {
            return;
        };
        let partitions = self.partitions();
        for node in &mut self.nodes {
            let recovers = node.unrecovered
                && node.bad_dir_until == 0
                && node.corruption != Corruption::Corrupt;
            let live = node
                .live
                .as_ref()
                .filter(|live| recovers && !live.has_lost_dir());
            let Some(live) = live else {
                continue;
            };
            let id = node.id();
            let registered = image
                .cluster
                .broker(id)
                .is_some_and(|b| !b.fenced && b.epoch == live.broker.view.broker_epoch());
            let is_in_sync = partitions
                .iter()
                .all(|(_, _, p)| !p.replicas.contains(&id) || p.isr.contains(&id));
            node.unrecovered = !((registered || !node.config.is_broker()) && is_in_sync);
            if !node.unrecovered {
                node.corruption = Corruption::Intact;
            }
        }
    }
}
