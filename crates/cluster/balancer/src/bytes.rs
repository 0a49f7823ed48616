//! Relieves brokers that exceed their capacity, and evens out the bytes without making the replica counts uneven.

use std::cmp::Reverse;
use std::iter;

use crate::placement::{BrokerIndex, Placement};
use crate::replica_set::{ANY_TOPIC, PartitionIndex, TopicIndex};
use crate::required;

/// Differences below this are not worth a move, however small the cluster is.
pub(crate) const TOLERANCE_BYTES_MIN: u64 = 1 << 20;
/// How many replicas around a size are examined, and how many of the possible ones are compared.
const EXAMINED_MAX: usize = 256;
const COMPARED_MAX: usize = 4;
/// An exchange must correct at least this fraction of the bytes that it involves, and of a typical replica.
const GAIN_DIVISOR: u64 = 32;

/// The range of bytes in which a broker counts as balanced: within 10 % of the mean.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Band {
    low: u64,
    high: u64,
}

impl Band {
    pub fn around_mean(placement: &Placement) -> Band {
        let mean = placement.mean(|broker| broker.bytes);
        let tolerance = (mean / 10).max(TOLERANCE_BYTES_MIN);
        Band {
            low: mean.saturating_sub(tolerance),
            high: mean + tolerance,
        }
    }

    pub fn surplus(self, bytes: u64) -> u64 {
        bytes.saturating_sub(self.high)
    }

    pub fn deficit(self, bytes: u64) -> u64 {
        self.low.saturating_sub(bytes)
    }
}

pub(crate) fn relieve_full_brokers(placement: &mut Placement) {
    for from in placement.targets.clone() {
        let excess = |placement: &Placement| {
            placement.brokers[from]
                .bytes
                .saturating_sub(placement.brokers[from].capacity_bytes)
        };
        if excess(placement) == 0 {
            continue;
        }
        let candidates: Vec<_> = placement.brokers[from]
            .movable
            .nearest(ANY_TOPIC, excess(placement))
            .collect();
        for partition in candidates {
            if excess(placement) > 0
                && placement.partition(partition).bytes > 0
                && let Some(to) = required::best_target(placement, partition, Some(from))
                && placement.may_move(partition, from, to)
            {
                placement.transfer(partition, from, to);
            }
        }
    }
}

/// Takes the broker that is furthest outside the band, and pairs it with the brokers at the other extreme.
pub(crate) fn even_out(placement: &mut Placement) {
    let band = Band::around_mean(placement);
    let typical_bytes = placement.mean(|broker| broker.bytes)
        / placement.mean(|broker| broker.replicas.into()).max(1);
    let mut brokers = placement.targets.clone();
    loop {
        let bytes = |broker: BrokerIndex| placement.brokers[broker].bytes;
        let distance = |position: &usize| {
            band.surplus(bytes(brokers[*position])) + band.deficit(bytes(brokers[*position]))
        };
        let Some(position) = (0..brokers.len())
            .max_by_key(distance)
            .filter(|position| distance(position) > 0)
        else {
            return;
        };
        let worst = brokers[position];
        let mut pairs = pairs_with(placement, band, worst).into_iter();
        let exchange = pairs.find_map(|(heavy, light)| {
            Pair {
                placement,
                band,
                typical_bytes,
                heavy,
                light,
            }
            .best_exchange()
        });
        let Some(Exchange {
            heavy,
            light,
            sent,
            returned,
        }) = exchange
        else {
            brokers.swap_remove(position);
            continue;
        };
        placement.transfer(sent, heavy, light);
        if let Some(returned) = returned {
            placement.transfer(returned, light, heavy);
        }
    }
}

/// The pairs of a heavy and a light broker to try for a broker outside the band, the most promising first.
fn pairs_with(
    placement: &Placement,
    band: Band,
    worst: BrokerIndex,
) -> Vec<(BrokerIndex, BrokerIndex)> {
    const PARTNERS_PER_RACK: usize = 3;
    let own_bytes = placement.brokers[worst].bytes;
    let is_heavy = band.surplus(own_bytes) > 0;
    let mut partners = Vec::new();
    for _ in 0..PARTNERS_PER_RACK {
        let next = placement.lowest_of_each_rack(|broker| {
            let other = placement.brokers[broker].bytes;
            let gap = if is_heavy {
                own_bytes.saturating_sub(other)
            } else {
                other.saturating_sub(own_bytes)
            };
            (gap > (band.high - band.low) / 4 && !partners.contains(&broker))
                .then_some(Reverse(gap))
        });
        partners.extend(next);
    }
    let pair = |other| {
        if is_heavy {
            (worst, other)
        } else {
            (other, worst)
        }
    };
    partners.into_iter().map(pair).collect()
}

