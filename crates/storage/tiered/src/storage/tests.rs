use std::assert_matches;
use std::num::NonZeroU64;
use std::path::Path;
use std::time::Duration;

use base64::Engine;
use futures_util::FutureExt;
use futures_util::future::join_all;
use milena_base::{BrokerId, Epoch, Now, Uuid};
use milena_disk::{Disk, FileSlice, Generation, OpenMode, SimDisk};
use milena_log::{EpochEntry, SegmentContext};
use milena_records::{BatchBuilder, Compression, NewRecord, batches};

mod damage;
mod guards;
mod read_ahead;
mod verification;

use super::*;
use crate::objects::{CustomField, KeyPairPem, KeyRing};
use crate::store::{Operation, SimFaults, SimRuntime, SimStore};
use crate::{SegmentId, SegmentState};

const KIB: usize = 1024;
const MIB: usize = 1024 * KIB;

struct Fixture {
    runtime: Arc<SimRuntime>,
    store: SimStore,
    storage: RemoteStorage,
}

/// A segment whose batches have two records each, and whose timestamps are ten times the offsets.
struct Sample {
    segment: SegmentMetadata,
    records: Bytes,
    files: ClosedSegment,
    generation: Generation,
}

fn sample(partition: i32, start: i64, count: i64, batch_bytes: usize) -> Sample {
    let mut records = Vec::new();
    let mut offsets = Vec::new();
    let mut times = Vec::new();
    let mut value = vec![0; batch_bytes / 2];
    milena_base::Prng::new(1).fill(&mut value[..batch_bytes / 4]);
    for base in (start..start + 2 * count).step_by(2) {
        let builder = BatchBuilder::new(Compression::None).base_offset(Offset(base));
        let mut builder = builder.leader_epoch(Epoch(0));
        for offset in [base, base + 1] {
            let record = NewRecord {
                timestamp: Timestamp(10 * offset),
                key: None,
                value: Some(&value),
                headers: &[],
            };
            builder.append(record).unwrap();
        }
        if base > start {
            let relative = ((base + 1 - start) as u32).to_be_bytes();
            offsets.extend([relative, (records.len() as u32).to_be_bytes()].concat());
            times.extend([&(10 * (base + 1)).to_be_bytes()[..], &relative].concat());
        }
        records.extend_from_slice(&builder.build().to_bytes());
    }
    let disk = SimDisk::new(0);
    disk.create_dir_all(Path::new("/logs")).unwrap();
    let file = disk
        .open(Path::new("/logs/0.log"), OpenMode::Create)
        .unwrap();
    file.write_all_at(&[&records], 0).unwrap();
    let generation = Generation::new();
    let size = records.len() as u32;
    Sample {
        segment: metadata(partition, start..start + 2 * count, size),
        records: records.into(),
        files: ClosedSegment {
            records: FileSlice::new(file, 0, size, &generation, generation.current()),
            offset_index: offsets.into(),
            time_index: times.into(),
            txn_index: None,
            producer_snapshot: Bytes::from_static(b"snapshot"),
            leader_epochs: Bytes::from_static(b"0\n1\n0 0\n"),
            context: SegmentContext::of_offsets(Offset(start)..Offset(start + 2 * count)),
        },
        generation,
    }
}

fn metadata(partition: i32, offsets: std::ops::Range<i64>, size: u32) -> SegmentMetadata {
    SegmentMetadata {
        id: SegmentId {
            topic: "t".into(),
            partition: TopicIdPartition::new("9Z8TxjZdREigxGBGXDk3hg".parse().unwrap(), partition),
            id: Uuid((offsets.start as u128 + 7).to_be_bytes()),
        },
        start_offset: Offset(offsets.start),
        end_offset: Offset(offsets.end - 1),
        broker: BrokerId(1),
        max_timestamp: Timestamp(10 * (offsets.end - 1)),
        event_timestamp: Timestamp(5),
        epochs: vec![EpochEntry {
            epoch: Epoch(0),
            start_offset: Offset(offsets.start),
        }],
        size,
        custom_metadata: None,
        state: SegmentState::CopyFinished,
        is_txn_index_empty: true,
    }
}

/// The lowest bit of `mode` selects compression, and the next one encryption.
fn settings(mode: usize, chunk_bytes: usize) -> StorageSettings {
    let pair = KeyPairPem {
        id: "one".into(),
        public: include_str!("../../testdata/public.pem").into(),
        private: include_str!("../../testdata/private.pem").into(),
    };
    StorageSettings {
        chunk_bytes: chunk_bytes as u32,
        compression: [CompressionMode::Never, CompressionMode::Heuristic][mode % 2],
        encryption: (mode > 1).then(|| KeyRing::new("one", &[pair]).unwrap()),
        ..StorageSettings::default()
    }
}

