//! Chooses the brokers for new replicas (Kafka's `StripedReplicaPlacer`).
//!
//! The replicas of a partition should be in different racks, and the leaders should be spread over all brokers. So
//! placement is round-robin over the racks, and over the brokers within a rack, and each partition starts one rack
//! later. The first start is random, or all topics with one partition would share a leader.
//!
//! The first replica will lead, so its broker must be *live*, which means not fenced. Fenced brokers are each rack's
//! last choice for the others, so that topics can be created while a broker restarts.
//!
//! After as many partitions as there are live brokers, the order is shuffled. Otherwise all partitions of a leader
//! would have the same followers, and fail over to the same broker.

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
    /// The number of partitions placed so far. It is never reset, so that each partition starts a new round.
    epoch: usize,
    /// Number of partitions since the last shuffle.
    placed: usize,
    /// The index of the rack at which the next partition starts.
    offset: usize,
}

#[derive(Default)]
struct Rack {
    live: Ring,
    fenced: Ring,
}

/// A round-robin list of brokers. An *epoch* is the placement of one partition: it yields each broker at most once, and
/// starts one broker later than the previous one.
#[derive(Default)]
struct Ring {
    brokers: Vec<BrokerId>,
    epoch: usize,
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
                ring.offset = prng.below(ring.brokers.len() as u64) as usize;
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
        if self.placed == self.live && self.live > 1 {
            self.shuffle(prng);
            self.placed = 0;
        }
        let epoch = self.epoch;
        let count = self.racks.len();
        self.offset %= count;

        let mut placed = Vec::with_capacity(replicas);
        let mut first_rack = self.offset;
        loop {
            if let Some(broker) = self.racks[first_rack].live.next(epoch) {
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

    fn shuffle(&mut self, prng: &mut Prng) {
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
    fn next(&mut self, epoch: usize) -> Option<BrokerId> {
        let count = self.brokers.len();
        if count == 0 {
            return None;
        }
        if self.epoch != epoch {
            self.epoch = epoch;
            self.index = 0;
            self.offset = (self.offset + 1) % count;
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

    #[test]
    fn leaders_are_balanced_if_the_racks_have_equal_size() {
        let brokers = brokers(6, 3, &[]);
        let placed = place(&brokers, 600, 3, &mut Prng::new(1)).unwrap();
        for broker in 0..6 {
            assert_eq!(placed.iter().filter(|r| r[0].0 == broker).count(), 100);
        }
        for replicas in placed {
            let mut racks: Vec<i32> = replicas.iter().map(|id| id.0 % 3).collect();
            racks.sort_unstable();
            assert_eq!(racks, [0, 1, 2]);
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
