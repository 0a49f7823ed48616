//! A tiered topic whose segments are uploaded to a directory, read from there, and deleted by size.

use std::fs;
use std::ops::Range;
use std::path::Path;

use milena_protocol::ListOffsetsRequest;
use milena_protocol::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};

use super::{stream, workloads};
use crate::cluster::until;
use crate::replication::cluster::Client;
use crate::wire::Wire;

pub const TOPIC: &str = "archive";
pub const RECORDS_PER_SECOND: u32 = 50;
const EARLIEST: i64 = -2;
const EARLIEST_LOCAL: i64 = -4;
/// Fewer records than `retention.bytes` holds, and more than it holds together with one segment.
const RETAINED_RECORDS: Range<i64> = 900..1500;

pub fn create(client: &Client, replicas: u64) {
    let configs = [
        ("remote.storage.enable", "true"),
        ("segment.ms", "5000"),
        ("local.retention.ms", "1000"),
        ("retention.bytes", "1048576"),
    ];
    workloads::create(client, TOPIC, replicas, &configs).expect("the archive is created");
}

/// Reads a record that only the bucket has.
pub fn read_remote(client: &Client, _: u64) -> Option<()> {
    let mut wire = stream::connect(client, TOPIC)?;
    let offset = remote_offsets(&mut wire)?.next_back()?;
    assert_eq!(
        stream::read(&mut wire, TOPIC, offset)?,
        stream::value(offset)
    );
    Some(())
}

/// Checks that retention has kept the right amount, and that all of it can be read.
pub fn check(client: &Client, bucket: &Path) {
    let mut wire = until("the archive's leader", || stream::connect(client, TOPIC));
    let end = wire.log_end(TOPIC);
    let remote = until("the archive's offsets", || remote_offsets(&mut wire));
    assert!(
        !remote.is_empty() && segments_in(bucket) > 0,
        "nothing is tiered"
    );
    assert!(
        RETAINED_RECORDS.contains(&(end - remote.start)),
        "{remote:?} of {end} are retained"
    );
    for offset in remote.start..end {
        let value = until("a tiered record", || stream::read(&mut wire, TOPIC, offset));
        assert_eq!(value, stream::value(offset));
    }
    println!("soak: the bucket has offsets {remote:?} of {end}");
}

pub fn segments_in(path: &Path) -> usize {
    match fs::read_dir(path) {
        Ok(entries) => entries
            .flatten()
            .map(|entry| segments_in(&entry.path()))
            .sum(),
        Err(_) => usize::from(path.extension().is_some_and(|extension| extension == "log")),
    }
}

fn remote_offsets(wire: &mut Wire) -> Option<Range<i64>> {
    Some(list_offset(wire, EARLIEST)?..list_offset(wire, EARLIEST_LOCAL)?)
}

fn list_offset(wire: &mut Wire, timestamp: i64) -> Option<i64> {
    let partition = ListOffsetsPartition {
        timestamp,
        ..Default::default()
    };
    let request = ListOffsetsRequest {
        replica_id: -1,
        topics: vec![ListOffsetsTopic {
            name: TOPIC.into(),
            partitions: vec![partition],
        }],
        ..Default::default()
    };
    let response = wire.try_call(&request, 8)?;
    let found = &response.topics[0].partitions[0];
    (found.error_code == 0).then_some(found.offset)
}
