//! Fuzzes the snapshots of the metadata log and of the remote segments' catalog. The input is a byte for the kind, and
//! the file. Its checksums are repaired. Producer snapshots are in `segments.rs`.

use std::path::Path;

use milena_base::{BrokerId, Prng, Uuid};
use milena_disk::{SimDisk, open_empty, read_all};
use milena_metadata::{Loader, Provenance};
use milena_node_dirs::metadata_log::replay_snapshot;
use milena_raft::{OffsetAndEpoch, SnapshotBuilder, VoterSet};
use milena_records::crc32c_append;
use milena_tiered::SegmentState;
use milena_tiered::catalog::{MetadataRecord, Shard, snapshot};

use crate::batches::{NOW, repair_checksums};
use crate::{metadata_generator, remote_segments};

const METADATA: u8 = 0;
const CATALOG: u8 = 1;
const CATALOG_PATH: &str = "/catalog";
const ORIGIN: snapshot::Origin = snapshot::Origin {
    cluster_id: "c",
    topic_id: Uuid::ONE,
    shards: 1,
};

pub fn seeds() -> Vec<Vec<u8>> {
    (0..20).map(metadata_seed).chain([catalog_seed()]).collect()
}

fn metadata_seed(seed: u64) -> Vec<u8> {
    let (_, records) = metadata_generator::history(&mut Prng::new(seed), 20);
    let voters = VoterSet::new([]);
    let mut builder =
        SnapshotBuilder::new(OffsetAndEpoch::new(20, 1), NOW, (1, Some(&voters)), NOW);
    for record in records {
        builder.append(
            record
                .encode(record.max_version())
                .expect("the record is valid"),
            NOW,
        );
    }
    [vec![METADATA], builder.finish(NOW).concat()].concat()
}

fn catalog_seed() -> Vec<u8> {
    let segment = remote_segments::sample();
    let mut shard = Shard::default();
    for state in [SegmentState::CopyStarted, SegmentState::CopyFinished] {
        shard.apply(&MetadataRecord::transition(
            &segment,
            state,
            BrokerId(1),
            NOW,
        ));
    }

    let disk = SimDisk::new(1);
    let path = Path::new(CATALOG_PATH);
    snapshot::write(&disk, path, ORIGIN, [&shard].into_iter()).expect("the disk works");
    let file = read_all(&disk, path, u64::MAX).expect("the disk works");
    [vec![CATALOG], file.expect("it was written")].concat()
}

pub fn load(input: &[u8]) -> bool {
    match input {
        [METADATA, file @ ..] => load_metadata(file.to_vec()),
        [CATALOG, file @ ..] => load_catalog(file.to_vec()),
        _ => false,
    }
}

/// Loads the snapshot, and converts the image to the records of the next one.
fn load_metadata(mut bytes: Vec<u8>) -> bool {
    repair_checksums(&mut bytes);
    let mut loader = Loader::default();
    if replay_snapshot(&mut loader, bytes.into(), Provenance::default()).is_err() {
        return false;
    }
    let image = loader.image();
    image.to_records(image.metadata_version()).is_ok()
}

fn load_catalog(mut bytes: Vec<u8>) -> bool {
    repair_frames(&mut bytes);
    let disk = SimDisk::new(1);
    let path = Path::new(CATALOG_PATH);
    let file = open_empty(&disk, path).expect("the disk works");
    file.write_all_at(&[&bytes], 0).expect("the disk works");

    snapshot::read(&disk, path, ORIGIN).is_ok()
}

/// A frame has a length, a checksum of all payloads so far, and a payload.
fn repair_frames(mut bytes: &mut [u8]) -> Option<()> {
    let mut crc = 0;
    loop {
        let (length, rest) = bytes.split_first_chunk_mut()?;
        let (checksum, rest) = rest.split_first_chunk_mut()?;
        let (payload, rest) = rest.split_at_mut_checked(u32::from_be_bytes(*length) as usize)?;
        crc = crc32c_append(crc, payload);
        *checksum = crc.to_be_bytes();
        bytes = rest;
    }
}
