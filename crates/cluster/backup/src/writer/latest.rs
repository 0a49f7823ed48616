//! Tracks when each component of the backup was last written: the metadata, and the share of each broker.
//!
//! Every broker reports the age of the whole backup. If each listed the objects of all others, the number of requests
//! would be quadratic. So the active broker with the lowest id lists a component when its next backup is due, and
//! writes the times to one object, the summary. The others read that, and list only what is overdue according to it.
//! They therefore stay correct if the summary is no longer written.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::try_join_all;
use milena_base::Timestamp;
use milena_tiered::store::ObjectInfo;
use milena_tiered::{RemoteStorage, StoreError};

use crate::Error;
use crate::dating::{self, is_future};
use crate::layout::{Component, Layout, list_after};
use crate::proof::ControlObjectProof;
use crate::recent::{self, CONCURRENT_BROKERS};

/// The version of the summary. Each further line has [`METADATA`] or a broker's id, a space, and a time.
const HEADER: &str = "1\n";
const METADATA: &str = "metadata";
const SUMMARY_BYTES_MAX: u64 = 1 << 20;

type Times = BTreeMap<Component, Timestamp>;

#[derive(Debug, Default)]
pub(super) struct Latest {
    pub times: Times,
    /// The newest times in each component's last listing. A time in the future applies only when it appears.
    listed: BTreeMap<Component, BTreeSet<Timestamp>>,
    /// The key after which the metadata is listed, with its time.
    metadata_cursor: Option<(String, Timestamp)>,
    /// The summary that this process wrote last.
    written: String,
}

impl Latest {
    /// The required components that are not known to be younger than `age`.
    pub fn older_than(
        &self,
        required: &BTreeSet<Component>,
        age: Duration,
        now: Timestamp,
    ) -> Vec<Component> {
        let is_recent = |time: &Timestamp| {
            !is_future(*time, now)
                && Duration::from_millis(now.0.saturating_sub(time.0).max(0) as u64) < age
        };
        let components = required.iter().copied();
        components
            .filter(|it| !self.times.get(it).is_some_and(is_recent))
            .collect()
    }

    pub async fn list(
        &mut self,
        storage: &RemoteStorage,
        layout: &Layout,
        components: &[Component],
    ) -> Result<(), Error> {
        let now = storage.runtime().now().wall;
        self.metadata_cursor.take_if(|(_, time)| *time > now);
        for chunk in components.chunks(CONCURRENT_BROKERS) {
            let listings =
                Vec::from_iter(chunk.iter().map(|it| self.list_one(storage, layout, *it)));
            let listings = try_join_all(listings).await?;
            for (component, objects) in chunk.iter().zip(listings) {
                self.add_listing(layout, *component, objects, now);
            }
        }
        Ok(())
    }

    async fn list_one(
        &self,
        storage: &RemoteStorage,
        layout: &Layout,
        component: Component,
    ) -> Result<Vec<ObjectInfo>, Error> {
        let cursor = self.metadata_cursor.as_ref().map(|(key, _)| key.as_str());
        match component {
            Component::Metadata => list_after(storage, &layout.metadata_dir(), cursor).await,
            Component::Broker(broker) => recent::parts_of(storage, layout, broker, 1).await,
        }
    }

    fn add_listing(
        &mut self,
        layout: &Layout,
        component: Component,
        objects: Vec<ObjectInfo>,
        now: Timestamp,
    ) {
        let mut times = BTreeSet::new();
        for object in objects {
            if let Some((_, time)) = layout.parse_component(&object.key) {
                times.insert(time);
                if component == Component::Metadata && time <= now {
                    self.metadata_cursor = Some((object.key, time));
                }
            }
        }

        // Only the latest past time, and those after it, can be new.
        let latest_past = times.iter().rfind(|time| !is_future(**time, now)).copied();
        times.retain(|time| Some(*time) >= latest_past);
        let listed = self.listed.entry(component).or_default();
        let known = self
            .times
            .get(&component)
            .copied()
            .filter(|time| !is_future(*time, now));
        let new = times
            .difference(listed)
            .copied()
            .filter(|time| Some(*time) > known);
        self.times
            .extend(dating::latest(new, now).map(|time| (component, time)));
        *listed = times;
    }