fn range_from(offset: i64, bytes_max: usize) -> RecordRange {
    RecordRange {
        offset: Offset(offset),
        bound: Offset::MAX,
        bytes_max: bytes_max as u32,
        at_least_one: true,
    }
}

fn segment_at(log: &[Sample], offset: Offset) -> Option<SegmentMetadata> {
    let mut segments = log.iter().map(|sample| &sample.segment);
    segments.find(|it| it.end_offset >= offset).cloned()
}

impl Fixture {
    fn new(settings: StorageSettings) -> Fixture {
        let runtime = SimRuntime::new(1, Now::default());
        let store = SimStore::new(2, runtime.clone());
        let storage = RemoteStorage::new(Arc::new(store.clone()), runtime.clone(), settings);
        storage.gate().open_for_command();
        Fixture {
            runtime,
            store,
            storage,
        }
    }

    /// Replaces the storage with one whose cache is empty.
    fn reopen(&mut self, settings: StorageSettings) {
        self.storage =
            RemoteStorage::new(Arc::new(self.store.clone()), self.runtime.clone(), settings);
        self.storage.gate().open_for_command();
    }

    fn upload(&self, sample: &Sample) -> Result<Option<Bytes>, RemoteError> {
        self.runtime
            .run(self.storage.upload(&sample.segment, sample.files.clone()))
    }

    fn read(&self, sample: &Sample, range: RecordRange) -> Result<RemoteRecords, RemoteError> {
        self.runtime
            .run(self.storage.read(&sample.segment, &|_| None, range))
    }

    fn set_latency(&self, millis: u64) {
        let latency = Duration::from_millis(millis);
        self.store.set_faults(SimFaults {
            latency,
            ..SimFaults::default()
        });
    }

    /// Reads consecutive segments as a consumer does, compares every byte, and returns their number.
    async fn consume(
        &self,
        samples: &[Sample],
        bytes_max: usize,
        until: usize,
    ) -> Result<usize, RemoteError> {
        let mut consumed = 0;
        let lookup = |offset| segment_at(samples, offset);
        for Sample {
            segment, records, ..
        } in samples
        {
            let mut range = range_from(segment.start_offset.0, bytes_max);
            let mut position = 0;
            while position < records.len() && consumed + position < until {
                let read = match self.storage.read_cached(segment, &lookup, range) {
                    Some(read) => read,
                    None => self.storage.read(segment, &lookup, range).await?,
                };
                assert!(read.batches.to_bytes() == records[position..][..read.batches.len()]);
                assert!(self.storage.cache_usage().bytes <= self.storage.0.settings.cache_bytes);
                position += read.batches.len();
                range.offset = read.next_offset.unwrap();
                self.runtime.sleep(Duration::from_millis(1)).await;
            }
            consumed += position;
        }
        Ok(consumed)
    }

    /// Consumes all logs at once, and returns the bytes downloaded per byte of one pass over `distinct` of them.
    fn amplification(&self, logs: &[&[Sample]], distinct: usize, until: usize) -> f64 {
        logs[..distinct]
            .iter()
            .flat_map(|log| *log)
            .for_each(|it| drop(self.upload(it).unwrap()));
        self.set_latency(50);
        let consumers = logs.iter().map(|log| self.consume(log, MIB, until));
        let consumed = self.runtime.run(join_all(consumers));
        self.runtime.advance_by(Duration::from_secs(1));
        let consumed: usize = consumed
            .into_iter()
            .map(Result::unwrap)
            .take(distinct)
            .sum();
        self.store.counts().bytes_downloaded as f64 / consumed as f64
    }
}

