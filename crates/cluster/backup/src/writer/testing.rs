//! A broker and a cloud store for the writer's tests, in simulated time.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use milena_base::{
    BrokerId, Epoch, Now, Offset, Timestamp, TopicIdPartition, TopicPartition, Uuid,
};
use milena_disk::{Disk, SimDisk};
use milena_log::{Log, LogOptions, LogReader, OpenHints};
use milena_metadata::{ConfigResource, GENERATION, Generation, Image, Origin};
use milena_protocol::{MetadataRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord};
use milena_records::{BatchBuilder, Compression, NewRecord};
use milena_tiered::store::{
    ObjectInfo, Runtime, Selection, SimRuntime, SimStore, Store, StoreResult, Upload,
};
use milena_tiered::{RemoteStorage, StorageSettings};

use super::{DeletedLog, Host, Identity, LeaderPartition, Settings, Status, Task, Writer};
use crate::Error;
use crate::layout::Layout;
use crate::testing::NOW;
use crate::topic_description::config_record;

const KEYS_PER_PAGE: usize = 1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    Write,
    List,
    ReadHeader,
    Read,
    Delete,
}

/// A store that takes as many requests as S3: one for a small object, and one for each page of a listing.
#[derive(Clone, Debug)]
pub struct Cloud {
    pub bucket: SimStore,
    runtime: Arc<SimRuntime>,
    state: Arc<Mutex<CloudState>>,
}

#[derive(Debug, Default)]
pub struct CloudState {
    pub latency: Duration,
    pub requests: Vec<(Request, String, Timestamp)>,
    /// The names of pieces that every stream has, and their contents. Millions of real objects would take gigabytes.
    pub common_pieces: (BTreeSet<String>, Bytes),
}

impl Cloud {
    pub fn state(&self) -> MutexGuard<'_, CloudState> {
        self.state.lock().unwrap()
    }

    async fn request(&self, request: Request, key: &str) {
        let latency = {
            let mut state = self.state();
            let now = self.runtime.now().wall;
            state.requests.push((request, key.to_owned(), now));
            state.latency
        };
        self.runtime.sleep(latency).await;
    }
}

/// Whether this is the directory of one stream.
pub fn is_stream_dir(prefix: &str) -> bool {
    prefix.starts_with(crate::streams::ROOT) && prefix.matches('/').count() == 5
}

impl Store for Cloud {
    fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> StoreResult<'a, ()> {
        Box::pin(async move {
            self.request(Request::Write, key).await;
            self.bucket.put(key, bytes).await
        })
    }

    fn start_upload<'a>(&'a self, key: &'a str) -> StoreResult<'a, Box<dyn Upload>> {
        let upload = BufferedUpload {
            cloud: self.clone(),
            key: key.to_owned(),
            bytes: Vec::new(),
        };
        Box::pin(async move { Ok(Box::new(upload) as Box<dyn Upload>) })
    }

    fn get<'a>(&'a self, key: &'a str, _: u64) -> StoreResult<'a, Bytes> {
        self.get_range(key, 0..u64::MAX)
    }

    fn get_range<'a>(&'a self, key: &'a str, range: Range<u64>) -> StoreResult<'a, Bytes> {
        Box::pin(async move {
            let is_header = range.end < 1 << 20;
            let request = if is_header {
                Request::ReadHeader
            } else {
                Request::Read
            };
            self.request(request, key).await;
            let common = {
                let (names, bytes) = &self.state().common_pieces;
                let name = key.rsplit('/').next().unwrap_or_default();
                names.contains(name).then(|| bytes.clone())
            };
            match common {
                Some(bytes) => Ok(bytes),
                None => self.bucket.get_range(key, range).await,
            }
        })
    }

    fn delete<'a>(&'a self, key: &'a str) -> StoreResult<'a, ()> {
        Box::pin(async move {
            self.request(Request::Delete, key).await;
            self.bucket.delete(key).await
        })
    }

    fn abort_uploads<'a>(&'a self, key: &'a str) -> StoreResult<'a, ()> {
        self.bucket.abort_uploads(key)
    }

    fn list_selection<'a>(
        &'a self,
        selection: Selection<'a>,
        visit: &'a mut (dyn FnMut(ObjectInfo) + Send),
    ) -> StoreResult<'a, ()> {
        Box::pin(async move {
            let mut found = Vec::new();
            if is_stream_dir(selection.prefix) {
                let (names, _) = &self.state().common_pieces;
                let keys = names.iter().map(|name| [selection.prefix, name].concat());
                found.extend(keys.map(|key| ObjectInfo { key, size: 1 }));
            }
            let mut add = |object| found.push(object);
            self.bucket.list_selection(selection, &mut add).await?;

            for _ in 0..found.len().div_ceil(KEYS_PER_PAGE).max(1) {
                self.request(Request::List, selection.prefix).await;
            }
            found.into_iter().for_each(visit);
            Ok(())
        })
    }
}

struct BufferedUpload {
    cloud: Cloud,
    key: String,
    bytes: Vec<u8>,
}

impl Upload for BufferedUpload {
    fn write(&mut self, bytes: Bytes) -> StoreResult<'_, ()> {
        self.bytes.extend_from_slice(&bytes);
        Box::pin(async { Ok(()) })
    }

    fn complete(self: Box<Self>) -> StoreResult<'static, ()> {
        let BufferedUpload { cloud, key, bytes } = *self;
        Box::pin(async move { cloud.put(&key, bytes.into()).await })
    }

    fn abort(self: Box<Self>) -> StoreResult<'static, ()> {
        Box::pin(async { Ok(()) })
    }
}

