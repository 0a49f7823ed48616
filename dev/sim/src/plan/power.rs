//! Plans with `flush.messages=1` and slow syncs, in which single nodes and the whole cluster lose power.

use milena_base::Prng;

use super::{Cut, Fault, Kind, MILLI, Peers, Plan, SECOND, Shape, Target, Time};

/// One seed in this many has such a plan.
const PERIOD: u64 = 40;
const FIRST_SEED: u64 = 9;
const ROUNDS: u64 = 3;
/// Enough batches for the producers to write during all rounds.
const BATCHES: u64 = 120;

/// Returns the plan of a seed that belongs to this kind.
pub(super) fn plan(seed: u64, shape: &Shape) -> Option<Plan> {
    if seed % PERIOD != FIRST_SEED {
        return None;
    }
    let shape = Shape {
        flushed: true,
        has_slow_syncs: true,
        producers: 2,
        bursts: true,
        in_flight_max: 5,
        delay: shape.delay.min(2 * MILLI),
        ..shape.clone()
    };
    let mut prng = Prng::new(seed ^ 0x706f_7765);
    let rounds = (0..ROUNDS).map(|index| SECOND + index * 8 * SECOND);
    let faults: Vec<Fault> = rounds.flat_map(|at| round(at, &shape, &mut prng)).collect();
    Some(Plan::new(seed, shape, faults, BATCHES))
}

/// A leader is replaced while it syncs. Later, all nodes lose power, either at once or each at one of its next calls.
fn round(at: Time, shape: &Shape, prng: &mut Prng) -> Vec<Fault> {
    let leader = Target::Leader(prng.next_u64());
    let mut faults = vec![Fault::new(
        at + prng.below(SECOND),
        leader,
        leader_fault(prng),
    )];
    let (outage_at, is_at_once) = (at + 4 * SECOND + prng.below(SECOND), prng.chance(2, 3));
    for node in 0..shape.nodes.len() {
        let down = prng.below(SECOND);
        let at_call = (!is_at_once).then(|| 1 + prng.below(20));
        let power = Kind::Power { down, at_call };
        faults.push(Fault::new(outage_at, Target::Node(node), power));
    }
    faults
}

fn leader_fault(prng: &mut Prng) -> Kind {
    let down = prng.below(SECOND);
    match prng.below(4) {
        0 => Kind::Restart { down },
        1 => Kind::Power {
            down,
            at_call: Some(1 + prng.below(20)),
        },
        2 => Kind::Reorder {
            partition: prng.next_u64(),
            rotation: 1,
        },
        _ => Kind::Isolate {
            peers: Peers::Nodes,
            cut: Cut::Both,
            time: 3 * SECOND + down,
        },
    }
}