#[test]
fn every_offset_timestamp_and_index_is_read_back_in_every_format() {
    for mode in 0..4 {
        let mut fixture = Fixture::new(settings(mode, KIB));
        let sample = sample(0, 100, 20, 700);
        assert_eq!(fixture.upload(&sample), Ok(None));
        assert_every_offset_is_found(&fixture, &sample);
        fixture.reopen(settings(mode | 2, 4 * KIB));
        let bounded = RecordRange {
            bound: Offset(106),
            ..range_from(0, MIB)
        };
        assert_eq!(
            fixture.read(&sample, bounded).unwrap().next_offset,
            Some(Offset(106))
        );
        let too_small = RecordRange {
            at_least_one: false,
            ..range_from(100, 10)
        };
        assert_eq!(
            fixture.read(&sample, too_small),
            Ok(RemoteRecords::default())
        );
        assert_eq!(
            fixture.read(&sample, range_from(140, MIB)),
            Ok(RemoteRecords::default())
        );
        let index = |kind| {
            fixture
                .runtime
                .run(fixture.storage.index(&sample.segment, kind))
                .unwrap()
        };
        assert_eq!(
            index(IndexKind::LeaderEpoch),
            Some(sample.files.leader_epochs.clone())
        );
        assert_eq!(index(IndexKind::Transaction), None);
        let listing = fixture.runtime.run(
            fixture
                .storage
                .list_segments("t", sample.segment.id.partition),
        );
        assert_eq!(
            listing.unwrap().segments,
            std::slice::from_ref(&sample.segment)
        );
        fixture
            .runtime
            .run(
                fixture
                    .storage
                    .delete(&SegmentDeletion(sample.segment.clone())),
            )
            .unwrap();
        assert!(fixture.store.objects().is_empty());
    }
}

/// Looks up the offsets 100 to 139, both directly and by their timestamps.
fn assert_every_offset_is_found(fixture: &Fixture, sample: &Sample) {
    let all: Vec<_> = batches(sample.records.clone()).flatten().collect();
    for offset in (100..140).rev() {
        let batch = &all[(offset as usize - 100) / 2];
        assert_eq!(
            fixture
                .read(sample, range_from(offset, 1))
                .unwrap()
                .batches
                .to_bytes(),
            batch.bytes()
        );
        let found = fixture.storage.find_timestamp(
            &sample.segment,
            Timestamp(10 * offset - 3),
            Offset(105),
        );
        assert_eq!(
            fixture.runtime.run(found).unwrap().unwrap().offset,
            Offset(offset.max(105))
        );
    }
}

#[test]
fn objects_of_the_real_plugin_are_read() {
    let objects: serde_json::Map<_, _> =
        serde_json::from_str(include_str!("../../testdata/plugin-1.0.0.json")).unwrap();
    for mode in 0..4 {
        let key_prefix = format!("m{mode}/");
        let fixture = Fixture::new(StorageSettings {
            key_prefix,
            ..settings(2, MIB)
        });
        for (key, text) in &objects {
            let bytes = base64::engine::general_purpose::STANDARD.decode(text.as_str().unwrap());
            fixture.store.set_object(key, Some(bytes.unwrap().into()));
        }
        let listing = fixture
            .storage
            .list_segments("t", metadata(0, 0..1, 0).id.partition);
        let segment = &fixture.runtime.run(listing).unwrap().segments[0];
        let read = fixture
            .runtime
            .run(fixture.storage.read(segment, &|_| None, range_from(0, MIB)))
            .unwrap();
        assert_eq!(batches(read.batches.to_bytes()).count(), 10);
        let snapshot = fixture
            .runtime
            .run(fixture.storage.index(segment, IndexKind::ProducerSnapshot));
        assert_eq!(snapshot.unwrap().unwrap(), &b"snapshot"[..]);
    }
}

#[test]
fn a_long_read_is_served_from_the_cache_across_segments() {
    let log: Vec<_> = (0..5)
        .map(|at| sample(0, at * 1000, 500, 16 * KIB))
        .collect();
    let fixture = Fixture::new(settings(0, MIB));
    log.iter().for_each(|it| drop(fixture.upload(it).unwrap()));
    fixture
        .runtime
        .run(fixture.consume(&log, MIB, 4 * log[0].records.len()))
        .unwrap();
    fixture.runtime.advance_by(Duration::from_millis(1));
    assert!(
        fixture
            .storage
            .read_cached(&log[4].segment, &|_| None, range_from(4000, MIB))
            .is_some()
    );
}

#[test]
fn a_sequential_reader_leaves_no_leases_behind() {
    let log = [sample(0, 0, 400, 16 * KIB)];
    let fixture = Fixture::new(StorageSettings {
        cache_bytes: 2 * MIB,
        ..settings(0, MIB)
    });
    fixture.upload(&log[0]).unwrap();
    fixture
        .runtime
        .run(fixture.consume(&log, 512 * KIB, usize::MAX))
        .unwrap();
    // In simulated time, in which only the reader's pauses and waiting for a lease take any.
    assert!(
        fixture.runtime.now().mono.as_millis() < 50,
        "{:?}",
        fixture.runtime.now()
    );
}

