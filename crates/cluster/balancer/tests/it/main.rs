//! Properties of plans for random clusters, and the requests that the planner refuses.

mod synthetic;

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};

use milena_balancer::{
    BrokerState, Cluster, DirLoad, Load, Partition, Plan, PlanError, Request, plan,
};
use milena_base::{BrokerId, Prng, TopicPartition};
use synthetic::{MIB, Shape};

const SEEDS: u64 = 60;

fn rebalance() -> Request {
    Request {
        rebalance: true,
        ..Request::default()
    }
}

fn drain(ids: &[i32]) -> Request {
    Request {
        drain: ids.iter().copied().map(BrokerId).collect(),
        ..Request::default()
    }
}

fn set_factor(topic: &str, factor: usize) -> Request {
    Request {
        replication_factors: BTreeMap::from([(topic.to_owned(), factor)]),
        ..Request::default()
    }
}

/// A cluster with racks of equal size, so that a balanced assignment exists.
fn random_shape(random: &mut Prng) -> Shape {
    let racks = [1, 3][random.below(2) as usize];
    let loaded = 3 * (1 + random.below(3));
    let brokers = loaded + if racks == 1 { 1 + random.below(3) } else { 3 };
    Shape {
        brokers,
        loaded,
        racks,
        partitions: 300 + random.below(200),
        topic_partitions_max: [1, 12, 100][random.below(3) as usize],
        factor: 1 + random.below(3) as usize,
    }
}

fn small_cluster(brokers: u64, loaded: u64) -> Cluster {
    Shape {
        brokers,
        loaded,
        racks: 1,
        partitions: 60,
        topic_partitions_max: 20,
        factor: 3,
    }
    .generate(&mut Prng::new(1))
}

fn partitions(cluster: &Cluster) -> impl Iterator<Item = &Partition> {
    cluster.topics.iter().flat_map(|topic| &topic.partitions)
}

fn apply(cluster: &Cluster, plan: &Plan) -> Cluster {
    let mut after = cluster.clone();
    for step in &plan.moves {
        let topic = after
            .topics
            .iter_mut()
            .find(|topic| topic.name == step.topic)
            .unwrap();
        let partition = &mut topic.partitions[step.partition as usize];
        assert_eq!(partition.replicas, step.from);
        assert_eq!(
            BTreeSet::from_iter(&step.to).len(),
            step.to.len(),
            "{step:?}"
        );
        partition.replicas = step.to.clone();
    }
    after
}

fn loads<'a>(brokers: usize, partitions: impl Iterator<Item = &'a Partition>) -> Vec<Load> {
    let mut loads = vec![Load::default(); brokers];
    for partition in partitions {
        loads[partition.replicas[0].0 as usize].leaders += 1;
        for id in &partition.replicas {
            loads[id.0 as usize].replicas += 1;
            loads[id.0 as usize].bytes += partition.bytes;
        }
    }
    loads
}

fn spread(loads: &[Load], count: impl Fn(&Load) -> u32) -> u32 {
    loads.iter().map(&count).max().unwrap() - loads.iter().map(&count).min().unwrap()
}

fn racks(cluster: &Cluster, partition: &Partition) -> usize {
    BTreeSet::from_iter(
        partition
            .replicas
            .iter()
            .map(|id| &cluster.brokers[id.0 as usize].rack),
    )
    .len()
}

/// The bytes that any plan must copy: each broker must reach 90 % of the mean, and its share of each topic.
fn lower_bound(cluster: &Cluster) -> u64 {
    let brokers = cluster.brokers.len();
    let before = loads(brokers, partitions(cluster));
    let mean = before.iter().map(|load| load.bytes).sum::<u64>() / brokers as u64;
    let for_topics = |broker: usize| -> u64 {
        let missing = cluster.topics.iter().map(|topic| {
            let loads = loads(brokers, topic.partitions.iter());
            let share = loads.iter().map(|load| load.replicas).sum::<u32>() / brokers as u32;
            let absent = topic
                .partitions
                .iter()
                .filter(|p| !p.replicas.contains(&BrokerId(broker as i32)));
            let mut sizes: Vec<u64> = absent.map(|partition| partition.bytes).collect();
            sizes.sort_unstable();
            sizes
                .iter()
                .take(share.saturating_sub(loads[broker].replicas) as usize)
                .sum::<u64>()
        });
        missing.sum()
    };
    (0..brokers)
        .map(|broker| {
            (mean * 9 / 10)
                .saturating_sub(before[broker].bytes)
                .max(for_topics(broker))
        })
        .sum()
}

