//! Injects seeded random faults into a cluster while the clients keep running. Nodes are killed, shut down and paused.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use milena_base::Prng;

use super::archive;
use super::stream::{Stream, TOPIC};
use crate::cluster::until;
use crate::replication::cluster::{Client, Cluster};

/// The number of records that the stream delivers before a fault ends.
const RECORDS_DURING_FAULT: u64 = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    /// SIGKILL, then a restart.
    Kill,
    /// SIGTERM, then a restart.
    Restart,
    /// SIGSTOP, and SIGCONT when others have taken over.
    Pause,
    /// SIGSTOP, and SIGCONT either before or after the pause is detected.
    ShortPause,
}

const FAULTS: [Fault; 4] = [Fault::Kill, Fault::Pause, Fault::Restart, Fault::ShortPause];
const PAUSES: [Fault; 2] = [Fault::Pause, Fault::ShortPause];

/// Whether a fault may end a node's process.
#[derive(Clone, Copy, Debug)]
pub enum Restarts {
    Allowed,
    Forbidden,
}

/// The node that a fault targets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Target {
    Leader,
    Follower,
    Controller,
}

/// The injected faults. Kinds rotate, so that even a few faults differ.
#[derive(Default)]
pub struct Faults {
    kinds: Vec<Fault>,
    counts: BTreeMap<(Fault, Target), u32>,
    slowest: Duration,
    rolling_restarts: u32,
}

impl Faults {
    /// Injects one fault and waits for the node to return. Two times in three, it also waits for its replicas to be in
    /// sync.
    pub fn inject(
        &mut self,
        restarts: Restarts,
        prng: &mut Prng,
        nodes: &mut Cluster,
        stream: &Stream,
    ) {
        let fault = match restarts {
            Restarts::Allowed => self.next_in_rotation(prng, nodes, stream),
            Restarts::Forbidden => PAUSES[prng.below(PAUSES.len() as u64) as usize],
        };
        let targets = [Target::Leader, Target::Controller, Target::Follower];
        let target = targets[prng.below(3) as usize];
        let id = node_of(target, &nodes.client());
        *self.counts.entry((fault, target)).or_default() += 1;
        println!("  {fault:?} of a {target:?}, node {id}");
        let started_at = Instant::now();
        apply(fault, id, prng, nodes, stream);
        self.slowest = self.slowest.max(started_at.elapsed());
        if prng.chance(2, 3) {
            await_in_sync(nodes);
        }
    }

    /// A rolling restart precedes each rotation of the kinds.
    fn next_in_rotation(&mut self, prng: &mut Prng, nodes: &mut Cluster, stream: &Stream) -> Fault {
        if self.kinds.is_empty() {
            restart_all(nodes, stream);
            self.rolling_restarts += 1;
            self.kinds = FAULTS.to_vec();
            prng.shuffle(&mut self.kinds);
        }
        self.kinds.pop().expect("there are some")
    }

    pub fn summary(&self) -> String {
        let counts = self.counts.iter();
        let counts = counts
            .map(|((fault, target), count)| format!("{count} × {fault:?} of a {target:?}"))
            .collect::<Vec<_>>();
        format!(
            "{} × rolling restart, {}; the longest fault took {:?}",
            self.rolling_restarts,
            counts.join(", "),
            self.slowest
        )
    }
}

fn restart_all(nodes: &mut Cluster, stream: &Stream) {
    println!("  a rolling restart");
    await_in_sync(nodes);
    for id in 1..=3 {
        nodes.stop(id);
        nodes.restart(id);
        stream.await_records(RECORDS_DURING_FAULT);
        await_in_sync(nodes);
    }
}

fn await_in_sync(nodes: &Cluster) {
    for topic in [TOPIC, archive::TOPIC] {
        until("all in sync", || nodes.client().all_in_sync(topic));
    }
}

fn node_of(target: Target, client: &Client) -> i32 {
    let leader = || until("a leader", || client.leader(TOPIC, 0)).0;
    match target {
        Target::Leader => leader(),
        Target::Follower => leader() % 3 + 1,
        Target::Controller => until("a controller", || client.active_controller()),
    }
}

fn apply(fault: Fault, id: i32, prng: &mut Prng, nodes: &mut Cluster, stream: &Stream) {
    let await_progress = || stream.await_records(RECORDS_DURING_FAULT);
    match fault {
        Fault::Kill => {
            nodes.take(id).kill();
            await_progress();
            nodes.restart(id);
        }
        Fault::Restart => {
            nodes.take(id).stop();
            nodes.restart(id);
        }
        Fault::Pause => {
            nodes.node(id).pause();
            await_progress();
            nodes.node(id).resume();
        }
        Fault::ShortPause => {
            nodes.node(id).pause();
            // The pause may be shorter or longer than the session timeout.
            thread::sleep(Duration::from_millis(prng.below(3_000)));
            nodes.node(id).resume();
        }
    }
    stream.await_records(RECORDS_DURING_FAULT);
}