/// A replica that goes from the heavy to the light broker, and possibly a smaller one that goes the other way.
#[derive(Clone, Copy, Debug)]
struct Exchange {
    heavy: BrokerIndex,
    light: BrokerIndex,
    sent: PartitionIndex,
    returned: Option<PartitionIndex>,
}

struct Pair<'a> {
    placement: &'a Placement,
    band: Band,
    typical_bytes: u64,
    heavy: BrokerIndex,
    light: BrokerIndex,
}

impl Pair<'_> {
    fn gap(&self) -> u64 {
        self.placement.brokers[self.heavy].bytes - self.placement.brokers[self.light].bytes
    }

    /// The bytes that should change sides.
    fn needed(&self) -> u64 {
        let surplus = self.band.surplus(self.placement.brokers[self.heavy].bytes);
        let deficit = self.band.deficit(self.placement.brokers[self.light].bytes);
        surplus
            .max(deficit)
            .max(self.typical_bytes / 4)
            .min(self.gap() / 2)
    }

    /// The exchange that copies the fewest bytes for each byte that it corrects.
    fn best_exchange(&self) -> Option<Exchange> {
        let Pair {
            placement,
            heavy,
            light,
            ..
        } = *self;
        let sizes = [self.needed(), self.needed() + self.typical_bytes, u64::MAX];
        let mut candidates: Vec<_> = sizes
            .into_iter()
            .flat_map(|bytes| self.candidates(heavy, light, ANY_TOPIC, bytes))
            .collect();
        candidates.sort_unstable();
        candidates.dedup();
        let exchanges = candidates.into_iter().flat_map(|sent| {
            let partition = placement.partition(sent);
            let bytes = partition.bytes.saturating_sub(self.needed());
            let topics = [partition.topic, ANY_TOPIC].into_iter();
            let returns = topics.flat_map(move |topic| self.candidates(light, heavy, topic, bytes));
            iter::once(None)
                .chain(returns.map(Some))
                .map(move |returned| Exchange {
                    heavy,
                    light,
                    sent,
                    returned,
                })
        });
        let priced = exchanges.filter_map(|exchange| Some((self.price(exchange)?, exchange)));
        priced
            .min_by(|(a, _), (b, _)| a.total_cmp(b))
            .map(|(_, exchange)| exchange)
    }

    /// A few replicas of about this size that may move.
    fn candidates(
        &self,
        from: BrokerIndex,
        to: BrokerIndex,
        topic: TopicIndex,
        bytes: u64,
    ) -> impl Iterator<Item = PartitionIndex> {
        let source = &self.placement.brokers[from];
        [&source.arrived, &source.movable]
            .into_iter()
            .flat_map(move |set| {
                let examined = set.nearest(topic, bytes).take(EXAMINED_MAX);
                examined
                    .filter(move |partition| self.placement.may_move(*partition, from, to))
                    .take(COMPARED_MAX)
            })
    }

    /// The bytes copied for each byte corrected, or `None` if the exchange is not allowed or gains too little.
    fn price(&self, exchange: Exchange) -> Option<f64> {
        let Exchange {
            heavy,
            light,
            sent,
            returned,
        } = exchange;
        let placement = self.placement;
        let sent_bytes = placement.partition(sent).bytes;
        let returned_bytes = returned.map_or(0, |returned| placement.partition(returned).bytes);
        let shifted = sent_bytes.checked_sub(returned_bytes)?;
        let gain = shifted.min(self.gap().checked_sub(shifted)?);
        let is_worthwhile =
            gain > (sent_bytes + returned_bytes).max(self.typical_bytes) / GAIN_DIVISOR;
        let fits = placement.brokers[light].can_grow_by(shifted)
            && placement.brokers[light].dirs.fit(sent_bytes)
            && placement.brokers[heavy].dirs.fit(returned_bytes);
        if !is_worthwhile || !fits || !self.keeps_counts_even(exchange) {
            return None;
        }
        let cost = placement.cost(sent, heavy, light)
            + returned.map_or(0, |returned| placement.cost(returned, light, heavy));
        Some(cost as f64 / gain.min(self.needed()).max(1) as f64)
    }

    fn keeps_counts_even(&self, exchange: Exchange) -> bool {
        let Exchange {
            heavy,
            light,
            sent,
            returned,
        } = exchange;
        let placement = self.placement;
        match returned {
            Some(returned)
                if placement.partition(returned).topic == placement.partition(sent).topic =>
            {
                true
            }
            Some(returned) => {
                placement.keeps_topic_even(sent, heavy, light)
                    && placement.keeps_topic_even(returned, light, heavy)
            }
            None => {
                placement.brokers[heavy].replicas > placement.brokers[light].replicas
                    && placement.keeps_topic_even(sent, heavy, light)
            }
        }
    }
}
