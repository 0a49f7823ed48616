//! The gate, the proofs and the memory of responses.

use super::*;

struct Covers(&'static str);

impl DeletionProof for Covers {
    fn covers(&self, key: &str) -> bool {
        key == self.0
    }
}

/// Whether an upload, a blob, a put, and the deletions of an object and of a segment pass.
fn passes(fixture: &Fixture) -> [bool; 5] {
    let storage = &fixture.storage;
    let sample = sample(0, 0, 2, KIB);
    let deletion = SegmentDeletion(sample.segment.clone());
    fixture.runtime.run(async {
        [
            storage.upload(&sample.segment, sample.files).await.is_ok(),
            storage.write_blob("blob").await.is_ok(),
            storage.store().put("key", "x".into()).await.is_ok(),
            storage.store().delete("key", &Covers("key")).await.is_ok(),
            storage.delete(&deletion).await.is_ok(),
        ]
    })
}

#[test]
fn nothing_is_written_or_deleted_without_the_marker_or_against_the_settings() {
    let fixture = Fixture::new(settings(0, MIB));
    let gate = fixture.storage.gate();
    let changes = || (fixture.store.counts().puts, fixture.store.counts().deletes);
    for identity in [Identity::Unknown, Identity::Marker(Uuid::ONE)] {
        gate.set_identity(identity);
        assert_eq!((passes(&fixture), changes()), ([false; 5], (0, 0)));
    }
    assert!(
        fixture
            .runtime
            .run(fixture.storage.probe("1", true))
            .is_err()
    );
    let id = fixture.runtime.run(fixture.storage.mark()).unwrap();
    assert_eq!(fixture.runtime.run(fixture.storage.mark()), Ok(id));
    gate.set_identity(Identity::Marker(id));
    assert_eq!(passes(&fixture), [true; 5]);
    gate.suspend_deletions(Some("of a test".into()));
    assert_eq!(passes(&fixture), [true, true, true, false, false]);
    gate.suspend_deletions(None);
    let other = fixture.storage.store().delete("key", &Covers("other"));
    assert!(fixture.runtime.run(other).is_err() && fixture.store.objects().contains_key("key"));
    let before = changes();
    gate.set_access(Access::ReadOnly);
    assert_eq!(passes(&fixture), [false; 5]);
    gate.set_access(Access::Full);
    fixture
        .store
        .set_object(&format!("milena-store/{id}"), None);
    assert_eq!((passes(&fixture), changes()), ([false; 5], before));
    assert!(!gate.is_verified());
}

#[test]
fn unsent_responses_share_one_range_and_cannot_take_the_whole_cache() {
    let fixture = Fixture::new(StorageSettings {
        cache_bytes: 8 * MIB,
        ..settings(0, MIB)
    });
    let samples: Vec<_> = (0..20).map(|at| sample(at, 0, 70, 16 * KIB)).collect();
    samples
        .iter()
        .for_each(|it| drop(fixture.upload(it).unwrap()));
    let read = |sample| fixture.read(sample, range_from(0, MIB)).unwrap().batches;
    let same: Vec<_> = (0..30).map(|_| read(&samples[0])).collect();
    let address = |slices: &Slices| slices.to_bytes().as_ptr();
    assert!(same.iter().all(|it| address(it) == address(&same[0])));
    assert!(!fixture.storage.is_short_of_memory());
    let others: Vec<_> = samples[1..].iter().map(read).collect();
    assert!(fixture.storage.is_short_of_memory());
    assert!(others.iter().all(|it| !it.is_empty()));
    assert!(others.iter().map(Slices::len).sum::<usize>() < 8 * MIB);
    drop((same, others));
    assert!(!fixture.storage.is_short_of_memory());
}

#[test]
fn idle_leases_are_reclaimed_for_other_readers() {
    let fixture = Fixture::new(StorageSettings {
        cache_bytes: MIB,
        ..settings(1, 256 * KIB)
    });
    let samples: Vec<_> = (0..8).map(|at| sample(at, 0, 60, 5 * KIB)).collect();
    samples
        .iter()
        .for_each(|it| drop(fixture.upload(it).unwrap()));
    for sample in &samples {
        fixture.read(sample, range_from(0, KIB)).unwrap();
    }
    // In simulated time. A lease lasts five seconds.
    assert!(fixture.runtime.now().mono.as_millis() < 2000);
}
