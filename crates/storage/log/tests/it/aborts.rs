//! The cost of an abort marker.

use milena_disk::SimDisk;
use milena_log::{AppendOrigin, LogOptions};
use milena_testkit::peak_memory;

use crate::harness::{LogFixture, append, marker, producer_batch, try_append};

#[test]
fn an_abort_does_not_copy_the_state_of_other_producers() {
    let [few, many] = [10, 2_000].map(|producers| {
        let fixture = LogFixture::simulated(&SimDisk::new(1), LogOptions::default());
        let mut log = fixture.open_new();
        for id in 0..producers {
            append(&mut log, producer_batch(id, 0, 0, 1, id == 0));
        }
        let origin = AppendOrigin::Marker {
            transaction_version: 0,
        };
        let abort = || drop(try_append(&mut log, marker(0, 0, false), 0, origin).unwrap());
        peak_memory(abort).allocations
    });
    assert!(
        many < few + 20,
        "{many} allocations, and {few} with few producers"
    );
}