#[test]
fn new_brokers_are_filled_evenly_and_a_second_run_moves_nothing() {
    for seed in 0..SEEDS {
        let random = &mut Prng::new(seed);
        let shape = random_shape(random);
        let cluster = shape.generate(random);
        let first = plan(&cluster, &rebalance()).unwrap();
        let after = apply(&cluster, &first);
        let totals = loads(after.brokers.len(), partitions(&after));
        assert_eq!(
            Vec::from_iter(first.brokers.iter().map(|broker| broker.after)),
            totals
        );
        assert!(
            spread(&totals, |load| load.replicas) <= 1,
            "seed {seed}: {totals:?}"
        );
        assert!(
            spread(&totals, |load| load.leaders) <= 1,
            "seed {seed}: {totals:?}"
        );
        let mean = totals.iter().map(|load| load.bytes).sum::<u64>() / shape.brokers;
        assert!(
            totals
                .iter()
                .all(|load| load.bytes.abs_diff(mean) <= mean / 10),
            "seed {seed}: {totals:?}"
        );
        // With two replicas in three racks, the last step can take a chain of moves, which the planner does not search.
        let topic_spread_max = if (shape.racks, shape.factor) == (3, 2) {
            2
        } else {
            1
        };
        for topic in &after.topics {
            let loads = loads(after.brokers.len(), topic.partitions.iter());
            assert!(
                spread(&loads, |load| load.replicas) <= topic_spread_max,
                "seed {seed}: {shape:?} {loads:?}"
            );
        }
        for partition in partitions(&after) {
            assert_eq!(partition.replicas.len(), shape.factor);
            assert_eq!(
                racks(&after, partition),
                shape.factor.min(shape.racks as usize)
            );
        }
        assert_eq!(plan(&after, &rebalance()).unwrap().moves, [], "seed {seed}");
    }
}

#[test]
fn filling_new_brokers_copies_at_most_a_fifth_more_than_the_lower_bound() {
    for seed in 0..SEEDS {
        let random = &mut Prng::new(seed);
        let shape = random_shape(random);
        let mut cluster = Shape {
            brokers: shape.loaded,
            ..shape
        }
        .generate(random);
        cluster = apply(&cluster, &plan(&cluster, &rebalance()).unwrap());
        cluster.brokers = shape.generate(random).brokers;
        let (copied, bound) = (
            plan(&cluster, &rebalance()).unwrap().bytes(),
            lower_bound(&cluster),
        );
        assert!(
            copied * 10 <= bound * 12,
            "seed {seed}: {shape:?} {}",
            copied as f64 / bound as f64
        );
    }
}

#[test]
fn draining_copies_only_the_drained_replicas() {
    for seed in 0..SEEDS {
        let random = &mut Prng::new(seed);
        let shape = random_shape(random);
        let mut cluster = shape.generate(random);
        cluster.brokers[0].state = [
            BrokerState::Available,
            BrokerState::Cordoned,
            BrokerState::Offline,
        ][seed as usize % 3];
        let drained = plan(&cluster, &drain(&[0])).unwrap();
        assert_eq!(
            drained.bytes(),
            drained.brokers[0].before.bytes,
            "seed {seed}"
        );
        assert_eq!(drained.brokers[0].after, Load::default());
        let after = apply(&cluster, &drained);
        assert!(
            partitions(&after).all(|p| racks(&after, p) == shape.factor.min(shape.racks as usize))
        );
    }
}