#[test]
fn ten_readers_share_their_downloads() {
    let log = [sample(0, 0, 1000, 16 * KIB)];
    let ratio = Fixture::new(settings(0, MIB)).amplification(&[&log[..]; 10], 1, usize::MAX);
    assert!(ratio <= 1.1, "{ratio}");
}

#[test]
fn two_hundred_partitions_are_read_at_once_even_if_the_cache_is_too_small() {
    let logs: Vec<_> = (0..200)
        .map(|partition| [sample(partition, 0, 60, 10 * KIB)])
        .collect();
    let logs: Vec<&[Sample]> = logs.iter().map(|log| &log[..]).collect();
    // In the last case, only a few chunks fit into the cache.
    for (mode, cache_bytes) in [(0, 64 * MIB), (0, 2 * MIB), (1, 2 * MIB)] {
        let fixture = Fixture::new(StorageSettings {
            cache_bytes,
            ..settings(mode, 256 * KIB)
        });
        let ratio = fixture.amplification(&logs, 200, usize::MAX);
        let objects = fixture.store.objects();
        let stored = objects.values().map(Bytes::len).sum::<usize>() as f64;
        let downloaded = fixture.store.counts().bytes_downloaded as f64;
        assert!(
            downloaded <= 1.1 * stored,
            "{mode} {cache_bytes}: {ratio}, {}",
            downloaded / stored
        );
    }
}

#[test]
fn readers_take_turns_if_their_chunks_do_not_fit_into_the_cache() {
    let fixture = Fixture::new(StorageSettings {
        cache_bytes: 2 * MIB,
        ..settings(1, 256 * KIB)
    });
    let logs: Vec<_> = (0..40)
        .map(|partition| [sample(partition, 0, 200, 5 * KIB)])
        .collect();
    logs.iter()
        .for_each(|log| drop(fixture.upload(&log[0]).unwrap()));
    fixture.set_latency(50);
    let consumers = logs
        .iter()
        .map(|log| fixture.consume(log, 32 * KIB, usize::MAX));
    assert!(
        fixture
            .runtime
            .run(join_all(consumers))
            .iter()
            .all(Result::is_ok)
    );
    let counts = fixture.store.counts();
    assert!(
        counts.bytes_downloaded <= counts.bytes_uploaded / 10 * 11,
        "{counts:?}"
    );
    // In simulated time. Waiting for leases to expire would take minutes.
    assert!(
        fixture.runtime.now().mono.as_millis() < 15_000,
        "{:?}",
        fixture.runtime.now()
    );
}

#[test]
fn batches_and_chunks_larger_than_the_cache_are_read() {
    for mode in [0, 1] {
        let fixture = Fixture::new(StorageSettings {
            cache_bytes: 256 * KIB,
            ..settings(mode, 512 * KIB)
        });
        let sample = sample(0, 0, 3, 600 * KIB);
        fixture.upload(&sample).unwrap();
        let batch = sample.records.slice(sample.records.len() / 3 * 2..);
        assert!(
            fixture
                .read(&sample, range_from(4, KIB))
                .unwrap()
                .batches
                .to_bytes()
                == batch
        );
    }
}

#[test]
fn a_slow_download_completes_after_its_reader_has_left() {
    let fixture = Fixture::new(settings(0, MIB));
    let sample = sample(0, 0, 10, KIB);
    fixture.upload(&sample).unwrap();
    fixture.set_latency(700);
    let attempts = (0..10).take_while(|_| {
        let read = fixture
            .storage
            .read(&sample.segment, &|_| None, range_from(10, MIB))
            .now_or_never();
        fixture.runtime.advance_by(Duration::from_millis(500));
        read.is_none()
    });
    assert!(attempts.count() < 10);
    assert_eq!(fixture.store.counts().gets, 3);
}

