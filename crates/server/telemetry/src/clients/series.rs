//! Stores pushed metrics until a client has been idle for three intervals. The limits apply to the stored data,
//! regardless of the push's contents.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use milena_base::{BytePool, HeldBytes, Instant, Uuid};
use milena_metrics::{Family, Kind, Label, Sink};

use super::{Client, lock, names};
use crate::otlp::{Attribute, Data, Number, Point};

/// The maximum number of series per client and per node.
const CLIENT_SERIES_MAX: usize = 500;
const NODE_SERIES_MAX: usize = 50_000;
/// The name and the labels of one series.
const SERIES_BYTES_MAX: usize = 1024;
/// The memory of a client, a series and a label, besides their text.
const CLIENT_OVERHEAD_BYTES: usize = 1024;
const SERIES_OVERHEAD_BYTES: usize = 256;
const LABEL_OVERHEAD_BYTES: usize = 96;
/// A client's series expire after this many intervals without a push.
const EXPIRY_INTERVALS: u32 = 3;

/// An info metric with a client's software, address and group, so that each series need not repeat them.
const INFO: &str = "kafka_client_info";

/// Names and values.
type Labels = Arc<[(String, String)]>;

#[derive(Debug)]
struct ClientSeries {
    /// The client labels on each of its series.
    identity: Labels,
    /// Additional labels of the client.
    info: Labels,
    families: BTreeSet<Arc<str>>,
    count: usize,
    expires_at: Instant,
    /// Some of its series were refused.
    was_refused: bool,
    /// The memory of the client, and of each of its series.
    held: Vec<HeldBytes>,
}

#[derive(Debug)]
struct FamilySeries {
    kind: Kind,
    /// Of each client, ordered by their labels.
    series: BTreeMap<Uuid, Vec<(Labels, f64)>>,
}

#[derive(Debug)]
pub struct SeriesStore {
    pool: BytePool,
    clients: BTreeMap<Uuid, ClientSeries>,
    families: BTreeMap<Arc<str>, FamilySeries>,
    /// Invariant: the sum of the clients' counts.
    count: usize,
}

impl SeriesStore {
    pub fn new(pool: BytePool) -> SeriesStore {
        SeriesStore {
            pool,
            clients: BTreeMap::new(),
            families: BTreeMap::new(),
            count: 0,
        }
    }

    /// Stores a push. Returns the number of rejected series, and whether this is the client's first rejection.
    pub fn store(
        &mut self,
        instance: Uuid,
        client: &Client<'_>,
        data: &Data<'_>,
        interval: Duration,
        now: Instant,
    ) -> (u64, bool) {
        self.expire(now);
        let entry = match self.clients.entry(instance) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(_) if self.count >= NODE_SERIES_MAX => {
                return (data.points.len() as u64 + data.dropped, true);
            }
            Entry::Vacant(new) => {
                let new = new.insert(ClientSeries::new(instance, client, data));
                let bytes = label_bytes(&new.identity) + label_bytes(&new.info);
                // If this exceeds the pool, no series fits, and the client is removed below.
                let held = self.pool.hold(CLIENT_OVERHEAD_BYTES + bytes);
                new.held.push(held.held_by(new.client_id()));
                new
            }
        };
        entry.expires_at = now + interval * EXPIRY_INTERVALS;
        let mut refused = data.dropped;
        for point in &data.points {
            refused += u64::from(self.insert_point(instance, point).is_none());
        }
        let Some(entry) = self.clients.get_mut(&instance) else {
            return (refused, false);
        };
        let is_first = refused > 0 && !entry.was_refused;
        entry.was_refused |= is_first;
        if entry.count == 0 {
            // A client without series is not stored.
            self.clients.remove(&instance);
        }
        (refused, is_first)
    }

    /// `None`: there is no room for the series.
    fn insert_point(&mut self, instance: Uuid, point: &Point<'_>) -> Option<()> {
        let client = self.clients.get_mut(&instance)?;
        let name = names::metric(point.name, point.suffix);
        let capacity = SERIES_BYTES_MAX.saturating_sub(name.len());
        let labels = labels(point.attributes.as_deref()?, capacity)?;
        if name == INFO {
            return None;
        }
        let bytes = SERIES_OVERHEAD_BYTES + 2 * name.len() + label_bytes(&labels);
        let held = self.pool.try_hold(bytes);
        let has_capacity =
            held.is_some() && client.count < CLIENT_SERIES_MAX && self.count < NODE_SERIES_MAX;
        let family = match self.families.get_mut(name.as_str()) {
            Some(family) => family,
            None if !has_capacity => return None,
            None => {
                let new = FamilySeries {
                    kind: point.kind,
                    series: BTreeMap::new(),
                };
                self.families.entry(name.as_str().into()).or_insert(new)
            }
        };
        let client_series = family.series.get_mut(&instance);
        let slot = client_series.map(|series| {
            let slot = series.binary_search_by(|(existing, _)| existing[..].cmp(&labels[..]));
            (series, slot)
        });
        match slot {
            Some((series, Ok(at))) => {
                let (_, value) = &mut series[at];
                *value = match point.number {
                    Number::Absolute(now) => now,
                    Number::Delta(extra) => *value + extra,
                };
                return Some(());
            }
            _ if !has_capacity => return None,
            Some((series, Err(at))) => series.insert(at, (labels.into(), point.number.first())),
            None => {
                let series = vec![(labels.into(), point.number.first())];
                family.series.insert(instance, series);
                client.families.insert(name.into());
            }
        }
        let held = held.map(|it| it.held_by(client.client_id()));
        client.held.extend(held);
        client.count += 1;
        self.count += 1;
        Some(())
    }

    fn expire(&mut self, now: Instant) {
        let silent = self
            .clients
            .extract_if(.., |_, client| client.expires_at <= now);
        for (instance, client) in silent {
            self.count -= client.count;
            for name in client.families {
                let Entry::Occupied(mut family) = self.families.entry(name) else {
                    continue;
                };
                family.get_mut().series.remove(&instance);
                if family.get().series.is_empty() {
                    family.remove();
                }
            }
        }
    }
}

