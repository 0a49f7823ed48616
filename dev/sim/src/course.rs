//! The phases of a run: start, create topics, work under faults, heal, converge.

use milena_base::Offset;
use milena_testkit::history::{self, Op, Rules};

use crate::clients::admin::topics;
use crate::node::Corruption;
use crate::partition_checks::{Check, broken};
use crate::plan::{MILLI, SECOND, Time};
use crate::transaction_checks;
use crate::world::{Event, Phase, World};

const CHECK_INTERVAL: Time = 100 * MILLI;
/// Without faults, a cluster must serve and have its topics within this time.
const STARTS_WITHIN: Time = 60 * SECOND;
/// After healing, the cluster must converge within this time.
const CONVERGES_WITHIN: Time = 90 * SECOND;
/// With this latency, a transaction takes seconds, so the clients need about as long again to finish their work.
const SLOW_NETWORK: Time = 20 * MILLI;

impl World {
    pub fn look(&mut self) {
        self.recover();
        self.move_replicas();
        let checked = self.nodes.iter().try_for_each(transaction_checks::are_kept);
        self.check(checked);
        let checked = self.elections_end().and_then(|()| self.objects_exist());
        self.check(checked);
        match self.phase {
            Phase::Starting => self.starting(),
            Phase::Creating => self.creating(),
            Phase::Working(since) => {
                if self.now >= since + self.plan.heals_at() {
                    self.heal();
                    let is_slow = self.plan.shape.delay >= SLOW_NETWORK;
                    let within = CONVERGES_WITHIN * if is_slow { 2 } else { 1 };
                    self.phase = Phase::Converging(self.now + within);
                }
            }
            Phase::Converging(until) => self.converging(until),
            Phase::Done => {}
        }
        let below = self.nodes.iter().filter_map(|n| n.live.as_ref());
        let below = below
            .map(|live| live.broker.view.image().provenance.offset)
            .min();
        if let Some(below) = below.filter(|_| self.nodes.iter().all(|n| n.live.is_some())) {
            self.quorum_checks.forget_images_below(below.0);
        }
        self.at(self.now + CHECK_INTERVAL, Event::Check);
    }

    fn starting(&mut self) {
        let serve = |n: &crate::node::Node| n.live.as_ref().is_some_and(|live| live.unfenced);
        let mut first = self
            .nodes
            .iter()
            .filter(|n| !self.plan.joins_later(n.index));
        if first.all(serve) {
            self.note("---", "all serve");
            self.phase = Phase::Creating;
            for index in 0..self.clients.len() {
                if self.clients[index].name == "admin" {
                    self.schedule_client(index);
                }
            }
        } else if self.now > STARTS_WITHIN {
            self.check(broken("it-begins", "not all nodes serve"));
        }
    }

    fn creating(&mut self) {
        let topics = topics(&self.plan.shape);
        let expected: i32 = topics.iter().map(|topic| topic.partitions).sum();
        let mut all = self.partitions();
        all.retain(|(_, name, _)| topics.iter().any(|topic| topic.name == *name));
        all.retain(|(.., partition)| partition.isr.len() == partition.replicas.len());
        let whole = all.len();
        if whole == expected as usize {
            self.note("---", "the topics are there: faults and work begin");
            self.phase = Phase::Working(self.now);
            for (index, fault) in self.plan.faults.clone().iter().enumerate() {
                self.at(self.now + fault.at, Event::Fault(index));
            }
            for index in 0..self.clients.len() {
                self.schedule_client(index);
            }
        } else if self.now > 2 * STARTS_WITHIN {
            self.check(broken(
                "it-begins",
                format!("{whole} of {expected} partitions are whole"),
            ));
        }
    }

    fn converging(&mut self, until: Time) {
        match self.missing() {
            None => {
                self.note("---", "all has converged");
                let checked = self.end_checks();
                self.check(checked);
                self.phase = Phase::Done;
            }
            Some(what) if self.now > until => self.check(broken("it-converges", what)),
            Some(_) => {}
        }
    }