#[test]
fn uneven_racks_and_small_disks_still_give_a_stable_plan() {
    for seed in 0..SEEDS {
        let random = &mut Prng::new(seed);
        let mut cluster = random_shape(random).generate(random);
        let total: u64 = partitions(&cluster)
            .map(|p| p.bytes * p.replicas.len() as u64)
            .sum();
        let mean = total / cluster.brokers.len() as u64;
        for broker in &mut cluster.brokers {
            broker.rack = Some(format!("rack-{}", random.below(4)));
            broker.capacity_bytes = Some(mean / 2 + random.below(3 * mean));
        }
        let first = plan(&cluster, &rebalance()).unwrap();
        for (broker, change) in cluster.brokers.iter().zip(&first.brokers) {
            assert!(
                change.after.bytes <= change.before.bytes.max(broker.capacity_bytes.unwrap()),
                "seed {seed}"
            );
        }
        let after = apply(&cluster, &first);
        assert!(
            partitions(&cluster)
                .zip(partitions(&after))
                .all(|(old, new)| racks(&after, new) >= racks(&cluster, old))
        );
        assert_eq!(plan(&after, &rebalance()).unwrap().moves, [], "seed {seed}");
    }
}

#[test]
fn replicas_are_spread_over_a_new_rack() {
    let mut cluster = small_cluster(4, 3);
    cluster.brokers[3].rack = Some("new".into());
    let after = apply(&cluster, &plan(&cluster, &rebalance()).unwrap());
    assert!(partitions(&after).all(|partition| racks(&after, partition) == 2));
}

#[test]
fn a_full_broker_is_relieved() {
    let mut cluster = small_cluster(5, 5);
    let capacity = loads(5, partitions(&cluster))[0].bytes / 3;
    cluster.brokers[0].capacity_bytes = Some(capacity);
    assert!(plan(&cluster, &rebalance()).unwrap().brokers[0].after.bytes <= capacity);
}

#[test]
fn a_replication_factor_changes_without_other_moves() {
    let cluster = small_cluster(5, 4);
    let bytes: u64 = cluster.topics[0]
        .partitions
        .iter()
        .map(|partition| partition.bytes)
        .sum();
    for (factor, copied) in [(2, 0), (5, 2 * bytes)] {
        let changed = plan(&cluster, &set_factor("topic-0", factor)).unwrap();
        assert_eq!(changed.moves.len(), cluster.topics[0].partitions.len());
        assert!(
            changed
                .moves
                .iter()
                .all(|step| step.topic == "topic-0" && step.to.len() == factor)
        );
        assert_eq!(changed.bytes(), copied);
    }
}

#[test]
fn a_lower_replication_factor_removes_lagging_replicas_first() {
    for in_sync in 0..3 {
        let mut cluster = small_cluster(5, 4);
        for partition in &mut cluster.topics[0].partitions {
            partition.lagging = partition.replicas.clone();
            partition.leader = Some(partition.lagging.remove(in_sync));
        }
        let lowered = plan(&cluster, &set_factor("topic-0", 1)).unwrap();
        assert_eq!(lowered.moves.len(), cluster.topics[0].partitions.len());
        assert!(
            lowered
                .moves
                .iter()
                .all(|step| step.to == [step.from[in_sync]])
        );
    }
}

#[test]
fn every_new_replica_gets_a_log_directory_that_it_fits_into() {
    for seed in 0..SEEDS {
        let random = &mut Prng::new(seed);
        let mut cluster = random_shape(random).generate(random);
        for broker in &mut cluster.brokers {
            let mut dir = |path: &str| {
                let load = DirLoad {
                    capacity_bytes: MIB << random.below(14),
                    bytes: 0,
                    replicas: 0,
                };
                (path.to_owned(), load)
            };
            broker.log_dirs = BTreeMap::from([dir("/a"), dir("/b"), dir("/c")]);
        }
        let request = Request {
            rebalance: true,
            allows_skipping: true,
            ..drain(&[0])
        };
        let moves = plan(&cluster, &request).unwrap().moves;
        assert!(
            moves.iter().any(|step| step.bytes_copied() > 0),
            "seed {seed}"
        );
        for step in moves {
            assert_eq!(step.log_dirs.len(), step.added().count(), "seed {seed}");
            for id in step.added() {
                let dirs = &mut cluster.brokers[id.0 as usize].log_dirs;
                let dir = dirs.get_mut(&step.log_dirs[&id]).unwrap();
                dir.bytes += step.bytes;
                assert!(dir.bytes <= dir.capacity_bytes, "seed {seed}");
            }
        }
    }
}

