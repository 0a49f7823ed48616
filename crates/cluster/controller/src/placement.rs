//! Chooses the brokers for new replicas (Kafka's `StripedReplicaPlacer`).
//!
//! The replicas of a partition should be in different racks, and the leaders should be spread over all brokers. So
//! placement is round-robin over the racks, and over the brokers within a rack, and each partition starts one rack
//! later. The first start is random, or all topics with one partition would share a leader. Unlike in Kafka, a rack
//! takes turns separately for leaders and for followers. With one position for both, three racks of three brokers would
//! always choose the same three leaders (KAFKA-15354).
//!
//! The first replica will lead, so its broker must be *live*, which means not fenced. Fenced brokers are each rack's
//! last choice for the others, so that topics can be created while a broker restarts.
//!
//! In a *round*, each live broker leads one partition, whatever the size of its rack. After a round, the order is
//! shuffled. Otherwise all partitions of a leader would have the same followers, and fail over to the same broker.

use std::collections::BTreeMap;

use milena_base::{BrokerId, Prng};
use milena_protocol::Str;

/// A broker that can get new replicas. It is not stopping, and not all of its log directories are *cordoned*, or closed
/// to new replicas. A *fenced* broker is registered, but may not lead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UsableBroker {
    pub id: BrokerId,
    pub rack: Option<Str>,
    pub fenced: bool,
}

/// Places the replicas of `partitions` new partitions, or returns why that is impossible.
pub(crate) fn place(
    brokers: &[UsableBroker],
    partitions: usize,
    replication_factor: i16,
    prng: &mut Prng,
) -> Result<Vec<Vec<BrokerId>>, String> {
    let mut racks = RackList::new(brokers, prng);
    if replication_factor <= 0 {
        return Err(format!(
            "Invalid replication factor {replication_factor}: the replication factor must be positive."
        ));
    }
    if racks.live == 0 {
        let text = "All brokers are currently fenced, or have all their log directories cordoned.";
        return Err(text.to_owned());
    }
    let replicas = replication_factor as usize;
    if replicas > brokers.len() {
        return Err(format!(
            "The target replication factor of {replicas} cannot be reached because only {} broker(s) \
             are registered or some brokers have all their log directories cordoned.",
            brokers.len()
        ));
    }

    Ok((0..partitions)
        .map(|_| racks.place(replicas, prng))
        .collect())
}

struct RackList {
    /// The racks in round-robin order.
    racks: Vec<Rack>,
    /// The number of live brokers in all racks.
    live: usize,
    /// The number of partitions placed so far. It is never reset, so that each partition has its own epoch.
    epoch: usize,
    /// The number of partitions in this round.
    placed: usize,
    /// The index of the rack at which the next partition starts.
    offset: usize,
}

#[derive(Default)]
struct Rack {
    live: Ring,
    fenced: Ring,
}

/// A round-robin list of brokers. An *epoch* is the placement of one partition, and yields each broker at most once.
#[derive(Default)]
struct Ring {
    brokers: Vec<BrokerId>,
    /// The position of the next leader.
    next_leader: usize,
    /// The position after the next follower of another rack's leader. It moves backward, so that a small topic gets
    /// its followers from the brokers that do not lead.
    last_follower: usize,
    /// The number of brokers that have led in this round.
    leaders: usize,
    epoch: Option<usize>,
    /// The number of brokers that this epoch has yielded.
    index: usize,
    /// The position at which this epoch starts.
    offset: usize,
}

impl RackList {
    fn new(brokers: &[UsableBroker], prng: &mut Prng) -> RackList {
        // Brokers without a rack form one rack together.
        let mut by_name: BTreeMap<Option<Str>, Rack> = BTreeMap::new();
        for broker in brokers {
            let rack = by_name.entry(broker.rack.clone()).or_default();
            let ring = if broker.fenced {
                &mut rack.fenced
            } else {
                &mut rack.live
            };
            ring.brokers.push(broker.id);
        }

        let mut racks: Vec<Rack> = by_name.into_values().collect();
        for ring in racks
            .iter_mut()
            .flat_map(|rack| [&mut rack.fenced, &mut rack.live])
        {
            if !ring.brokers.is_empty() {
                ring.brokers.sort_unstable();
                ring.next_leader = prng.below(ring.brokers.len() as u64) as usize;
                ring.last_follower = ring.next_leader;
            }
        }
        let offset = match racks.len() {
            0 => 0,
            count => prng.below(count as u64) as usize,
        };

        RackList {
            live: brokers.iter().filter(|b| !b.fenced).count(),
            racks,
            epoch: 0,
            placed: 0,
            offset,
        }
    }

    /// Chooses the replicas of one partition. The caller has checked that there are enough brokers, and at least one
    /// live broker.
    fn place(&mut self, replicas: usize, prng: &mut Prng) -> Vec<BrokerId> {
        if self.placed == self.live {
            self.start_round(prng);
        }
        let epoch = self.epoch;
        let count = self.racks.len();
        self.offset %= count;

        let mut placed = Vec::with_capacity(replicas);
        let mut first_rack = self.offset;
        loop {
            if let Some(broker) = self.racks[first_rack].live.next_leader(epoch) {
                placed.push(broker);
                break;
            }
            first_rack = (first_rack + 1) % count;
        }

        // The leader's rack already has a replica, so it is skipped once.
        let mut skip = Some(first_rack);
        let mut rack = self.offset;
        while placed.len() < replicas {
            if skip == Some(rack) {
                skip = None;
            } else {
                placed.extend(self.racks[rack].next(epoch));
            }
            rack = (rack + 1) % count;
        }

        self.epoch += 1;
        self.placed += 1;
        self.offset += 1;
        placed
    }

