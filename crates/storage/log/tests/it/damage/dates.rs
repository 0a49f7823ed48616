//! A wrong time index neither expires a segment nor hides it from a lookup.

use milena_base::Timestamp;
use milena_log::TIME_ENTRY_BYTES;

use super::*;

/// Padded, zeroed, empty, cut, and with a flipped bit in the last timestamp.
const FAULTS: [fn(&mut Vec<u8>); 5] = [
    |index| index.extend([0; 10 * TIME_ENTRY_BYTES]),
    |index| index.fill(0),
    Vec::clear,
    |index| index.truncate(TIME_ENTRY_BYTES),
    |index| *index.iter_mut().nth_back(6).unwrap() ^= 8,
];

fn start_after_retention(log: &mut Log, expired_below: i64) -> i64 {
    let now = at(START + RETENTION_MS + expired_below);
    drop(log.retention(now, log.log_end()).unwrap());
    log.log_start().0
}

#[test]
fn a_segment_expires_by_the_timestamps_of_its_batches() {
    for (number, fault) in FAULTS.into_iter().enumerate() {
        let stopped = Stopped::new();
        stopped.edit(FileKind::TimeIndex, 0, fault);
        let mut log = stopped.open();
        assert_eq!(start_after_retention(&mut log, 9), 0, "fault {number}");
        assert_eq!(start_after_retention(&mut log, 10), 10, "fault {number}");
    }
}

#[test]
fn the_date_of_the_active_segment_is_confirmed_too() {
    let stopped = Stopped::after(|log| drop(append(log, batch(2, 20, START))));
    stopped.edit(FileKind::TimeIndex, 0, |index| index.fill(0));
    assert_eq!(start_after_retention(&mut stopped.open(), 0), 0);
}

#[test]
fn lookups_and_uploads_get_the_real_date() {
    for fault in FAULTS {
        let stopped = Stopped::new();
        stopped.edit(FileKind::TimeIndex, 0, fault);

        let found = stopped
            .open()
            .reader()
            .offset_for_timestamp(Timestamp(START + 7));
        assert_eq!(found.unwrap().unwrap().offset, Offset(7));
        let summaries = stopped.open().reader().segment_summaries().unwrap();
        assert_eq!(summaries[0].max_timestamp, Timestamp(START + 9));
    }
}

#[test]
fn a_long_check_takes_several_steps() {
    let stopped = Stopped::after(|log| {
        for _ in 0..7 {
            append(log, batch(1, 1 << 20, START));
        }
    });
    let mut log = stopped.open();
    for expected in [(true, 0), (false, 1)] {
        let result = log.retention(at(2 * START), log.log_end()).unwrap();
        assert_eq!((result.is_unfinished, result.segments), expected);
    }
}

#[test]
fn the_expiry_of_a_segment_does_not_expire_the_hole_after_it() {
    let stopped = Stopped::new();
    stopped.remove(FileKind::Log, 10);
    let mut log = stopped.open();
    assert_eq!(start_after_retention(&mut log, 10), 20);
    assert_eq!(log.reader().proven_start(), Offset(10));
    assert_eq!(start_after_retention(&mut log, 30), 30);
    assert_eq!(log.reader().proven_start(), Offset(30));
}
