//! Fuzzes a segment in remote storage. The input has a part for each of its three objects.

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use milena_base::{Offset, Timestamp, TopicIdPartition};
use milena_tiered::{RecordRange, SegmentMetadata};

use crate::batches::repair_checksums;
use crate::bucket::Bucket;
use crate::parts;

/// Objects that Aiven's plugin wrote. The prefixes `m0` to `m3` combine compression and encryption.
const OBJECTS: &str = include_str!("../../../crates/storage/tiered/testdata/plugin-1.0.0.json");
const TOPIC_ID: &str = "9Z8TxjZdREigxGBGXDk3hg";

fn key(suffix: &str) -> String {
    format!("t-{TOPIC_ID}/0/00000000000000000000-8gBSANCBSaatT2j8CFg9PA.{suffix}")
}

pub fn seeds() -> Vec<Vec<u8>> {
    let objects: BTreeMap<String, String> = serde_json::from_str(OBJECTS).expect("it is JSON");
    let seed = |mode| {
        parts::join(&["rsm-manifest", "indexes", "log"].map(|suffix| {
            let text = &objects[&format!("m{mode}/{}", key(suffix))];
            BASE64_STANDARD.decode(text).expect("it is Base64")
        }))
    };
    (0..4).map(seed).collect()
}

pub fn sample() -> SegmentMetadata {
    store_and_list(&Bucket::empty(), &seeds()[0]).expect("the seed is valid")
}

fn store_and_list(bucket: &Bucket, input: &[u8]) -> Option<SegmentMetadata> {
    let [manifest, indexes, log] = parts::split(input);
    let mut log = log.to_vec();
    repair_checksums(&mut log);
    bucket.put(&key("rsm-manifest"), manifest);
    bucket.put(&key("indexes"), indexes);
    bucket.put(&key("log"), &log);

    let partition = TopicIdPartition::new(TOPIC_ID.parse().ok()?, 0);
    let listing = bucket.storage.list_segments("t", partition);
    bucket.runtime.run(listing).ok()?.segments.pop()
}

pub fn read(input: &[u8]) -> bool {
    let bucket = Bucket::empty();
    let Some(segment) = store_and_list(&bucket, input) else {
        return false;
    };
    let range = RecordRange {
        offset: segment.end_offset.min(Offset(2)),
        bound: Offset::MAX,
        bytes_max: 1000,
        at_least_one: true,
    };

    let storage = &bucket.storage;
    bucket.runtime.run(async {
        let _ = storage.state_after(&segment).await;
        let _ = storage.aborted(&segment).await;
        let _ = storage
            .find_timestamp(&segment, Timestamp(1005), Offset::ZERO)
            .await;
        storage.read(&segment, &|_| None, range).await.is_ok()
    })
}