    fn start_round(&mut self, prng: &mut Prng) {
        self.placed = 0;
        for rack in &mut self.racks {
            rack.live.leaders = 0;
        }
        if self.live == 1 {
            return;
        }

        prng.shuffle(&mut self.racks);
        for rack in &mut self.racks {
            prng.shuffle(&mut rack.fenced.brokers);
            prng.shuffle(&mut rack.live.brokers);
        }
    }
}

impl Rack {
    fn next(&mut self, epoch: usize) -> Option<BrokerId> {
        self.live.next(epoch).or_else(|| self.fenced.next(epoch))
    }
}

impl Ring {
    /// Returns `None` if all brokers have led in this round.
    fn next_leader(&mut self, epoch: usize) -> Option<BrokerId> {
        if self.leaders == self.brokers.len() {
            return None;
        }
        self.leaders += 1;
        self.start_epoch(epoch, self.next_leader);
        self.next_leader = (self.next_leader + 1) % self.brokers.len();
        self.next(epoch)
    }

    fn start_epoch(&mut self, epoch: usize, offset: usize) {
        self.epoch = Some(epoch);
        self.index = 0;
        self.offset = offset;
    }

    fn next(&mut self, epoch: usize) -> Option<BrokerId> {
        let count = self.brokers.len();
        if count == 0 {
            return None;
        }
        if self.epoch != Some(epoch) {
            self.last_follower = (self.last_follower + count - 1) % count;
            self.start_epoch(epoch, self.last_follower);
        }
        if self.index >= count {
            return None;
        }
        let broker = self.brokers[(self.index + self.offset) % count];
        self.index += 1;
        Some(broker)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn brokers(count: i32, racks: i32, fenced: &[i32]) -> Vec<UsableBroker> {
        let broker = |id| UsableBroker {
            id: BrokerId(id),
            rack: (racks > 0).then(|| Str::from(format!("r{}", id % racks))),
            fenced: fenced.contains(&id),
        };
        (0..count).map(broker).collect()
    }

    #[test]
    fn replicas_are_spread_over_racks_and_begin_with_a_live_broker() {
        for seed in 0..300 {
            let mut prng = Prng::new(seed);
            let racks = prng.below(4) as i32;
            let count = 1 + prng.below(8) as i32;
            let fenced: Vec<i32> = (1..count).filter(|_| prng.chance(1, 4)).collect();
            let brokers = brokers(count, racks, &fenced);
            let factor = 1 + prng.below(count as u64) as i16;
            let placed = place(&brokers, 20, factor, &mut prng).unwrap();
            for replicas in &placed {
                let mut distinct = replicas.clone();
                distinct.sort_unstable();
                distinct.dedup();
                assert_eq!(distinct.len(), factor as usize, "seed {seed}: {replicas:?}");
                assert!(
                    !fenced.contains(&replicas[0].0),
                    "seed {seed}: {replicas:?}"
                );
            }
        }
    }

    /// The difference between the most and the fewest occurrences of a broker.
    fn spread<'a>(count: i32, ids: impl Iterator<Item = &'a BrokerId>) -> usize {
        let mut counts = vec![0; count as usize];
        ids.for_each(|id| counts[id.0 as usize] += 1);
        counts.iter().max().unwrap() - counts.iter().min().unwrap()
    }

    #[test]
    fn leaders_are_even_for_any_racks() {
        for seed in 0..1000 {
            let mut prng = Prng::new(seed);
            let count = 1 + prng.below(16) as i32;
            let racks = prng.below(6) as i32;
            let factor = 1 + prng.below(count.min(4) as u64) as i16;
            let partitions = 1 + prng.below(40) as usize;
            let placed = place(&brokers(count, racks, &[]), partitions, factor, &mut prng).unwrap();
            assert!(
                spread(count, placed.iter().map(|it| &it[0])) <= 1,
                "seed {seed}"
            );

            for replicas in placed.iter().filter(|_| racks > 0) {
                let used = BTreeSet::from_iter(replicas.iter().map(|id| id.0 % racks));
                assert_eq!(
                    used.len(),
                    replicas.len().min(racks as usize),
                    "seed {seed}"
                );
            }
        }
    }

    #[test]
    fn three_racks_of_three_brokers_get_equally_many_replicas() {
        for partitions in [3, 6, 9, 18, 90] {
            let placed = place(&brokers(9, 3, &[]), partitions, 3, &mut Prng::new(1)).unwrap();
            assert_eq!(spread(9, placed.iter().flatten()), 0, "{partitions}");
        }
    }

    #[test]
    fn the_partitions_of_a_leader_fail_over_to_all_other_brokers() {
        let mut pairs = place(&brokers(4, 0, &[]), 200, 2, &mut Prng::new(1)).unwrap();
        pairs.sort_unstable();
        pairs.dedup();
        assert_eq!(pairs.len(), 4 * 3);
    }

    #[test]
    fn a_replica_that_cannot_be_placed_gives_kafkas_error() {
        let error_of = |brokers: &[UsableBroker], factor| {
            place(brokers, 1, factor, &mut Prng::new(1)).unwrap_err()
        };
        assert_eq!(
            error_of(&brokers(1, 0, &[]), 3),
            "The target replication factor of 3 cannot be reached because only 1 broker(s) are \
             registered or some brokers have all their log directories cordoned."
        );
        assert_eq!(
            error_of(&brokers(1, 0, &[0]), 1),
            "All brokers are currently fenced, or have all their log directories cordoned."
        );
    }
}