    /// A summary that is missing or unreadable only causes more listings.
    pub async fn read_summary(
        &mut self,
        storage: &RemoteStorage,
        layout: &Layout,
    ) -> Result<(), Error> {
        let bytes = match storage
            .store()
            .get(&layout.summary(), SUMMARY_BYTES_MAX)
            .await
        {
            Err(StoreError::NotFound(_) | StoreError::Refused(_)) => return Ok(()),
            read => read?,
        };
        let now = storage.runtime().now().wall;
        let times = parse(&String::from_utf8_lossy(&bytes)).unwrap_or_default();
        for (component, time) in times.into_iter().filter(|(_, time)| *time <= now) {
            let known = self.times.entry(component).or_insert(time);
            *known = time.max(*known);
        }
        Ok(())
    }

    pub async fn write_summary(
        &mut self,
        storage: &RemoteStorage,
        layout: &Layout,
    ) -> Result<(), Error> {
        let lines = self.times.iter().map(|(component, time)| match component {
            Component::Metadata => format!("{METADATA} {}\n", time.0),
            Component::Broker(broker) => format!("{broker} {}\n", time.0),
        });
        let text = HEADER.to_owned() + &String::from_iter(lines);
        if text != self.written {
            let proof = ControlObjectProof::of(layout);
            proof
                .write(storage, &layout.summary(), text.clone())
                .await?;
            self.written = text;
        }
        Ok(())
    }
}

fn parse(text: &str) -> Option<Times> {
    let parse_line = |line: &str| {
        let (name, time) = line.split_once(' ')?;
        let component = match name {
            METADATA => Component::Metadata,
            id => Component::Broker(id.parse().ok()?),
        };
        Some((component, Timestamp(time.parse().ok()?)))
    };
    text.strip_prefix(HEADER)?.lines().map(parse_line).collect()
}

#[cfg(test)]
mod tests {
    use milena_base::{BrokerId, Offset};

    use super::*;
    use crate::testing::{Bucket, HOUR, INTERVAL, NOW};

    fn list(bucket: &Bucket, latest: &mut Latest, component: Component) -> i64 {
        bucket
            .runtime
            .run(latest.list(&bucket.storage, &bucket.layout, &[component]))
            .unwrap();
        latest.times[&component].0
    }

    #[test]
    fn the_summary_leaves_only_overdue_components_to_be_listed() {
        let bucket = Bucket::new();
        bucket.add_day(1, NOW, 0);
        bucket.add_day(2, NOW - INTERVAL, 0);
        let brokers = [1, 2].map(|id| Component::Broker(BrokerId(id)));
        let mut first = Latest::default();
        assert_eq!(
            brokers.map(|it| list(&bucket, &mut first, it)),
            [NOW, NOW - INTERVAL]
        );
        assert!(bucket.store.counts().listed_keys < 20);
        let overdue = || {
            let mut other = Latest::default();
            bucket
                .runtime
                .run(other.read_summary(&bucket.storage, &bucket.layout))
                .unwrap();
            other.older_than(&brokers.into(), Duration::from_mins(5), Timestamp(NOW))
        };
        assert_eq!(overdue(), brokers);
        bucket
            .runtime
            .run(first.write_summary(&bucket.storage, &bucket.layout))
            .unwrap();
        assert_eq!(overdue(), brokers[1..]);
        bucket.add_key(&bucket.layout.summary());
        assert_eq!(overdue(), brokers);
    }

    #[test]
    fn a_backup_in_the_future_counts_once_and_hides_no_later_one() {
        let bucket = Bucket::new();
        let mut latest = Latest::default();
        for time in [NOW - INTERVAL, NOW + HOUR, NOW] {
            bucket.add_part(1, time, 0);
            bucket.add_key(&bucket.layout.metadata(Offset(5), Timestamp(time)));
            for component in [Component::Metadata, Component::Broker(BrokerId(1))].repeat(2) {
                assert_eq!(list(&bucket, &mut latest, component), time);
            }
        }
    }
}
