//! What a network thread gets from the cache: verified bytes only, and no copies.

use super::*;

const BATCH_BYTES: usize = 50 * KIB;
const READ_BYTES: usize = 256 * KIB;

fn log_object(fixture: &Fixture) -> (String, Bytes) {
    let mut objects = fixture.store.objects().into_iter();
    objects.find(|(key, _)| key.ends_with(".log")).unwrap()
}

/// Reads a segment from its start, slowly enough for read-ahead, until the end or an error. Returns each result, and
/// whether it came from the cache.
fn read_slowly(fixture: &Fixture, sample: &Sample) -> Vec<(Slices, bool)> {
    let mut range = range_from(0, READ_BYTES);
    let mut reads = Vec::new();
    while range.offset <= sample.segment.end_offset {
        let cached = fixture
            .storage
            .read_cached(&sample.segment, &|_| None, range);
        let is_cached = cached.is_some();
        let Ok(read) = cached.map_or_else(|| fixture.read(sample, range), Ok) else {
            break;
        };
        range.offset = read.next_offset.unwrap();
        reads.push((read.batches, is_cached));
        fixture.runtime.advance_by(Duration::from_millis(100));
    }
    reads
}

fn joined(reads: &[(Slices, bool)]) -> Vec<u8> {
    let all: Vec<_> = reads.iter().map(|(slices, _)| slices.to_bytes()).collect();
    all.concat()
}

#[test]
fn downloads_verify_their_batches_in_whatever_order_they_complete() {
    for mode in 0..4 {
        let fixture = Fixture::new(settings(mode, 64 * KIB));
        let sample = sample(0, 0, 60, BATCH_BYTES);
        fixture.upload(&sample).unwrap();
        fixture.store.set_faults(SimFaults {
            jitter: Duration::from_millis(50),
            ..SimFaults::default()
        });
        let reads = read_slowly(&fixture, &sample);
        assert!(joined(&reads) == sample.records);
        // The cache serves only what is verified, and the window opens when the second read waits.
        assert!(reads[2..].iter().all(|(_, is_cached)| *is_cached), "{mode}");
    }
}

#[test]
fn batches_that_span_extents_are_returned_without_a_copy() {
    let fixture = Fixture::new(settings(0, MIB));
    let sample = sample(0, 0, 60, BATCH_BYTES);
    fixture.upload(&sample).unwrap();
    // The simulated store returns slices of its own object.
    let object = log_object(&fixture).1;
    let reads = read_slowly(&fixture, &sample);
    let slices = reads[2..]
        .iter()
        .flat_map(|(it, _)| it.range(0..usize::MAX));
    let addresses: Vec<_> = slices.map(|slice| slice.as_ptr()).collect();
    assert!(addresses.len() > reads[2..].len());
    assert!(
        addresses
            .iter()
            .all(|it| object.as_ptr_range().contains(it))
    );
}

#[test]
fn damage_ahead_of_a_reader_is_never_served_and_spares_the_records_before_it() {
    for mode in 0..4 {
        let settings = settings(mode, 64 * KIB);
        let mut fixture = Fixture::new(settings.clone());
        let sample = sample(0, 0, 40, BATCH_BYTES);
        fixture.upload(&sample).unwrap();
        let (key, object) = log_object(&fixture);
        for percent in (30..100).step_by(if mode == 0 { 3 } else { 37 }) {
            let mut damaged = object.to_vec();
            damaged[object.len() / 100 * percent] ^= 1;
            fixture.store.set_object(&key, Some(damaged.into()));
            fixture.reopen(settings.clone());
            let received = joined(&read_slowly(&fixture, &sample));
            assert!(sample.records.starts_with(&received), "{mode} {percent}");
            let intact = sample.records.len() / 100 * percent;
            let expected = intact - 2 * READ_BYTES..intact + 64 * KIB;
            assert!(
                expected.contains(&received.len()),
                "{mode} {percent}: {}",
                received.len()
            );
        }
    }
}

#[test]
fn slices_that_slow_consumers_hold_stay_counted_after_their_eviction() {
    let fixture = Fixture::new(StorageSettings {
        cache_bytes: 4 * MIB,
        ..settings(0, MIB)
    });
    let sample = sample(0, 0, 200, BATCH_BYTES);
    fixture.upload(&sample).unwrap();
    let held = read_slowly(&fixture, &sample);
    assert!(joined(&held) == sample.records && fixture.storage.is_short_of_memory());
    assert!(fixture.storage.cache_usage().bytes <= 2 * MIB);
    drop(held);
    assert!(!fixture.storage.is_short_of_memory());
}
