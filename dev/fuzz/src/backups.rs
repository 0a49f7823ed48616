//! Fuzzes the keys and the contents of a backup: it plans the restore of the cluster and of a deleted topic.
//!
//! The input has two parts for each object: its key, and its contents after a byte that says how they are stored.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use bytes::BufMut;
use milena_backup::Error;
use milena_backup::restore::{Backup, Plan, Progress, Search, choose};
use milena_base::Uuid;
use milena_config::{NodeConfig, Properties};
use milena_metadata::MetadataVersion;
use milena_protocol::{ConfigRecord, MetadataRecord, PartitionRecord, TopicRecord};
use milena_records::{BatchBuilder, Compression};
use milena_tiered::RemoteStorage;

use crate::batches::{repair_checksums, sample};
use crate::bucket::Bucket;
use crate::metadata_generator::metadata_version;
use crate::parts;

/// The contents are stored unchanged.
const RAW: u8 = 0;
/// The contents are stored in a valid blob.
const BLOB: u8 = 1;
/// The contents are batches, which are stored in a valid blob with repaired checksums.
const BATCHES: u8 = 2;

const OBJECTS_MAX: usize = 8;
const TOPIC_ID: Uuid = Uuid([7; 16]);
const TIME: i64 = 1000;
const NODE: &str = "
process.roles=broker,controller
node.id=1
listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093
controller.listener.names=CONTROLLER
controller.quorum.voters=1@localhost:9093
";

static CONFIG: LazyLock<NodeConfig> = LazyLock::new(|| {
    let properties = Properties::parse(NODE.as_bytes()).expect("the syntax is valid");
    NodeConfig::from_properties(&properties)
        .expect("the settings are valid")
        .0
});

pub fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for root in ["v2/c/0000000000000001", "v1/c"] {
        seeds.extend(["t", "__consumer_offsets"].map(|topic| backup_of(root, topic)));
    }

    // This one exposes the framing of a blob to the fuzzer.
    let bucket = Bucket::empty();
    bucket.put_blob("blob", &metadata("t"));
    seeds.push(object(
        "v1/c/metadata/4-1000",
        RAW,
        &bucket.store.objects()["blob"],
    ));
    seeds
}

fn object(key: &str, form: u8, contents: &[u8]) -> Vec<u8> {
    parts::join(&[key.as_bytes().to_vec(), [&[form], contents].concat()])
}

fn backup_of(root: &str, topic: &'static str) -> Vec<u8> {
    let batch = sample(BatchBuilder::new(Compression::None)).to_bytes();
    let description = b"\x01\x02\0\0\0\x01\0\x01\0\0\0\x0ecleanup.policy\0\0\0\x07compact";
    parts::join(&[
        object(
            "v2/c/generations/0000000000000001.founded.none.1",
            RAW,
            b"\n",
        ),
        object(&format!("{root}/heartbeats/1-1"), RAW, b"1000 1000\n"),
        object(&format!("{root}/metadata/4-{TIME}"), BLOB, &metadata(topic)),
        object(&format!("{root}/positions/1-{TIME}"), BLOB, &positions()),
        object(
            &format!("{root}/logs/{TOPIC_ID}/0/0-{TIME}-0-2-0-{TIME}"),
            BATCHES,
            &batch,
        ),
        object(
            &format!("deleted/v1/c/t/{TOPIC_ID}.0.0.0.2.2000"),
            BLOB,
            description,
        ),
    ])
}

/// The metadata of a compacted topic with one partition.
fn metadata(topic: &'static str) -> Vec<u8> {
    let records = [
        metadata_version(MetadataVersion::LATEST_PRODUCTION.level()),
        MetadataRecord::Topic(TopicRecord {
            name: topic.into(),
            topic_id: TOPIC_ID,
        }),
        MetadataRecord::Partition(PartitionRecord {
            topic_id: TOPIC_ID,
            partition_id: 0,
            replicas: vec![1],
            isr: vec![1],
            leader: 1,
            ..PartitionRecord::default()
        }),
        MetadataRecord::Config(ConfigRecord {
            resource_type: 2,
            resource_name: topic.into(),
            name: "cleanup.policy".into(),
            value: Some("compact".into()),
        }),
    ];

    let mut bytes = Vec::new();
    bytes.put_i64(4); // The offset.
    bytes.put_i32(1); // The epoch.
    bytes.put_i64(TIME);
    for record in records {
        let encoded = record.encode(0).expect("the record is valid");
        bytes.put_u32(encoded.len() as u32);
        bytes.put(encoded);
    }
    bytes
}

fn positions() -> Vec<u8> {
    let mut bytes = Vec::new();
    bytes.put_i64(TIME);
    bytes.put_slice(&TOPIC_ID.0);
    bytes.put_i32(0); // The partition.
    bytes.put_i64(0); // The log start offset.
    bytes.put_i64(2); // The high watermark.
    bytes
}

pub fn plan_restore(input: &[u8]) -> bool {
    let bucket = Bucket::empty();
    let parts: [_; 2 * OBJECTS_MAX] = parts::split(input);
    for &[key, contents] in parts.as_chunks::<2>().0 {
        let key = format!("milena-backup/{}", String::from_utf8_lossy(key));
        match contents {
            [RAW, bytes @ ..] => bucket.put(&key, bytes),
            [BLOB, bytes @ ..] => bucket.put_blob(&key, bytes),
            [BATCHES, bytes @ ..] => {
                let mut bytes = bytes.to_vec();
                repair_checksums(&mut bytes);
                bucket.put_blob(&key, &bytes);
            }
            _ => {}
        }
    }

    let _ = bucket.runtime.run(plan_deleted_topic(&bucket.storage));
    let plan = bucket.runtime.run(plan_cluster(&bucket.storage));
    plan.is_ok_and(|plan| plan.partitions.values().any(|log| log.start < log.end))
}

async fn plan_cluster(storage: &RemoteStorage) -> Result<Plan, Error> {
    let backups = Backup::list(storage, None).await?;
    let backup = choose(&backups, None, None)?;
    Plan::read(storage, &backups, backup, &CONFIG, &Progress::new(|_| {})).await
}

async fn plan_deleted_topic(storage: &RemoteStorage) -> Result<(), Error> {
    let search = Search {
        cluster_id: "c",
        name: "t",
        current_id: None,
        id: None,
        as_of: None,
    };
    for topic in search.run(storage).await? {
        topic.replication_factor();
        let plan = topic
            .plan(storage, &BTreeMap::new(), &CONFIG, &Progress::new(|_| {}))
            .await?;
        topic.group_offsets(storage, &plan).await?;
    }
    Ok(())
}
