//! The object store: one bucket, a client and a runtime for each process, and the store's faults.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use milena_base::{Instant, Now, Prng, Timestamp};
use milena_broker::mailbox::{Action, Outbox};
use milena_broker::storage::RemoteTask;
use milena_tiered::storage::CompressionMode;
use milena_tiered::store::{SimFaults, SimRuntime, SimStore};
use milena_tiered::{
    RecordRange, RemoteError, RemoteStorage, Runtime, SegmentMetadata, StorageSettings,
};

use crate::plan::{DELETION_REQUESTS, MICRO, StoreFault, Tiered, Time, Trigger, UPLOAD_REQUESTS};
use crate::world::{Event, World};

/// The bucket of a cluster with tiered storage.
pub struct Bucket {
    tiered: Tiered,
    /// A client without faults, for the checks.
    pub store: SimStore,
    runtime: Arc<SimRuntime>,
    /// The current fault of each node's client.
    faults: BTreeMap<usize, StoreFault>,
    /// The original bytes of the damaged objects.
    damaged: BTreeMap<String, Bytes>,
}

impl Bucket {
    pub fn new(tiered: Tiered, seed: u64) -> Bucket {
        let (mono, wall) = (Instant::ZERO, Timestamp(0));
        let runtime = SimRuntime::new(seed, Now { mono, wall });
        Bucket {
            tiered,
            store: SimStore::new(seed, runtime.clone()),
            runtime,
            faults: BTreeMap::new(),
            damaged: BTreeMap::new(),
        }
    }

    /// The client of a node's new process.
    pub fn connect(&self, node: usize, seed: u64, now: Now) -> BucketClient {
        let runtime = SimRuntime::new(seed, now);
        let store = self.store.client(runtime.clone());
        store.set_faults(self.faults_of(node));
        let settings = StorageSettings {
            chunk_bytes: self.tiered.chunk_bytes,
            cache_bytes: self.tiered.cache_bytes,
            compression: if self.tiered.compresses {
                CompressionMode::Always
            } else {
                CompressionMode::Never
            },
            ..StorageSettings::default()
        };
        let storage = RemoteStorage::new(Arc::new(store.clone()), runtime.clone(), settings);
        BucketClient {
            storage: Arc::new(storage),
            store,
            runtime,
            is_unmounted: self.faults_of(node).is_unmounted,
            results: Arc::default(),
            next: Time::MAX,
        }
    }

    fn faults_of(&self, node: usize) -> SimFaults {
        let latency = Duration::from_nanos(self.tiered.latency);
        let mut faults = SimFaults {
            latency,
            jitter: latency,
            ..SimFaults::default()
        };
        match self.faults.get(&node) {
            None => {}
            Some(StoreFault::Down) => faults.is_down = true,
            Some(StoreFault::Refusing) => faults.is_refusing = true,
            Some(StoreFault::Unmounted) => faults.is_unmounted = true,
            Some(StoreFault::Slow) => faults.latency = Duration::from_millis(700),
            Some(StoreFault::Overloaded) => faults.overloaded_percent = 30,
            Some(StoreFault::LosesResponses) => faults.lost_response_percent = 25,
            Some(StoreFault::Corrupts) => {
                (faults.corrupt_percent, faults.truncated_percent) = (40, 10);
            }
        }
        faults
    }

    /// Downloads the batches of a segment, without a cache.
    pub fn read(&self, segment: &SegmentMetadata) -> Result<Bytes, RemoteError> {
        let (store, settings) = (Arc::new(self.store.clone()), StorageSettings::default());
        let storage = RemoteStorage::new(store, self.runtime.clone(), settings);
        let read = self.runtime.run(async {
            let (mut all, mut next) = (Vec::new(), Some(segment.start_offset));
            while let Some(offset) = next.filter(|offset| *offset <= segment.end_offset) {
                let range = RecordRange {
                    offset,
                    bound: segment.end_offset + 1,
                    bytes_max: segment.size,
                    at_least_one: true,
                };
                let records = storage.read(segment, &|_| None, range).await?;
                all.extend_from_slice(&records.batches.to_bytes());
                next = records.next_offset;
            }
            Ok(all.into())
        });
        self.runtime.clear();
        read
    }

    /// Flips a bit in an object or truncates it.
    fn damage(&mut self, key: &str, prng: &mut Prng) {
        let Some(original) = self.store.objects().remove(key) else {
            return;
        };
        let mut bytes = original.to_vec();
        let at = prng.below(bytes.len() as u64) as usize;
        if prng.chance(1, 4) {
            bytes.truncate(at.max(1));
        } else {
            bytes[at] ^= 1 << prng.below(8);
        }
        self.store.set_object(key, Some(bytes.into()));
        self.damaged.entry(key.to_owned()).or_insert(original);
    }

