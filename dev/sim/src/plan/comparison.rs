//! Plans that compare demotion with doing nothing. All runs are identical until the mode is set, so they have the same
//! controller and the same leaders.

use milena_base::Prng;

use super::sickness::SYMPTOMS;
use super::{Fault, Kind, MILLI, Plan, SECOND, Shape, SickScene, Symptom, Target, Time, shape};

const ELECTION_AT: Time = 5 * SECOND;
const ONSET: Time = 7 * SECOND;
const LONG_SICKNESS: Time = 22 * SECOND;
const BATCHES: u64 = 20;

pub struct ComparedTopic {
    pub name: &'static str,
    /// Each broker leads one of three.
    pub partitions: i32,
    pub replicas: i16,
    pub min_isr: &'static str,
}

const fn topic(name: &'static str, replicas: i16, min_isr: &'static str) -> ComparedTopic {
    ComparedTopic {
        name,
        partitions: 3,
        replicas,
        min_isr,
    }
}

/// Every replication factor up to three, with every minimum ISR.
pub const COMPARED_TOPICS: [ComparedTopic; 6] = [
    topic("1-of-1", 1, "1"),
    topic("1-of-2", 2, "1"),
    topic("2-of-2", 2, "2"),
    topic("1-of-3", 3, "1"),
    topic("2-of-3", 3, "2"),
    topic("3-of-3", 3, "3"),
];

impl Plan {
    /// The seeds have the symptoms in turn. The first round has one broker that recovers within its session, and the
    /// second one that does not. Later ones may have several sick brokers, and kill or restart them.
    pub fn with_comparison(seed: u64) -> Plan {
        let prng = &mut Prng::new(seed ^ 0x636f_6d70);
        let symptoms = [&SYMPTOMS[..], &[Symptom::PeersBlocked]].concat();
        let symptom = symptoms[seed as usize % symptoms.len()];
        let round = seed / symptoms.len() as u64;
        let shape = compared_shape(prng);
        let mut victims = shape.brokers();
        prng.shuffle(&mut victims);
        victims.truncate(if round < 2 {
            1
        } else {
            [1, 1, 2, 3][prng.below(4) as usize]
        });
        let at = ONSET + prng.below(SECOND);
        let time = match round % 2 {
            0 => 3 * SECOND + prng.below(4 * SECOND),
            _ => LONG_SICKNESS,
        };
        let mut faults = vec![
            Fault::new(0, Target::Node(0), Kind::DemotionMode("disks")),
            Fault::new(ELECTION_AT, Target::Node(0), Kind::Elect),
        ];
        let sequel = sequel(prng).filter(|_| round >= 2);
        let sequel_at = at + 8 * SECOND + prng.below(3 * SECOND);
        for target in victims.into_iter().map(Target::Node) {
            faults.push(Fault::new(at, target, Kind::Sick { symptom, time }));
            faults.extend(
                sequel
                    .clone()
                    .map(|kind| Fault::new(sequel_at, target, kind)),
            );
        }
        Plan::new(seed, shape, faults, BATCHES)
    }

    /// The same plan with another `broker.demotion.mode`.
    pub fn with_demotion_mode(&self, other: &'static str) -> Plan {
        let mut plan = self.clone();
        for fault in &mut plan.faults {
            if let Kind::DemotionMode(mode) = &mut fault.kind {
                *mode = other;
            }
        }
        plan
    }
}

fn compared_shape(prng: &mut Prng) -> Shape {
    let drawn = shape(prng);
    Shape {
        sick_scene: Some(SickScene::Compared),
        topics: vec![1],
        delay: drawn.delay.min(2 * MILLI),
        spikes: 0,
        slow_fetchers: 0,
        producers: 1,
        transactors: 0,
        members: 0,
        second_dirs: drawn.nodes.len() * prng.below(2) as usize,
        has_racks: prng.chance(1, 2),
        ..drawn
    }
}

/// What happens to the sick brokers later.
fn sequel(prng: &mut Prng) -> Option<Kind> {
    match prng.below(4) {
        0 => Some(Kind::Kill {
            down: 18 * SECOND,
            at_call: None,
        }),
        1 => Some(Kind::Restart { down: SECOND }),
        _ => None,
    }
}
