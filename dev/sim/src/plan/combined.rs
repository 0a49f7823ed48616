//! Plans that combine everything, for the bugs that no scene was written for (`--scene combined`).
//!
//! Each seed switches about half of the features, faults and operations on, and gives them new weights. Leaving the
//! others out matters as much, because one fault often repairs or hides the effect of another (swarm testing). Bugs
//! tend to need two steps in close succession, so half of the steps follow an earlier one, at any distance from
//! microseconds to seconds.
//!
//! One seed in eight also damages closed segments. `--scene combined-damage` does that in every seed. Such a plan runs
//! with and without the repair in place (`repair_comparison.rs`).

mod steps;
mod topics;

use milena_base::Prng;

use super::tiered::one_of;
use super::{Kind, MICRO, MILLI, Plan, Roles, SECOND, Shape, Time, extras, levels, shape, tiered};
pub use steps::Operation;
pub use topics::{MixedTopic, Setting, is_lossy, is_mixed};

/// Faults and operations begin within this time.
pub(super) const WINDOW: Time = 14 * SECOND;

/// The values of the brokers' settings, of which each plan draws one.
const SETTINGS: [(&str, &[&str]); 12] = [
    ("alter.log.dirs.replication.quota.window.num", &["2", "4"]),
    ("broker.session.timeout.ms", &["1500", "3000"]),
    ("replica.lag.time.max.ms", &["1000", "2500"]),
    ("replica.fetch.backoff.ms", &["200", "1000"]),
    ("log.initial.task.delay.ms", &["0"]),
    ("log.retention.check.interval.ms", &["400", "3000"]),
    ("log.cleaner.backoff.ms", &["200", "1000", "3000"]),
    ("log.cleaner.io.buffer.size", &["1024", "65536"]),
    (
        "log.flush.offset.checkpoint.interval.ms",
        &["1000", "4000", "60000"],
    ),
    (
        "log.flush.start.offset.checkpoint.interval.ms",
        &["2000", "60000"],
    ),
    ("log.segment.delete.delay.ms", &["100", "2000"]),
    ("leader.imbalance.check.interval.seconds", &["3", "300"]),
];

/// What a combined plan has beyond an ordinary one.
#[derive(Clone, Debug)]
pub struct Combined {
    pub topics: Vec<MixedTopic>,
    /// These override the brokers' other settings.
    pub settings: Vec<Setting>,
    /// The number of controllers, counted from the first, that are voters at the start.
    pub voters: usize,
    /// The number of those that are bootstrap servers. The lists are never updated.
    pub bootstrap_servers: usize,
    /// The longest pause between two writes to a mixed partition.
    pub write_pause: Time,
    /// Whether some records are dated before 1970.
    pub has_old_dates: bool,
    pub changes_subscriptions: bool,
    /// A node that is cut off when the faults are frozen, if the quorum can spare it.
    pub cut_off: Option<usize>,
    /// Whether the frozen faults outlast the controller's wait for a replica.
    pub has_long_outage: bool,
    pub has_damage: bool,
}

impl Shape {
    /// Whether a node has to stay an available voter, because the others could not find the quorum without it.
    pub fn is_needed_for_bootstrap(&self, node: usize) -> bool {
        let combined = self.combined.as_ref();
        node == 0 && combined.is_some_and(|it| it.bootstrap_servers < self.controllers())
    }

    /// Whether this is a combined plan that damages files.
    pub fn combines_damage(&self) -> bool {
        self.combined.as_ref().is_some_and(|it| it.has_damage)
    }

    /// The first nodes are the controllers.
    pub fn controllers(&self) -> usize {
        self.nodes.iter().filter(|roles| roles.controller).count()
    }
}

pub(super) fn plan(seed: u64) -> Plan {
    if seed.is_multiple_of(8) {
        with_damage(seed)
    } else {
        without_damage(seed)
    }
}

pub(super) fn with_damage(seed: u64) -> Plan {
    let mut plan = without_damage(seed);
    let shape = &mut plan.shape;
    shape.scans = true;
    // The ordinary topics are not damaged, and their clients would double the cost of both runs.
    shape.producers = 0;
    shape.transactors = 0;
    shape.members = 0;
    shape.classic_members = 0;
    shape.share_members = 0;
    let combined = shape.combined.as_mut().expect("the plan is a combined one");
    combined.has_damage = true;

    let prng = &mut Prng::new(seed ^ 0x6461_6d67);
    plan.faults
        .extend(steps::draw_damage(&combined.topics, prng));
    // These fail the next write. If that is the repair's, the two runs would have different faults.
    plan.faults
        .retain(|fault| !matches!(fault.kind, Kind::Io { .. } | Kind::NoSpace { .. }));
    // The second run has only the time of a fault, which must therefore be later than that of its trigger.
    for (_, delay) in plan.faults.iter_mut().flat_map(|fault| &mut fault.trigger) {
        *delay += 1;
    }
    plan
}

