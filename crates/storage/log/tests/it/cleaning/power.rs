//! Power cuts and kills at each disk operation of appends, new segments, flushes and cleanings. The recovered log is
//! always a prefix of the appended records, whatever the checkpoint says. A gap from compaction never counts as a loss,
//! and a loss never counts as such a gap.

use milena_base::Offset;
use milena_disk::SimDisk;
use milena_log::{CleanError, Fault, Flush, OpenHints};
use milena_testkit::for_each_seed;

use super::model::ComparisonCounts;
use super::workload::Workload;
use crate::harness::at;

const STEPS: u64 = 70;

#[derive(Debug, Default)]
struct Counts {
    crashes: u64,
    dropped_segments: u64,
    retained_after_gaps: u64,
}

/// A log up to its crash, and the records that have to survive.
struct CrashRun {
    workload: Workload,
    disk: SimDisk,
    changes: u64,
    /// The log end offset after the last successful append, and after the last successful flush.
    appended: Offset,
    flushed: Offset,
    /// All recovery points that the checkpoint had, in order.
    points: Vec<Offset>,
    pending_flushes: Vec<Flush>,
}

#[test]
fn a_compacted_log_is_recovered_after_any_power_cut() {
    let (mut counts, mut compared) = (Counts::default(), ComparisonCounts::default());
    // With `MILENA_CLEAN_SEEDS`, the test runs that many seeds, and crashes at each operation.
    let (seeds, step) = match std::env::var("MILENA_CLEAN_SEEDS") {
        Ok(count) => (count.parse().expect("a number of seeds"), 1),
        Err(_) => (8, 11),
    };
    for_each_seed(seeds, |seed| {
        let changes = CrashRun::new(seed, None).changes;
        for crash_at in (1 + seed % step..=changes).step_by(step as usize) {
            let run = CrashRun::new(seed, Some(crash_at));
            assert!(run.disk.crashed().is_some(), "no crash at {crash_at}");
            for crash_kind in 0..4 {
                run.check_recovery(seed, crash_at, crash_kind, &mut counts, &mut compared);
            }
        }
    });
    println!("{counts:?} {compared:?}");
    assert!(counts.dropped_segments > 10 && counts.retained_after_gaps > 100);
}

impl CrashRun {
    fn new(seed: u64, crash_at: Option<u64>) -> CrashRun {
        let disk = SimDisk::new(seed);
        let mut run = CrashRun {
            workload: Workload::new(seed, &disk),
            changes: 0,
            appended: Offset::ZERO,
            flushed: Offset::ZERO,
            points: vec![Offset::ZERO],
            pending_flushes: Vec::new(),
            disk,
        };
        let before = run.disk.mutations();
        if let Some(nth) = crash_at {
            run.disk.crash_at(nth);
        }
        for _ in 0..STEPS {
            let stepped = run.step();
            if stepped.is_err() || run.workload.has_failed {
                assert!(run.disk.crashed().is_some(), "{stepped:?}");
                break;
            }
            run.appended = run.workload.log.log_end();
            run.flushed = run.workload.log.recovery_point();
        }
        run.changes = run.disk.mutations() - before;
        run
    }

    fn step(&mut self) -> Result<(), CleanError> {
        let workload = &mut self.workload;
        workload.now += workload.prng.below(60) as i64;
        workload.log.on_high_watermark(workload.log.log_end());
        let now = at(workload.now);
        let fault = |fault: Fault| CleanError::Fault(fault);
        match workload.prng.below(100) {
            0..40 => workload.append_plain(),
            40..58 => workload.append_of_producer(),
            58..66 => workload.end_transaction(),
            66..74 => self
                .pending_flushes
                .extend(workload.log.roll(now).map_err(fault)?),
            74..82 if !self.pending_flushes.is_empty() => {
                let flush = self.pending_flushes.remove(0);
                flush.run().map_err(fault)?;
                workload.log.finish_flush(&flush, now.mono);
            }
            74..84 => workload.log.flush(now.mono).map_err(fault)?,
            84..90 => self.points.push(workload.log.recovered_from()),
            _ => workload.clean(None)?,
        }
        Ok(())
    }

    fn check_recovery(
        &self,
        seed: u64,
        nth: u64,
        crash_kind: u64,
        counts: &mut Counts,
        compared: &mut ComparisonCounts,
    ) {
        let after = self.disk.fork(seed ^ nth << 8 ^ crash_kind << 40);
        let durable_end = match crash_kind {
            0 => {
                after.kill();
                self.appended
            }
            1 | 2 => {
                after.power_cut();
                self.flushed
            }
            _ => {
                after.power_cut_losing_all();
                self.flushed
            }
        };
        let mut workload = self.workload.fork_on(&after);
        // The checkpoint may be the latest one, an older one, missing, or unreadable.
        let points = [
            self.points[self.points.len() - 1],
            self.points[workload.prng.below(self.points.len() as u64) as usize],
            Offset::ZERO,
            Offset::NONE,
        ];
        let recovery_point = points[workload.prng.below(4) as usize];
        // The topic's `cleanup.policy` may have changed since.
        workload.fixture.options.cleanup.compact = workload.prng.chance(1, 2);
        let (log, opened) = workload.fixture.open(OpenHints {
            clean: false,
            recovery_point,
            log_start: Offset::ZERO,
        });
        workload.log = log;
        workload.log.on_high_watermark(workload.log.log_end());
        let end = workload.log.log_end();
        let context =
            format!("seed {seed}, change {nth}, {crash_kind}, checkpoint {recovery_point}");
        println!("{context}");
        assert!(
            end >= durable_end,
            "{context}: {end}, not {durable_end}: {opened:?}"
        );
        workload.model.truncate(end.0);
        let retention = workload.fixture.options.delete_retention_ms;
        workload.model.check(&workload.log, retention, compared);
        counts.crashes += 1;
        counts.dropped_segments += opened.dropped_segments as u64;
        counts.retained_after_gaps += u64::from(!workload.model.cleanings.is_empty());
    }
}
