//! A deletion that is not in the checkpoint yet.

use milena_base::{Epoch, Offset};
use milena_log::{AppendOrigin, DeletionRequest, Log};

use crate::harness::*;

/// Two records in each of the epochs 0, 1 and 2, of which three are being deleted.
fn log_with_deletion(fixture: &LogFixture) -> Log {
    let mut log = fixture.open_new();
    for epoch in 0..3 {
        try_append(&mut log, batch(2, 10, 0), epoch, AppendOrigin::Client).unwrap();
    }
    log.begin_deletion(&DeletionRequest(Offset(3)));
    log
}

#[test]
fn the_epochs_of_deleted_records_stay_on_disk_until_the_start_is_stored() {
    let fixture = LogFixture::new(small_options());
    let mut log = log_with_deletion(&fixture);
    assert_eq!(log.reader().earliest().leader_epoch, Some(Epoch(1)));
    log.begin_deletion(&DeletionRequest(Offset(4)));
    for (stored, epochs) in [(3, "0\n3\n0 0\n1 2\n2 4\n"), (4, "0\n1\n2 4\n")] {
        log.on_start_stored(Offset(stored));
        log.flush(at(0).mono).unwrap();
        assert_eq!(log.reader().stored_start(), Offset(stored));
        assert_eq!(fixture.bytes("leader-epoch-checkpoint"), epochs.as_bytes());
    }
}

#[test]
fn a_truncation_lowers_the_stored_start() {
    let fixture = LogFixture::new(small_options());
    let mut log = log_with_deletion(&fixture);
    assert_eq!(log.reader().stored_start(), Offset::ZERO);
    log.on_start_stored(Offset(3));
    log.truncate_to(Offset(2), at(0)).unwrap();
    assert_eq!(log.reader().stored_start(), Offset(2));
}
