//! Power cuts and kills at each disk operation of appends, new segments, flushes and cleanings. The recovered log is
//! always a prefix of the appended records, whatever the checkpoint says. A gap from compaction never counts as a loss,
//! and a loss never counts as such a gap.

use milena_base::Offset;
use milena_disk::SimDisk;
use milena_log::{CleanError, Fault, Flush, OpenHints};
use milena_testkit::for_each_seed;

use super::life::Workload;
use super::model::ComparisonCounts;
use crate::harness::at;

const STEPS: u64 = 70;

#[derive(Debug, Default)]
struct Counts {
    crashes: u64,
    dropped_segments: u64,
    kept_behind_gaps: u64,
}

/// A log up to its crash, and the records that have to survive.
struct CrashRun {
    life: Workload,
    disk: SimDisk,
    changes: u64,
    /// The log end offset after the last successful append, and after the last successful flush.
    taken: Offset,
    flushed: Offset,
    /// All recovery points that the checkpoint had, in order.
    points: Vec<Offset>,
    owed: Vec<Flush>,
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
            let lived = CrashRun::new(seed, Some(crash_at));
            assert!(lived.disk.crashed().is_some(), "no crash at {crash_at}");
            for how in 0..4 {
                lived.comes_back(seed, crash_at, how, &mut counts, &mut compared);
            }
        }
    });
    println!("{counts:?} {compared:?}");
    assert!(counts.dropped_segments > 10 && counts.kept_behind_gaps > 100);
}

impl CrashRun {
    fn new(seed: u64, crash_at: Option<u64>) -> CrashRun {
        let disk = SimDisk::new(seed);
        let mut lived = CrashRun {
            life: Workload::new(seed, &disk),
            changes: 0,
            taken: Offset::ZERO,
            flushed: Offset::ZERO,
            points: vec![Offset::ZERO],
            owed: Vec::new(),
            disk,
        };
        let before = lived.disk.mutations();
        if let Some(nth) = crash_at {
            lived.disk.crash_at(nth);
        }
        for _ in 0..STEPS {
            let stepped = lived.step();
            if stepped.is_err() || lived.life.is_over {
                assert!(lived.disk.crashed().is_some(), "{stepped:?}");
                break;
            }
            lived.taken = lived.life.log.log_end();
            lived.flushed = lived.life.log.recovery_point();
        }
        lived.changes = lived.disk.mutations() - before;
        lived
    }

    fn step(&mut self) -> Result<(), CleanError> {
        let life = &mut self.life;
        life.now += life.prng.below(60) as i64;
        life.log.on_high_watermark(life.log.log_end());
        let now = at(life.now);
        let fault = |fault: Fault| CleanError::Fault(fault);
        match life.prng.below(100) {
            0..40 => life.append_plain(),
            40..58 => life.append_of_producer(),
            58..66 => life.end_transaction(),
            66..74 => self.owed.extend(life.log.roll(now).map_err(fault)?),
            74..82 if !self.owed.is_empty() => {
                let flush = self.owed.remove(0);
                flush.run().map_err(fault)?;
                life.log.finish_flush(&flush, now.mono);
            }
            74..84 => life.log.flush(now.mono).map_err(fault)?,
            84..90 => self.points.push(life.log.recovered_from()),
            _ => life.clean(None)?,
        }
        Ok(())
    }

    fn comes_back(
        &self,
        seed: u64,
        nth: u64,
        how: u64,
        counts: &mut Counts,
        compared: &mut ComparisonCounts,
    ) {
        let after = self.disk.fork(seed ^ nth << 8 ^ how << 40);
        let promised = match how {
            0 => {
                after.kill();
                self.taken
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
        let mut life = self.life.on(&after);
        // The checkpoint may be the latest one, an older one, missing, or unreadable.
        let points = [
            self.points[self.points.len() - 1],
            self.points[life.prng.below(self.points.len() as u64) as usize],
            Offset::ZERO,
            Offset::NONE,
        ];
        let recovery_point = points[life.prng.below(4) as usize];
        // The topic's `cleanup.policy` may have changed since.
        life.fixture.options.cleanup.compact = life.prng.chance(1, 2);
        let (log, opened) = life.fixture.open(OpenHints {
            clean: false,
            recovery_point,
            log_start: Offset::ZERO,
        });
        life.log = log;
        life.log.on_high_watermark(life.log.log_end());
        let end = life.log.log_end();
        let what = format!("seed {seed}, change {nth}, {how}, checkpoint {recovery_point}");
        println!("{what}");
        assert!(end >= promised, "{what}: {end}, not {promised}: {opened:?}");
        life.model.cut(end.0);
        let retention = life.fixture.options.delete_retention_ms;
        life.model.check(&life.log, retention, compared);
        counts.crashes += 1;
        counts.dropped_segments += opened.dropped_segments as u64;
        counts.kept_behind_gaps += u64::from(!life.model.cleanings.is_empty());
    }
}