#[test]
fn a_partition_that_cannot_move_is_skipped_and_the_others_move() {
    let mut cluster = small_cluster(4, 3);
    cluster.brokers[3].capacity_bytes = Some(1 << 40);
    cluster.topics[0].partitions[0].leader = None;
    cluster.topics[1].partitions[0].bytes = 1 << 41;
    cluster.topics[2].partitions[0].replicas.push(BrokerId(3));
    let request = Request {
        allows_skipping: true,
        ..drain(&[0])
    };
    let partial = plan(&cluster, &request).unwrap();
    assert_matches!(
        Vec::from_iter(partial.skipped.values())[..],
        [
            PlanError::NoLeader { .. },
            PlanError::NoCapacity { .. },
            PlanError::TooFewBrokers { .. }
        ]
    );
    assert_eq!(
        (partial.moves.len(), partial.brokers[0].after.replicas),
        (57, 3)
    );
}

#[test]
fn a_partition_that_is_being_reassigned_is_not_moved() {
    let mut cluster = small_cluster(5, 3);
    cluster.topics[0].partitions[0].is_reassigning = true;
    let drained = plan(
        &cluster,
        &Request {
            rebalance: true,
            ..drain(&[0])
        },
    )
    .unwrap();
    assert_eq!(drained.deferred, [TopicPartition::new("topic-0", 0)]);
    assert!(
        drained
            .moves
            .iter()
            .all(|step| (&*step.topic, step.partition) != ("topic-0", 0))
    );
}

#[test]
fn no_move_names_a_cordoned_broker_or_adds_an_offline_one() {
    let mut cluster = small_cluster(8, 6);
    cluster.brokers[1].state = BrokerState::Cordoned;
    cluster.brokers[2].state = BrokerState::Offline;
    let moves = plan(
        &cluster,
        &Request {
            rebalance: true,
            ..drain(&[0])
        },
    )
    .unwrap()
    .moves;
    assert!(moves.iter().any(|step| step.from.contains(&BrokerId(1))));
    assert!(moves.iter().all(|step| !step.to.contains(&BrokerId(1)) && step.added().all(|id| id != BrokerId(2))));
}

#[test]
fn an_impossible_request_names_its_obstacle() {
    let error_of = |cluster: &Cluster, request| plan(cluster, &request).unwrap_err();
    let mut cluster = small_cluster(4, 3);
    assert_eq!(
        error_of(&cluster, drain(&[9])),
        PlanError::UnknownBroker(BrokerId(9))
    );
    assert_eq!(
        error_of(&cluster, set_factor("absent", 2)),
        PlanError::UnknownTopic("absent".into())
    );
    assert_matches!(
        error_of(&cluster, drain(&[0, 1])),
        PlanError::TooFewBrokers {
            needed: 3,
            available: 2,
            ..
        }
    );
    assert_matches!(
        error_of(&cluster, set_factor("topic-0", 0)),
        PlanError::BelowMinInsyncReplicas { .. }
    );
    cluster.topics[0].min_insync_replicas = 2;
    assert_matches!(
        error_of(&cluster, set_factor("topic-0", 1)),
        PlanError::BelowMinInsyncReplicas { minimum: 2, .. }
    );
    cluster.brokers[3].capacity_bytes = Some(MIB);
    assert_matches!(
        error_of(&cluster, drain(&[0])),
        PlanError::NoCapacity { .. }
    );
    cluster.brokers[3].capacity_bytes = None;
    cluster.topics[0].partitions[0].leader = None;
    assert_matches!(
        error_of(&cluster, drain(&[0])),
        PlanError::NoLeader { partition: 0, .. }
    );
}
