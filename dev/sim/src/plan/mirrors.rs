//! Plans in which mirrors copy the workload's topics. The copies are topics of the same cluster, with leaders of their
//! own, so every fault of the other plans can hit the source, the target or both.

use milena_base::Prng;

use super::{Cut, Fault, Kind, MILLI, Peers, Plan, SECOND, Target, Time, random_faults, shape};

/// A copy has the name of its source after this prefix.
pub const COPY_PREFIX: &str = "copy-";
/// The application reads partition 0 of the first topic, and writes the offset of each record to the second.
pub const INPUT_TOPIC: &str = "t0";
pub const RESULTS_TOPIC: &str = "results";
/// The leaders change and the copies are promoted within this time, while the source still grows.
const BUSY_WINDOW: Time = 12 * SECOND;
/// More leaders change within this time after a planned promotion has begun.
const PROMOTION_WINDOW: Time = 4 * SECOND;

/// The mirrors of a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mirroring {
    /// The number of mirrors that copy the same topics at the same time.
    pub mirrors: usize,
    /// The longest time between two crashes of a mirror.
    pub uptime_max: Time,
    /// A small limit ends fetches in the middle of transactions.
    pub response_bytes_max: usize,
    /// If false, the source's topics are identified as in Apache Kafka before 2.8.
    pub has_topic_ids: bool,
    pub promotion: Option<Promotion>,
}

/// How the copies are promoted, and when that begins, counted from the start of the workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Promotion {
    /// The source's writers continue.
    Forced(Time),
    /// The source's writers are stopped, and the operator tries to promote while they still complete their work.
    Planned(Time),
}

impl Plan {
    /// Odd seeds have two mirrors. Every third seed has a forced promotion, and 40% of the others a planned one.
    pub fn with_mirrors(seed: u64) -> Plan {
        let mut prng = Prng::new(seed ^ 0x6d69_7272);
        let mut shape = shape(&mut prng);
        (shape.transactors, shape.members) = (2, 0);
        shape.has_fast_transactions = prng.chance(1, 2);
        shape.mirroring = Some(Mirroring {
            mirrors: 1 + (seed % 2) as usize,
            uptime_max: [2, 6, 20][prng.below(3) as usize] * SECOND,
            response_bytes_max: [256, 4 << 10, 8 << 20][prng.below(3) as usize],
            has_topic_ids: prng.chance(2, 3),
            promotion: match (seed % 3, seed % 5) {
                (0, _) => Some(Promotion::Forced(prng.below(BUSY_WINDOW))),
                (_, 3..) => Some(Promotion::Planned(prng.below(BUSY_WINDOW))),
                _ => None,
            },
        });
        let mut faults = random_faults(3, &shape, &mut prng);
        for topic in ["t0", "copy-t0", "t0", "copy-t0", "results", "copy-results"] {
            faults.push(leader_change(topic, &mut prng));
        }
        if let Some(Promotion::Planned(after)) = shape.mirroring.and_then(|it| it.promotion) {
            for topic in ["t0", "copy-t0"] {
                let at = after + prng.below(PROMOTION_WINDOW);
                let fault = leader_change(topic, &mut prng);
                faults.push(Fault { at, ..fault });
            }
        }
        Plan::new(seed, shape, faults, 60 + prng.below(60))
    }
}

/// The longer of these faults outlast a broker's session, so that a deposed leader still receives requests.
fn leader_change(topic: &'static str, prng: &mut Prng) -> Fault {
    let time = 500 * MILLI + prng.below(5 * SECOND);
    let (down, at_call) = (time, None);
    let kind = match prng.below(5) {
        0 => Kind::Kill { down, at_call },
        1 => Kind::Power { down, at_call },
        2 => Kind::Restart { down },
        3 => Kind::Pause { time },
        _ => Kind::Isolate {
            peers: Peers::Nodes,
            cut: Cut::Both,
            time,
        },
    };
    Fault::new(prng.below(BUSY_WINDOW), Target::LeaderOf(topic), kind)
}