#[test]
fn a_damaged_object_gives_an_error_or_the_right_records_and_is_not_cached() {
    for mode in [0, 1] {
        let mut fixture = Fixture::new(settings(mode, KIB));
        let sample = sample(0, 4, 4, 20);
        fixture.upload(&sample).unwrap();
        let fresh = settings(mode, KIB);
        let last = sample.records.len() / 4 * 3;
        for (key, bytes) in fixture.store.objects() {
            for (at, mask) in (0..bytes.len()).flat_map(|at| [(at, 1), (at, 2), (at, 0)]) {
                let mut damaged = bytes.to_vec();
                damaged[at] ^= mask;
                damaged.truncate(if mask == 0 { at } else { bytes.len() });
                fixture.store.set_object(&key, Some(damaged.into()));
                fixture.reopen(fresh.clone());
                let seek = fixture.read(&sample, range_from(10, MIB));
                assert!(
                    seek.is_err() || seek.unwrap().batches.to_bytes() == sample.records[last..],
                    "{key} {at}"
                );
                // This compares every byte that it receives.
                let _ = fixture.runtime.run(fixture.consume(
                    std::slice::from_ref(&sample),
                    MIB,
                    usize::MAX,
                ));
                fixture.store.set_object(&key, Some(bytes.clone()));
                let consumed = fixture.runtime.run(fixture.consume(
                    std::slice::from_ref(&sample),
                    MIB,
                    usize::MAX,
                ));
                assert_eq!(consumed, Ok(sample.records.len()), "{key} {at}");
            }
        }
    }
}

#[test]
fn a_wrong_offset_index_is_only_a_hint() {
    let fixture = Fixture::new(settings(0, MIB));
    let mut sample = sample(0, 0, 4, 100);
    let batch = sample.records.len() / 4;
    sample.files.offset_index = [1, 2 * batch as u32, 3, 7]
        .map(u32::to_be_bytes)
        .concat()
        .into();
    fixture.upload(&sample).unwrap();
    for offset in [2, 6] {
        let read = fixture.read(&sample, range_from(offset, MIB)).unwrap();
        assert_eq!(
            read.batches.to_bytes(),
            sample.records[offset as usize / 2 * batch..]
        );
    }
}

#[test]
fn a_damaged_transaction_index_is_an_error() {
    let mut fixture = Fixture::new(settings(0, MIB));
    let mut sample = sample(0, 0, 4, 100);
    sample.segment.is_txn_index_empty = false;
    sample.files.txn_index = Some(
        [&[0, 0][..], &[9, 2, 5, 6].map(i64::to_be_bytes).concat()]
            .concat()
            .into(),
    );
    fixture.upload(&sample).unwrap();
    assert_eq!(
        fixture
            .runtime
            .run(fixture.storage.aborted(&sample.segment))
            .unwrap()[0]
            .producer_id,
        9
    );
    let (key, bytes) = fixture.store.objects().pop_first().unwrap();
    let mut bytes = bytes.to_vec();
    *bytes.iter_mut().nth_back(24).unwrap() = 8;
    fixture.store.set_object(&key, Some(bytes.into()));
    fixture.reopen(settings(0, MIB));
    let aborted = fixture
        .runtime
        .run(fixture.storage.aborted(&sample.segment));
    assert_matches!(aborted, Err(RemoteError::Corrupt { .. }));
}

#[test]
fn an_interrupted_upload_is_deleted_completely() {
    let mut sample = sample(0, 0, 4, KIB);
    sample.segment.state = SegmentState::DeleteStarted;
    for steps in 0..12 {
        let fixture = Fixture::new(settings(1, KIB));
        fixture.set_latency(10);
        let mut upload = Box::pin(
            fixture
                .storage
                .upload(&sample.segment, sample.files.clone()),
        );
        for _ in 0..steps {
            assert!(upload.as_mut().now_or_never().is_none());
            fixture.runtime.advance_by(Duration::from_millis(5));
        }
        drop(upload);
        fixture
            .runtime
            .run(
                fixture
                    .storage
                    .delete(&SegmentDeletion(sample.segment.clone())),
            )
            .unwrap();
        assert!(
            fixture.store.objects().is_empty() && fixture.store.incomplete_uploads().is_empty()
        );
    }
}

#[test]
fn a_truncated_log_is_not_uploaded() {
    let fixture = Fixture::new(settings(0, MIB));
    let mut sample = sample(0, 0, 4, KIB);
    let records = &sample.files.records;
    let earlier = sample.generation.current().wrapping_sub(1);
    sample.files.records = FileSlice::new(
        records.file.clone(),
        0,
        records.length,
        &sample.generation,
        earlier,
    );
    assert_matches!(fixture.upload(&sample), Err(RemoteError::Local(_)));
    assert!(fixture.store.objects().is_empty() && fixture.store.incomplete_uploads().is_empty());
}