    /// Restores the damaged objects that still exist.
    pub fn repair(&mut self) {
        let objects = self.store.objects();
        for (key, original) in std::mem::take(&mut self.damaged) {
            if objects.contains_key(&key) {
                self.store.set_object(&key, Some(original));
            }
        }
    }
}

/// The access of one process to the bucket.
pub struct BucketClient {
    pub storage: Arc<RemoteStorage>,
    store: SimStore,
    runtime: Arc<SimRuntime>,
    is_unmounted: bool,
    /// The results of the tasks that have completed.
    results: Arc<Mutex<Vec<Action>>>,
    /// The time of the scheduled event, or `Time::MAX` if there is none.
    next: Time,
}

impl BucketClient {
    pub fn spawn(&self, RemoteTask(task): RemoteTask) {
        let results = self.results.clone();
        self.runtime.spawn(Box::pin(async move {
            let action = task.await;
            results.lock().expect("no panic while held").push(action);
        }));
    }

    pub fn start_backups(&self, broker: &milena_broker::Broker) {
        let results = self.results.clone();
        milena_broker::storage::start_backups(broker, move |action| {
            results.lock().expect("no panic while held").push(action);
        });
    }

    fn run(&mut self, now: Now, out: &mut Outbox) {
        self.next = Time::MAX;
        self.runtime.advance(now);
        let mut results = self.results.lock().expect("no panic while held");
        out.actions.append(&mut results);
    }
}

impl Drop for BucketClient {
    fn drop(&mut self) {
        self.runtime.clear();
    }
}

impl World {
    fn bucket_client(&mut self, node: usize) -> Option<&mut BucketClient> {
        self.nodes[node].live.as_mut()?.bucket.as_mut()
    }

    /// Chooses when a node's tasks run next.
    pub fn schedule_remote(&mut self, node: usize) {
        let client = self.bucket_client(node);
        let Some(deadline) = client.and_then(|client| client.runtime.next_deadline()) else {
            return;
        };
        let at = self.nodes[node].time_of(deadline).max(self.now + MICRO);
        let incarnation = self.nodes[node].incarnation;
        if let Some(client) = self.bucket_client(node).filter(|client| at < client.next) {
            client.next = at;
            self.schedule_at(at, Event::Remote { node, incarnation });
        }
    }

    /// Runs a node's tasks until all of them wait.
    pub fn run_remote(&mut self, node: usize) {
        let now = self.now;
        let Some(client) = self.bucket_client(node).filter(|client| client.next <= now) else {
            return;
        };
        let store = client.store.clone();
        let before = store.counts();
        self.on_node(node, |live, now, out| {
            if let Some(client) = &mut live.bucket {
                client.run(now, out);
            }
        });
        let after = store.counts();
        self.digest.word(after.bytes_uploaded);
        self.digest.word(after.bytes_downloaded);
        if after.puts > before.puts {
            self.trigger_on_node(Trigger::Puts(after.puts % UPLOAD_REQUESTS), node);
        }
        if after.deletes > before.deletes {
            self.trigger_on_node(Trigger::Deletes(after.deletes % DELETION_REQUESTS), node);
        }
    }

    /// Starts a fault of the store, for one node or for all.
    pub fn break_store(&mut self, node: Option<usize>, fault: StoreFault, time: Time) {
        // Before the cluster has adopted a store, nothing distinguishes the right one.
        if fault == StoreFault::Unmounted && self.partition_checks.tiers.finished_keys().is_empty()
        {
            return;
        }
        for node in node.map_or(0..self.nodes.len(), |node| node..node + 1) {
            self.set_store_fault(node, Some(fault));
            self.schedule_at(self.now + time, Event::StoreRecovers(node));
        }
    }

    pub fn set_store_fault(&mut self, node: usize, fault: Option<StoreFault>) {
        let Some(bucket) = &mut self.bucket else {
            return;
        };
        match fault {
            Some(fault) => bucket.faults.insert(node, fault),
            None => bucket.faults.remove(&node),
        };
        let mut faults = bucket.faults_of(node);
        if let Some(client) = self.bucket_client(node) {
            // A directory that is in use is not unmounted.
            client.is_unmounted &= faults.is_unmounted;
            faults.is_unmounted = client.is_unmounted;
            client.store.set_faults(faults);
        }
    }

    /// Damages a third of the objects of the finished segments, until `time` has passed.
    pub fn damage_objects(&mut self, seed: u64, time: Time) {
        let Some(bucket) = &mut self.bucket else {
            return;
        };
        let mut prng = Prng::new(seed);
        for key in self.partition_checks.tiers.finished_keys() {
            if prng.chance(1, 3) {
                bucket.damage(&key, &mut prng);
            }
        }
        self.schedule_at(self.now + time, Event::RepairObjects);
    }

    pub fn repair_objects(&mut self) {
        if let Some(bucket) = &mut self.bucket {
            bucket.repair();
        }
    }
}