impl ClientSeries {
    fn client_id(&self) -> &str {
        let mut labels = self.identity.iter();
        let label = labels.find(|(name, _)| name == names::CLIENT_ID);
        label.map_or("", |(_, value)| value)
    }

    fn new(instance: Uuid, client: &Client<'_>, data: &Data<'_>) -> ClientSeries {
        let label = |name: &str, value: String| (name.to_owned(), value);
        let identity = [
            label(names::INSTANCE_ID, instance.to_string()),
            label(names::CLIENT_ID, names::client_id(client).to_owned()),
        ];
        let info = [
            label(names::SOFTWARE, client.software_name.to_owned()),
            label(names::VERSION, client.software_version.to_owned()),
            label(names::ADDRESS, client.address.to_canonical().to_string()),
        ];
        let resource_labels = labels(&data.resource, SERIES_BYTES_MAX).unwrap_or_default();
        ClientSeries {
            identity: identity.into(),
            info: info.into_iter().chain(resource_labels).collect(),
            families: BTreeSet::new(),
            count: 0,
            expires_at: Instant::ZERO,
            was_refused: false,
            held: Vec::new(),
        }
    }
}

fn label_bytes(labels: &[(String, String)]) -> usize {
    let texts = labels.iter().map(|(name, value)| name.len() + value.len());
    texts.sum::<usize>() + labels.len() * LABEL_OVERHEAD_BYTES
}

/// Labels sorted by name, without duplicates. Returns `None` if they exceed the size limit.
fn labels(attributes: &[Attribute<'_>], bytes_max: usize) -> Option<Vec<(String, String)>> {
    let bytes = attributes
        .iter()
        .map(|attribute| attribute.name.len() + attribute.value.len());
    if bytes.sum::<usize>() > bytes_max {
        return None;
    }
    let labels = attributes.iter();
    let labels = labels.map(|attribute| {
        (
            names::label(attribute.name),
            attribute.value.clone().into_owned(),
        )
    });
    let by_name: BTreeMap<String, String> = labels.collect();
    Some(by_name.into_iter().collect())
}

/// Reports all series by family. The reader may be slow, so the lock is held only while one family is copied.
pub fn collect(all: &Mutex<SeriesStore>, now: Instant, sink: &mut dyn Sink) {
    let mut locked = lock(all);
    locked.expire(now);
    let clients: Vec<(Labels, Labels)> = { locked.clients.values() }
        .map(|client| (client.identity.clone(), client.info.clone()))
        .collect();
    drop(locked);
    if !clients.is_empty() && sink.family(&family(INFO, Kind::Gauge)) {
        clients
            .iter()
            .for_each(|(identity, info)| emit(sink, identity, info, 1.0));
    }
    let mut last: Option<Arc<str>> = None;
    while let Some((name, kind, series)) = next_family(all, last.as_ref()) {
        if sink.family(&family(&name, kind)) {
            for (identity, labels, value) in series {
                emit(sink, &identity, &labels, value);
            }
        }
        last = Some(name);
    }
}

fn family(name: &str, kind: Kind) -> Family<'_> {
    Family {
        name,
        kind,
        help: "Pushed by clients.",
        bean: None,
    }
}

type FamilySnapshot = (Arc<str>, Kind, Vec<(Labels, Labels, f64)>);

fn next_family(all: &Mutex<SeriesStore>, last: Option<&Arc<str>>) -> Option<FamilySnapshot> {
    let locked = lock(all);
    let after = last.map_or(Bound::Unbounded, Bound::Excluded);
    let next = locked
        .families
        .range::<Arc<str>, _>((after, Bound::Unbounded));
    let (name, family) = { next }.next()?;
    let mut copied = Vec::new();
    for (instance, series) in &family.series {
        let Some(client) = locked.clients.get(instance) else {
            continue;
        };
        let series = series.iter();
        copied.extend(
            series.map(|(labels, value)| (client.identity.clone(), labels.clone(), *value)),
        );
    }
    Some((name.clone(), family.kind, copied))
}

fn emit(sink: &mut dyn Sink, identity: &Labels, extra: &Labels, value: f64) {
    let all = identity.iter().chain(extra.iter());
    let all: Vec<(&str, Label<'_>)> = all
        .map(|(name, value)| (name.as_str(), value.as_str().into()))
        .collect();
    sink.series(&all, value);
}
