//! An operator's mistakes with backups, restores and quorum recoveries.

use milena_sim::plan::{Mistake, Plan};
use milena_sim::{Transcript, run};

/// Three nodes recover from old disks, and write a backup before their partitions have leaders.
const BACKUP_BEFORE_ELECTIONS: [u64; 2] = [13, 33];
/// An ordinary topic has transactions, retention, DeleteRecords and unclean elections.
const ORDINARY_TOPIC: [u64; 1] = [40];

#[test]
#[cfg_attr(not(feature = "plants"), ignore = "runs in `.ci/run scenes`")]
fn no_mistake_loses_a_restorable_record() {
    let mistakes = 0..Mistake::ALL.len() as u64;
    for seed in mistakes
        .chain(BACKUP_BEFORE_ELECTIONS)
        .chain(ORDINARY_TOPIC)
    {
        let outcome = run(&Plan::with_backups(seed), Transcript::default());
        let command = format!("cargo xtask sim --backups --seed {seed}");
        assert_eq!(outcome.failure, None, "{command}");
        assert!(outcome.stats.read > 50, "{command}");
    }
}
