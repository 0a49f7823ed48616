//! Plans in which a broker is sick instead of dead. Half of them are scenes with the default timeouts, in which writes
//! must resume in time. The others add sickness to an ordinary plan and its faults.

use milena_base::Prng;

use super::{
    Cut, FAULT_WINDOW, Fault, Kind, MILLI, Plan, SECOND, Target, Time, random_target, shape,
};

/// Of the ordinary seeds, one in this many has such a plan.
const PERIOD: u64 = 40;
const FIRST_SEED: u64 = 28;
/// The first seeds of each period have no scene of their own.
const PLAIN_SEEDS: u64 = 8;
const BATCHES: u64 = 600;
const ONSET: Time = 4 * SECOND;
const DURATION: Time = 24 * SECOND;

/// How a broker is sick.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Symptom {
    /// Its links to all hosts are cut in these directions.
    Unplugged(Cut),
    Frozen,
    /// It runs for 50 ms in each second.
    Starved,
    /// A fifth of the messages to it need a retransmission.
    PacketLoss,
    /// Nothing reaches its broker listener.
    PortBlocked,
    /// Only clients reach it.
    PeersBlocked,
    /// It reaches no broker listener.
    CannotFetch,
    /// It reaches no controller listener.
    NoQuorumLink,
    /// Its follower threads do not run.
    StuckFetchers,
    /// Its appends take a second. With `true`, those of the metadata log do too.
    SlowDisk(bool),
    HungDisk(bool),
    FullDisk,
}

impl Symptom {
    pub fn is_of_disk(self) -> bool {
        matches!(
            self,
            Symptom::SlowDisk(_) | Symptom::HungDisk(_) | Symptom::FullDisk
        )
    }
}

pub(super) const SYMPTOMS: [Symptom; 15] = [
    Symptom::Unplugged(Cut::Both),
    Symptom::Unplugged(Cut::In),
    Symptom::Unplugged(Cut::Out),
    Symptom::Frozen,
    Symptom::Starved,
    Symptom::PacketLoss,
    Symptom::PortBlocked,
    Symptom::CannotFetch,
    Symptom::NoQuorumLink,
    Symptom::StuckFetchers,
    Symptom::SlowDisk(false),
    Symptom::SlowDisk(true),
    Symptom::HungDisk(false),
    Symptom::HungDisk(true),
    Symptom::FullDisk,
];

/// What happens in a scene.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SickScene {
    /// One broker is sick, and writes resume without it.
    One(Symptom),
    /// The same in the default mode, for a bad disk.
    ByDefault(Symptom),
    /// Another broker is killed or stopped during the demotion, so the sick one must rejoin.
    SecondFailure,
    /// The topic needs all three replicas, so the sick one must stay in the ISR.
    AllRequired,
    /// Two brokers are sick. Only the safety invariants apply.
    Two,
    /// A broker is 200 ms away, while the nodes restart in turn. None may be demoted.
    Distant,
    /// The plan runs twice, and must do no worse than with `broker.demotion.mode=off`.
    Compared,
}

impl SickScene {
    fn all() -> Vec<SickScene> {
        use SickScene::{AllRequired, ByDefault, Distant, One, SecondFailure, Two};
        let others = [SecondFailure, AllRequired, Two, Distant];
        let disks = SYMPTOMS
            .into_iter()
            .filter(|it| it.is_of_disk())
            .map(ByDefault);
        others
            .into_iter()
            .chain(SYMPTOMS.map(One))
            .chain(disks)
            .collect()
    }

    /// Whether the nodes start with `broker.demotion.mode=act`.
    pub fn acts_on_links(self) -> bool {
        !matches!(self, SickScene::ByDefault(_) | SickScene::Compared)
    }
}

/// Returns the plan of an ordinary seed that belongs to this kind.
pub(super) fn plan(seed: u64) -> Option<Plan> {
    (seed % PERIOD == FIRST_SEED).then(|| numbered_plan(seed, seed / PERIOD))
}

impl Plan {
    /// Even seeds have the scenes in turn.
    pub fn with_sickness(seed: u64) -> Plan {
        numbered_plan(seed, seed)
    }
}

fn numbered_plan(seed: u64, number: u64) -> Plan {
    let (prng, scenes) = (&mut Prng::new(seed ^ 0x7369_636b), SickScene::all());
    let mut plan = if number.is_multiple_of(2) {
        scene_plan(scenes[(number / 2) as usize % scenes.len()], prng)
    } else {
        mixed_plan(number / 2, prng)
    };
    plan.faults.sort_by_key(|fault| fault.at);
    plan.seed = seed;
    plan
}

