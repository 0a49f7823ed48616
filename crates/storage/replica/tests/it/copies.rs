//! A copy of a partition's log in another log directory.

use std::path::Path;
use std::sync::Arc;

use milena_base::{Epoch, Now, Offset, TopicPartition};
use milena_disk::SimDisk;
use milena_log::{AppendOrigin, DeletionRequest, Log, LogOptions, OpenHints};
use milena_replica::copy_some;

use crate::machine::records;

#[test]
fn a_log_whose_start_offset_is_within_a_batch_is_copied() {
    let disk = SimDisk::new(3);
    let now = Now::from_millis(0, 1_000_000);
    let open = |dir: &str| {
        let (disk, options) = (Arc::new(disk.clone()), LogOptions::default());
        let name = TopicPartition::new("t", 0);
        let opened = Log::open(disk, Path::new(dir), name, options, OpenHints::NEW, now);
        opened.unwrap().0
    };
    let (mut log, mut copy) = (open("/a/t-0"), open("/b/t-0"));
    for _ in 0..3 {
        let batch = records(4, 1_000_000).build();
        log.append_as_leader(batch, Epoch(0), AppendOrigin::Client, now)
            .unwrap();
    }
    log.advance_log_start(&DeletionRequest(Offset(6)));
    while copy_some(&log.reader(), &mut copy, 1, now).unwrap() > 0 {}
    assert_eq!((copy.log_start(), copy.log_end()), (Offset(6), Offset(12)));
}