/// Tombstones and markers expire at once and are not held, so that most absences make a follower copy its log again.
pub(super) fn with_purges(seed: u64) -> Plan {
    let mut plan = without_damage(seed);
    // The checks of the ordinary topics expect that an absence costs no copy.
    plan.shape.expires_tombstones = false;
    let combined = plan.shape.combined.as_mut();
    let combined = combined.expect("the plan is a combined one");
    combined.settings.extend([
        ("log.cleaner.wait.for.replicas", "false"),
        ("log.cleaner.backoff.ms", "200"),
    ]);
    combined.topics.iter_mut().for_each(MixedTopic::purge_early);
    plan
}

fn without_damage(seed: u64) -> Plan {
    let prng = &mut Prng::new(seed ^ 0x636f_6d62);
    let mut shape = cluster(prng);
    let combined = features(&shape, prng);
    let faults = steps::draw(&shape, &combined.topics, prng);
    shape.combined = Some(combined);
    let plan = Plan::new(seed, shape, faults, 150);
    // Older levels rule out the faults that lose records, so they are rarer than in other plans.
    if prng.chance(1, 2) {
        levels::draw_within(plan, WINDOW)
    } else {
        plan
    }
}

fn cluster(prng: &mut Prng) -> Shape {
    let (count, controllers, first_broker) = one_of(
        [
            (3, 3, 0),
            (4, 3, 0),
            (4, 3, 0),
            (4, 4, 0),
            (4, 1, 1),
            (4, 1, 1),
            (5, 1, 1),
        ],
        prng,
    );
    let roles = |node| Roles {
        controller: node < controllers,
        broker: node >= first_broker,
    };
    let mut shape = Shape {
        nodes: (0..count).map(roles).collect(),
        dynamic_quorum: prng.chance(2, 3),
        delay: one_of([100 * MICRO, MILLI, 4 * MILLI], prng),
        slow_fetchers: one_of([0, 0, 1, 2], prng),
        producers: 0,
        transactors: 0,
        members: 0,
        second_dirs: one_of([0, 1, 1], prng) * (count - first_broker),
        tiered: prng.chance(1, 4).then(|| tiered::settings(prng)),
        has_racks: prng.chance(1, 2),
        ..shape(prng)
    };
    // The ordinary topics and their clients double the cost of a seed.
    if prng.chance(1, 3) {
        shape.producers = 1;
        shape.transactors = one_of([0, 1], prng);
        shape.members = one_of([0, 2], prng);
        shape.classic_members = one_of([0, 2], prng);
        shape.share_members = one_of([0, 2], prng);
    }
    // A subscription can only change if there are two topics.
    shape.topics = vec![1; 1 + usize::from(shape.members + shape.share_members > 0)];
    extras::shards(&mut shape, prng);
    shape
}

fn features(shape: &Shape, prng: &mut Prng) -> Combined {
    let all = shape.controllers();
    let (voters, bootstrap_servers) = if shape.dynamic_quorum {
        one_of([(1, 1), (all, 1), (all, 1), (all, all)], prng)
    } else {
        (all, all)
    };
    let mut settings = Vec::from(SETTINGS.map(|(key, values)| (key, *pick(values, prng))));
    // As in Kafka, unclean elections that were just enabled wait for this check, which must precede the judgment of
    // progress.
    settings.push(("unclean.leader.election.interval.ms", "40000"));
    // The checks of the ordinary topics require that no producer is forgotten.
    if shape.producers == 0 && prng.chance(2, 3) {
        settings.push(("producer.id.expiration.ms", "1000"));
    }
    Combined {
        topics: topics::draw(shape, prng),
        settings,
        voters,
        bootstrap_servers,
        write_pause: one_of([200 * MILLI, 400 * MILLI, SECOND], prng),
        has_old_dates: prng.chance(1, 2),
        changes_subscriptions: prng.chance(1, 2),
        cut_off: prng
            .chance(1, 2)
            .then(|| prng.below(shape.nodes.len() as u64) as usize),
        has_long_outage: prng.chance(1, 2),
        has_damage: false,
    }
}

/// Panics if there is nothing to choose from.
pub fn pick<'a, T>(all: &'a [T], prng: &mut Prng) -> &'a T {
    &all[prng.below(all.len() as u64) as usize]
}
