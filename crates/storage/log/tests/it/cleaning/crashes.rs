//! The process is killed, or the machine loses power, at each disk operation of a cleaning.

use milena_disk::SimDisk;
use milena_testkit::for_each_seed;

use super::model::ComparisonCounts;
use super::workload::Workload;

#[derive(Debug, Default)]
struct Counts {
    crashes: u64,
    swaps_finished_at_start: u64,
    cleanings_after: u64,
}

#[test]
fn a_crash_at_any_step_of_a_cleaning_loses_no_record() {
    let (mut counts, mut compared) = (Counts::default(), ComparisonCounts::default());
    // With `MILENA_CLEAN_SEEDS`, the test runs that many seeds, and crashes at each operation.
    let (seeds, step) = match std::env::var("MILENA_CLEAN_SEEDS") {
        Ok(count) => (count.parse().expect("a number of seeds"), 1),
        Err(_) => (4, 5),
    };
    for_each_seed(seeds, |seed| {
        let changes = clean_with_crash(seed, None, &mut counts, &mut compared);
        for crash_at in (1 + seed % step..=changes).step_by(step as usize) {
            clean_with_crash(seed, Some(crash_at), &mut counts, &mut compared);
        }
    });
    println!("{counts:?} {compared:?}");
    assert!(counts.crashes > 40 && counts.swaps_finished_at_start > 10);
}

/// Cleans a log twice, with a crash in the second cleaning. Returns the number of disk operations of that cleaning.
fn clean_with_crash(
    seed: u64,
    crash_at: Option<u64>,
    counts: &mut Counts,
    compared: &mut ComparisonCounts,
) -> u64 {
    let disk = SimDisk::new(seed);
    let mut workload = Workload::new(seed, &disk);
    workload.grow(50);
    workload.clean(None).expect("it is cleaned");
    workload.now += 600;
    workload.grow(40);
    let before = disk.mutations();
    if let Some(nth) = crash_at {
        disk.crash_at(nth);
    }
    let cleaned = workload.clean(None);
    let changes = disk.mutations() - before;
    let Some(nth) = crash_at else {
        cleaned.expect("it is cleaned");
        return changes;
    };
    assert!(disk.crashed().is_some(), "no crash at change {nth}");
    // The last operation may remove a name that did not exist.
    assert!(cleaned.is_err() || nth == changes);
    counts.crashes += 1;
    for crash_kind in 0..4u64 {
        let after = disk.fork(seed ^ nth << 8 ^ crash_kind << 40);
        match crash_kind {
            0 => after.kill(),
            1 | 2 => after.power_cut(),
            _ => after.power_cut_losing_all(),
        }
        recover_and_continue(workload.fork_on(&after), counts, compared);
    }
    changes
}

fn recover_and_continue(
    mut workload: Workload,
    counts: &mut Counts,
    compared: &mut ComparisonCounts,
) {
    let swaps = |workload: &Workload| {
        let names = workload.fixture.file_names();
        names.iter().filter(|name| name.ends_with(".swap")).count()
    };
    counts.swaps_finished_at_start += u64::from(swaps(&workload) > 0);
    workload.reopen();
    assert_eq!(swaps(&workload), 0);
    let retention = workload.fixture.options.delete_retention_ms;
    workload.model.check(&workload.log, retention, compared);
    workload.grow(10);
    workload.now += 1_200;
    workload.clean(None).expect("it is cleaned");
    workload.model.check(&workload.log, retention, compared);
    counts.cleanings_after += 1;
}