/// Leads all partitions of one topic. They share one log.
#[derive(Clone)]
pub struct Broker {
    pub settings: Settings,
    pub image: Arc<Image>,
    pub reader: LogReader,
}

impl Host for Broker {
    fn settings(&self) -> Option<Settings> {
        Some(self.settings)
    }

    fn is_read_only(&self) -> bool {
        false
    }

    fn image(&self) -> Option<Arc<Image>> {
        Some(self.image.clone())
    }

    fn leader_partition(&self, _: TopicIdPartition) -> Option<LeaderPartition> {
        Some(LeaderPartition {
            reader: self.reader.clone(),
            leader_epoch: Epoch(0),
            high_watermark: self.reader.log_end(),
            is_compacted: false,
            delete_retention_ms: 0,
            retention_changes: 0,
            cleaned_to: Offset::ZERO,
        })
    }

    fn propose(&self, generation: &Generation) {
        panic!("no test needs the generation {generation}");
    }

    fn report(&self, _: Task, result: Result<(), Error>) {
        result.unwrap();
    }

    fn publish(&self, _: Option<Status>) {}

    fn deleted_topic_count(&self) -> u64 {
        0
    }

    fn take_deleted_logs(&self) -> Vec<DeletedLog> {
        Vec::new()
    }

    fn release(&self, _: &DeletedLog) {}
}

/// A broker with an empty log and an empty bucket. No task runs yet.
pub struct Site {
    pub runtime: Arc<SimRuntime>,
    pub cloud: Cloud,
    pub storage: Arc<RemoteStorage>,
    pub layout: Layout,
    pub disk: SimDisk,
    pub log: Log,
    pub broker: Broker,
}

impl Site {
    pub fn new(partitions: i32, segment_bytes: u32) -> Site {
        let runtime = SimRuntime::new(1, Now::from_millis(0, NOW));
        let cloud = Cloud {
            bucket: SimStore::new(1, runtime.clone()),
            runtime: runtime.clone(),
            state: Arc::default(),
        };
        let store = Arc::new(cloud.clone());
        let storage = RemoteStorage::new(store, runtime.clone(), StorageSettings::default());
        storage.gate().open_for_command();

        let disk = SimDisk::new(1);
        disk.create_dir_all(Path::new("/data")).unwrap();
        let options = LogOptions {
            segment_bytes,
            ..LogOptions::default()
        };
        let name = TopicPartition::new("orders", 0);
        let path = Path::new("/data/orders-0");
        let shared = Arc::new(disk.clone());
        let (log, _) =
            Log::open(shared, path, name, options, OpenHints::NEW, runtime.now()).unwrap();

        let generation = Generation::new(1, Origin::Founded, None, Timestamp(NOW));
        let broker = Broker {
            settings: Settings {
                interval: Duration::from_mins(5),
                may_delete: true,
                deletion_delay: Duration::ZERO,
                copy_bytes_per_second: u64::MAX,
            },
            image: Arc::new(image(partitions, &generation)),
            reader: log.reader(),
        };
        Site {
            layout: Layout::new(&storage, "c", &generation.id),
            storage: Arc::new(storage),
            runtime,
            cloud,
            disk,
            log,
            broker,
        }
    }

    /// Appends a batch with one record.
    pub fn append_at(&mut self, offset: Offset, value_bytes: usize) {
        let now = self.runtime.now();
        let mut builder = BatchBuilder::new(Compression::None);
        let record = NewRecord {
            timestamp: Timestamp(NOW),
            key: None,
            value: Some(&vec![7; value_bytes]),
            headers: &[],
        };
        builder.append(record).unwrap();
        let mut batch = builder.build();
        batch.stamp(offset, Epoch(0), None);
        self.log.append_as_follower(&[batch], now).unwrap();
    }

    pub fn append(&mut self, value_bytes: usize) {
        self.append_at(self.log.log_end(), value_bytes);
    }

    pub fn identity(&self) -> Identity {
        Identity {
            cluster_id: "c".into(),
            node: BrokerId(1),
            disk: Arc::new(self.disk.clone()),
            checkpoint: "/data/checkpoint".into(),
        }
    }

    /// The state of a new process.
    pub fn writer(&self) -> Arc<Writer<Broker>> {
        let storage = self.storage.clone();
        Arc::new(Writer::new(self.broker.clone(), storage, self.identity()))
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.runtime.clear();
    }
}

pub fn image(partitions: i32, generation: &Generation) -> Image {
    let topic_id = Uuid::ONE;
    let cluster = ConfigResource::default_broker();
    let mut records = vec![
        config_record(cluster, GENERATION, Some(&generation.to_string())),
        MetadataRecord::RegisterBroker(RegisterBrokerRecord {
            broker_id: 1,
            broker_epoch: 1,
            fenced: false,
            ..RegisterBrokerRecord::default()
        }),
        MetadataRecord::Topic(TopicRecord {
            name: "orders".into(),
            topic_id,
        }),
    ];
    records.extend((0..partitions).map(|partition_id| {
        MetadataRecord::Partition(PartitionRecord {
            topic_id,
            partition_id,
            leader: 1,
            leader_epoch: 0,
            partition_epoch: 0,
            ..PartitionRecord::default()
        })
    }));
    let mut image = Image::default();
    image.provenance.offset = Offset(1);
    records.iter().for_each(|it| image.replay(it).unwrap());
    image
}