    /// Describes a convergence condition that is not met yet.
    fn missing(&self) -> Option<String> {
        for node in &self.nodes {
            let serves = node
                .live
                .as_ref()
                .is_some_and(|live| live.unfenced && !live.left);
            if !serves {
                return Some(format!("n{} does not serve", node.id()));
            }
        }
        for client in &self.clients {
            if let Some(what) = client.actor.unfinished(&self.partition_checks) {
                return Some(format!("{}: {what}", client.name));
            }
        }
        for (_, name, partition) in self.partitions() {
            if partition.isr.len() != partition.replicas.len() || partition.leader < 0 {
                return Some(format!(
                    "{name} has in sync {:?} of {:?}",
                    partition.isr, partition.replicas
                ));
            }
        }
        self.unmoved()
            .or_else(|| self.misplaced())
            .or_else(|| self.lagging())
            .or_else(|| self.unsettled_in_bucket())
    }

    /// Replicas that are still moving, or are not in the directory that the metadata names.
    fn misplaced(&self) -> Option<String> {
        for (id, name, partition) in self.partitions() {
            for (replica, assigned_dir) in partition.replicas.iter().zip(&partition.directories) {
                let node = &self.nodes[*replica as usize - 1];
                let live = node.live.as_ref()?;
                let lies = live.broker.partitions.hosted(id).map(|hosted| hosted.dir());
                let lies = lies.map(|dir| live.broker.partitions.dirs.get(dir).id);
                if lies != Some(*assigned_dir) {
                    let who = format!("{name}-{} on n{replica}", id.partition);
                    return Some(format!("{who} lies in {lies:?}, not in {assigned_dir}"));
                }
            }
        }
        let mut moving = self.nodes.iter().filter(|node| node.moves_a_replica());
        moving
            .next()
            .map(|node| format!("n{} moves a replica", node.id()))
    }

    /// Logs and images that lag behind the others.
    fn lagging(&self) -> Option<String> {
        let offsets = |n: &crate::node::Node| Some(n.live.as_ref()?.broker.view.published());
        let images: Vec<Option<Offset>> = self.nodes.iter().map(offsets).collect();
        if images.iter().any(|at| *at != images[0]) {
            return Some(format!("published metadata is at {images:?}"));
        }
        let voters = self.nodes.iter().filter_map(|n| {
            let quorum = n.live.as_ref()?.quorum();
            Some(quorum.raft().voters().keys_text())
        });
        let voters: Vec<String> = voters.collect();
        if voters.iter().any(|of| *of != voters[0]) {
            return Some(format!("the voters are {voters:?}"));
        }
        for (id, name, _) in self.partitions() {
            let hosted = self
                .nodes
                .iter()
                .filter_map(|n| n.live.as_ref()?.broker.partitions.hosted(id));
            let at: Vec<_> = hosted.map(|h| h.partition.offsets()).collect();
            let equal = at
                .iter()
                .all(|o| o.log_end == at[0].log_end && o.last_stable == at[0].log_end);
            if !equal {
                return Some(format!("{name}-{} is at {at:?}", id.partition));
            }
        }
        None
    }

    fn end_checks(&mut self) -> Check {
        self.scaling_is_complete()?;
        self.partition_checks.all_equal(&self.nodes)?;
        let ops = self.clients.iter().flat_map(|c| c.actor.history());
        let ops: Vec<Op> = ops.cloned().collect();
        let rules = Rules {
            read_to_the_end: true,
            moving_positions: false,
        };
        match history::check(&ops, rules).anomalies.first() {
            None => Ok(()),
            Some(found) => broken("histories-hold", format!("{}: {}", found.kind, found.what)),
        }
    }

    /// A node has recovered once it is back in every ISR.
    fn recover(&mut self) {
        if self.nodes.iter().all(|n| !n.unrecovered) {
            return;
        }
        let Some(image) = self.newest() else {
            return;
        };
        let partitions = self.partitions();
        for node in &mut self.nodes {
            let recovers = node.unrecovered && node.bad_dir_until == 0 && node.rot != Corruption::Corrupt;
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
            let whole = partitions
                .iter()
                .all(|(_, _, p)| !p.replicas.contains(&id) || p.isr.contains(&id));
            node.unrecovered = !((registered || !node.config.is_broker()) && whole);
            if !node.unrecovered {
                node.rot = Corruption::Intact;
            }
        }
    }
}