/// A full disk counts against the faults that the protocol tolerates, so ordinary plans have their own.
fn random_symptom(prng: &mut Prng) -> Symptom {
    SYMPTOMS[prng.below(SYMPTOMS.len() as u64 - 1) as usize]
}

fn mixed_plan(number: u64, prng: &mut Prng) -> Plan {
    let mut plan = Plan::of_seed(number * PERIOD + 1 + number % PLAIN_SEEDS);
    for _ in 0..=prng.below(2) {
        let (symptom, time) = (random_symptom(prng), 6 * SECOND + prng.below(8 * SECOND));
        let (at, target) = (prng.below(FAULT_WINDOW), random_target(&plan.shape, prng));
        plan.faults
            .push(Fault::new(at, target, Kind::Sick { symptom, time }));
    }
    if prng.chance(1, 2) {
        plan.faults
            .push(Fault::new(0, Target::Node(0), Kind::DemotionMode("act")));
    }
    plan
}

fn scene_plan(scene: SickScene, prng: &mut Prng) -> Plan {
    let mut shape = shape(prng);
    shape.sick_scene = Some(scene);
    (shape.delay, shape.spikes) = (shape.delay.min(2 * MILLI), 0);
    (shape.topics, shape.slow_fetchers, shape.bursts) = (vec![3], 0, false);
    shape.share_members = 2 * prng.below(2) as usize;
    if shape.nodes.len() == 4 {
        shape.nodes.pop(); // With three brokers, each partition depends on the sick one.
    }
    let target = [Target::Controller, Target::LeaderOf("t0")][prng.below(2) as usize];
    let is_combined = shape.nodes[0].broker;
    let target = if is_combined {
        target
    } else {
        Target::LeaderOf("t0")
    };
    let (at, time) = (ONSET + prng.below(SECOND), DURATION);
    let sick = |symptom| Fault::new(at, target, Kind::Sick { symptom, time });
    let faults = match scene {
        SickScene::One(symptom) | SickScene::ByDefault(symptom) => {
            after_election(sick(symptom)).into()
        }
        SickScene::SecondFailure => vec![sick(Symptom::PacketLoss), second_failure(at, prng)],
        SickScene::AllRequired => {
            let (topic, key, value) = ("t0", "min.insync.replicas", "3");
            let configure = Fault::new(0, Target::Node(0), Kind::Configure { topic, key, value });
            vec![configure, sick(Symptom::PacketLoss)]
        }
        SickScene::Two => {
            let (first, symptom) = (sick(random_symptom(prng)), random_symptom(prng));
            let later = at + MILLI + prng.below(8 * SECOND);
            vec![
                first,
                Fault::new(later, Target::NotSick, Kind::Sick { symptom, time }),
            ]
        }
        SickScene::Compared => unreachable!("it has plans of its own"),
        SickScene::Distant => {
            let factor = 100 * MILLI / shape.delay;
            let restart = |(round, node): (u64, usize)| {
                let down = 500 * MILLI;
                Fault::new(
                    at + (5 + 7 * round) * SECOND,
                    Target::Node(node),
                    Kind::Restart { down },
                )
            };
            let restarts = (0..3).zip(shape.brokers()).map(restart);
            restarts
                .chain([Fault::new(at, target, Kind::Slow { factor, time })])
                .collect()
        }
    };
    Plan {
        seed: 0,
        shape,
        faults,
        batches: BATCHES,
        plant: None,
        digests_effects: true,
    }
}

/// The first broker to start can lead all partitions, and then has no witnesses of its fetches. The others are elected
/// only once their peers have reached them, which takes up to two heartbeats.
fn after_election(mut sickness: Fault) -> [Fault; 2] {
    let election = Fault::new(sickness.at + SECOND, Target::Node(0), Kind::Elect);
    sickness.at += 2 * SECOND;
    if let Kind::Sick { time, .. } = &mut sickness.kind {
        *time -= 2 * SECOND;
    }
    [election, sickness]
}

fn second_failure(onset: Time, prng: &mut Prng) -> Fault {
    let (down, at_call) = (DURATION, None);
    let kinds = [Kind::Kill { down, at_call }, Kind::Restart { down }];
    let kind = kinds[prng.below(2) as usize].clone();
    Fault::new(onset + 8 * SECOND, Target::NotSick, kind)
}
