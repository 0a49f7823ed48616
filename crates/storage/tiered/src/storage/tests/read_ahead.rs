//! The round trips that read-ahead saves, and the bytes that it wastes. All times are simulated.

use super::*;

const ROUND_TRIP: Duration = Duration::from_millis(50);

impl Fixture {
    /// Uploads consecutive segments of batches of 64 KiB, and returns their metadata.
    fn upload_log(&self, partition: i32, segments: i64, mebibytes: i64) -> Vec<SegmentMetadata> {
        let batches = mebibytes * 16;
        let upload = |at| {
            let sample = sample(partition, at * 2 * batches, batches, 64 * KIB - 100);
            self.upload(&sample).unwrap();
            sample.segment
        };
        (0..segments).map(upload).collect()
    }

    /// Reads at least `until` bytes or the whole log, with a pause after each read, and returns their number.
    async fn catch_up(&self, log: &[SegmentMetadata], until: usize, pause: Duration) -> usize {
        let lookup = |offset| log.iter().find(|it| it.end_offset >= offset).cloned();
        let mut range = range_from(log[0].start_offset.0, MIB);
        let mut consumed = 0;
        while let Some(segment) = lookup(range.offset).filter(|_| consumed < until) {
            let read = match self.storage.read_cached(&segment, &lookup, range) {
                Some(read) => read,
                None => self.storage.read(&segment, &lookup, range).await.unwrap(),
            };
            assert!(self.storage.cache_usage().bytes <= self.storage.0.settings.cache_bytes);
            consumed += read.batches.len();
            range.offset = read.next_offset.unwrap();
            self.runtime.sleep(pause).await;
        }
        consumed
    }

    /// Runs one reader that needs no time itself, and lets its downloads complete.
    fn measure(&self, log: &[SegmentMetadata], until: usize) -> Measurement {
        self.set_latency(ROUND_TRIP.as_millis() as u64);
        let start = self.runtime.now().mono;
        let before = self.store.counts();
        let consumed = self.runtime.run(self.catch_up(log, until, Duration::ZERO));
        let elapsed = self.runtime.now().mono.since(start);
        self.runtime.advance_by(ROUND_TRIP);
        let downloaded = (self.store.counts().bytes_downloaded - before.bytes_downloaded) as usize;
        Measurement {
            round_trips: elapsed.as_millis() / ROUND_TRIP.as_millis(),
            requests: self.store.counts().gets - before.gets,
            consumed,
            wasted: downloaded.saturating_sub(consumed),
        }
    }

    fn clear_cache(&mut self) {
        self.reopen(self.storage.0.settings.clone());
    }
}

#[derive(Debug)]
struct Measurement {
    round_trips: u128,
    requests: u64,
    consumed: usize,
    wasted: usize,
}

#[test]
fn a_catch_up_of_300_megabytes_takes_14_round_trips_and_wastes_less_than_a_tenth() {
    let fixture = Fixture::new(settings(0, MIB));
    let log = fixture.upload_log(0, 5, 64);
    let stopped = fixture.measure(&log, 300_000_000);
    assert!(stopped.round_trips <= 14, "{stopped:?}");
    assert!(stopped.wasted <= stopped.consumed / 10, "{stopped:?}");
    assert!(stopped.requests <= 110, "{stopped:?}");
}

#[test]
fn the_window_spans_many_small_segments_and_wastes_nothing_at_the_end_of_the_log() {
    // The second case is compressed and encrypted.
    for (mode, mebibytes) in [(0, 2), (3, 8)] {
        let fixture = Fixture::new(settings(mode, 256 * KIB));
        let log = fixture.upload_log(0, 24 / mebibytes, mebibytes);
        let measured = fixture.measure(&log, usize::MAX);
        assert!(measured.round_trips <= 6, "{mode}: {measured:?}");
        assert!(measured.wasted < 64 * KIB, "{mode}: {measured:?}");
    }
}

#[test]
fn readers_that_stop_early_waste_little_together_and_do_not_slow_down_a_catch_up() {
    let mut fixture = Fixture::new(settings(0, MIB));
    let long = fixture.upload_log(0, 1, 24);
    let short = fixture.upload_log(1, 6, 6);
    let alone = fixture.measure(&long, usize::MAX);
    fixture.clear_cache();
    let single_read = fixture.measure(&short, 1);
    assert!(single_read.wasted < 64 * KIB, "{single_read:?}");
    let two_reads = |at: usize| fixture.measure(&short[at..], MIB + 1).wasted;
    let wasted: usize = (1..short.len()).map(two_reads).sum();
    assert!((MIB..4 * MIB).contains(&wasted), "{wasted}");
    let afterwards = fixture.measure(&long, usize::MAX);
    assert!(
        afterwards.round_trips <= alone.round_trips + 1,
        "{alone:?} {afterwards:?}"
    );
}

#[test]
fn waste_beyond_a_tenth_stays_within_the_budget_which_recovers_after_a_minute() {
    const BUDGET: usize = 8 * MIB;
    let fixture = Fixture::new(StorageSettings {
        cache_bytes: 2 * BUDGET,
        ..settings(0, MIB)
    });
    let log = fixture.upload_log(0, 6, 16);
    let mut consumed = 0;
    let mut wasted = 0;
    for at in 0..4 {
        let measured = fixture.measure(&log[at..], 6 * MIB);
        consumed += measured.consumed;
        wasted += measured.wasted;
        // The leases expire, so only the budget limits the next reader.
        fixture.runtime.advance_by(Duration::from_secs(6));
    }
    assert!(
        (BUDGET / 2..BUDGET + consumed / 10).contains(&wasted),
        "{wasted}"
    );
    let exhausted = fixture.measure(&log[5..], usize::MAX);
    fixture.runtime.advance_by(Duration::from_secs(61));
    let recovered = fixture.measure(&log[4..5], usize::MAX);
    assert!(
        2 * recovered.round_trips <= exhausted.round_trips,
        "{recovered:?} {exhausted:?}"
    );
}

#[test]
fn a_slow_reader_keeps_a_small_window() {
    let fixture = Fixture::new(settings(0, MIB));
    let log = fixture.upload_log(0, 1, 20);
    fixture.set_latency(50);
    let consumed = fixture
        .runtime
        .run(fixture.catch_up(&log, 8 * MIB, 2 * ROUND_TRIP));
    let downloaded = fixture.store.counts().bytes_downloaded as usize;
    assert!(downloaded <= consumed + 4 * MIB, "{downloaded}");
}

#[test]
fn a_thousand_partitions_do_not_evict_each_other() {
    let fixture = Fixture::new(StorageSettings {
        cache_bytes: 8 * MIB,
        limits: ReadLimits {
            queued_max: 1000,
            ..ReadLimits::default()
        },
        ..settings(0, MIB)
    });
    let logs: Vec<_> = (0..1000).map(|at| [sample(at, 0, 4, 24 * KIB)]).collect();
    let logs: Vec<&[Sample]> = logs.iter().map(|log| &log[..]).collect();
    let ratio = fixture.amplification(&logs, logs.len(), usize::MAX);
    assert!(ratio <= 1.1, "{ratio}");
}