#[test]
fn custom_metadata_is_limited_and_locates_a_segment_after_the_prefix_has_changed() {
    let settings_with = |prefix: &str, custom_metadata_bytes_max| StorageSettings {
        key_prefix: prefix.into(),
        custom_fields: [CustomField::ObjectPrefix].into(),
        custom_metadata_bytes_max,
        ..settings(0, MIB)
    };
    let mut fixture = Fixture::new(settings_with("old/", 5));
    let mut sample = sample(0, 0, 4, KIB);
    assert!(
        fixture
            .upload(&sample)
            .unwrap_err()
            .to_string()
            .contains("max.bytes is 5")
    );
    assert_eq!(fixture.store.counts().puts, 0);
    fixture.reopen(settings_with("old/", 128));
    sample.segment.custom_metadata = fixture.upload(&sample).unwrap();
    fixture.reopen(settings_with("new/", 128));
    assert_eq!(
        fixture
            .read(&sample, range_from(0, MIB))
            .unwrap()
            .batches
            .to_bytes(),
        sample.records
    );
    fixture
        .runtime
        .run(
            fixture
                .storage
                .delete(&SegmentDeletion(sample.segment.clone())),
        )
        .unwrap();
    assert!(fixture.store.objects().is_empty());
}

#[test]
fn uploads_share_the_rate_limit() {
    let upload_bytes_per_second = NonZeroU64::new(10 * KIB as u64);
    let fixture = Fixture::new(StorageSettings {
        upload_bytes_per_second,
        ..settings(0, MIB)
    });
    let samples: Vec<_> = (0..50)
        .map(|partition| sample(partition, 0, 1, 10 * KIB))
        .collect();
    let uploads = samples
        .iter()
        .map(|it| fixture.storage.upload(&it.segment, it.files.clone()));
    assert!(
        fixture
            .runtime
            .run(join_all(uploads))
            .iter()
            .all(Result::is_ok)
    );
    assert!((49_000..53_000).contains(&fixture.runtime.now().mono.as_millis()));
}

#[test]
fn the_status_follows_an_outage_and_a_read_only_probe_writes_nothing() {
    let fixture = Fixture::new(settings(0, MIB));
    fixture.store.set_faults(SimFaults {
        is_down: true,
        ..SimFaults::default()
    });
    for _ in 0..2 {
        assert!(
            fixture
                .runtime
                .run(fixture.storage.probe("1", true))
                .is_err()
        );
        fixture.runtime.advance_by(Duration::from_secs(5));
    }
    let status = fixture.storage.status();
    assert_eq!(
        (status.failure().unwrap().since, status.last_success),
        (Timestamp(0), None)
    );
    assert_eq!(status.of(Operation::List).errors, 2);
    fixture.set_latency(0);
    fixture
        .runtime
        .run(fixture.storage.probe("1", false))
        .unwrap();
    assert_eq!(
        (fixture.store.counts().puts, fixture.store.counts().deletes),
        (0, 0)
    );
    assert!(fixture.storage.status().failure().is_none());
    fixture
        .runtime
        .run(fixture.storage.probe("1", true))
        .unwrap();
    assert!(fixture.store.objects().is_empty());
}

#[test]
fn a_blob_is_read_back_and_any_damage_is_detected() {
    async fn read_all(storage: &RemoteStorage) -> Result<Vec<u8>, RemoteError> {
        let mut reader = storage.read_blob("blob").await?;
        let mut bytes = Vec::new();
        while let Some(piece) = reader.next_piece().await? {
            bytes.extend_from_slice(&piece);
        }
        Ok(bytes)
    }
    for (mode, length) in [(0, 0), (0, 100), (0, 5 * MIB), (2, 2 * MIB + 1)] {
        let fixture = Fixture::new(settings(mode, MIB));
        let mut bytes = vec![0; length];
        fixture.runtime.fill_random(&mut bytes);
        let mut writer = fixture
            .runtime
            .run(fixture.storage.write_blob("blob"))
            .unwrap();
        fixture.runtime.run(writer.write(&bytes)).unwrap();
        fixture.runtime.run(writer.finish()).unwrap();
        assert!(fixture.runtime.run(read_all(&fixture.storage)).unwrap() == bytes);
        let stored = fixture.store.objects()["blob"].to_vec();
        for at in (0..stored.len()).step_by(1 + length / 3) {
            let mut flipped = stored.clone();
            flipped[at] ^= 0x80;
            for damaged in [flipped, stored[..at].to_vec()] {
                fixture.store.set_object("blob", Some(damaged.into()));
                assert!(
                    fixture.runtime.run(read_all(&fixture.storage)).is_err(),
                    "{at}"
                );
            }
        }
    }
}
