//! Simulates a power cut at every disk write during formatting, startup, appends, rolls, snapshots and cleanup. The
//! node must always recover all committed records and never lead the same epoch twice.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use milena_base::{Epoch, Prng, Timestamp};
use milena_disk::{Disk, SimDisk};
use milena_node_dirs::format::{InitialControllers, format};
use milena_raft::{AppendError, Fault, Retention};

use crate::replica::{Replica, at, request};

const DIR: &str = "/data";
/// The number of random outcomes to try for each crash point.
fn outcomes() -> u64 {
    let configured = std::env::var("MILENA_OUTCOMES").ok();
    configured
        .and_then(|configured| configured.parse().ok())
        .unwrap_or(1)
}

fn disk_of(sim: &SimDisk) -> Arc<dyn Disk> {
    Arc::new(sim.clone())
}

fn format_disk(sim: &SimDisk, seed: u64) -> Result<(), String> {
    let mut request = request(Path::new(DIR), InitialControllers::Standalone);
    request.ignore_formatted = true;
    format(&disk_of(sim), &request, &mut Prng::new(seed), Timestamp(1))
        .map(|_| ())
        .map_err(|error| error.to_string())
}

#[test]
fn formatting_survives_power_cuts() {
    let baseline = SimDisk::new(1);
    format_disk(&baseline, 1).unwrap();
    let writes = baseline.mutations();
    assert!(writes > 10);
    for point in 1..=writes {
        for outcome in 0..outcomes() {
            let sim = SimDisk::new(point * 100 + outcome);
            sim.crash_at(point);
            let crashed = format_disk(&sim, 1).is_err();
            sim.power_cut();
            // A directory is either completely formatted or can be formatted again.
            format_disk(&sim, 2).unwrap_or_else(|reason| panic!("{point}: {reason}"));
            let replica = Replica::open(&disk_of(&sim), Path::new(DIR), 1 << 20, at(0));
            let replica = replica.unwrap_or_else(|fault| panic!("{point}: {fault}"));
            assert!(crashed, "{point} of {writes}");
            assert_eq!(replica.raft.voters().len(), 1, "{point}");
            assert!(replica.active.is_some(), "{point}");
        }
    }
}

/// The state that was acknowledged before the power cut.
#[derive(Default)]
struct Acknowledged {
    values: Vec<Bytes>,
    epochs: BTreeSet<Epoch>,
    /// Appended but perhaps not committed.
    last: Option<Bytes>,
}

/// Runs a node until the power cut causes the first error.
fn run_node(sim: &SimDisk, acknowledged: &mut Acknowledged, clock: u64) -> Result<(), Fault> {
    let disk = disk_of(sim);
    let mut replica = Replica::open(&disk, Path::new(DIR), 1500, at(clock))?;
    // A failed write of `flushed-offset` is not an error, so this read can be the first call that shows the cut.
    check(replica.values()?, acknowledged, sim);
    let epoch = replica.active.expect("a lone voter is active at once");
    assert!(
        acknowledged.epochs.insert(epoch),
        "epoch {epoch} is led twice"
    );
    for round in 0..30u64 {
        let value = Bytes::from(format!("{clock}.{round:>90}"));
        acknowledged.last = Some(value.clone());
        match replica.append(std::slice::from_ref(&value), at(clock + round)) {
            Ok(appended) => assert!(
                appended.last < replica.committed,
                "appended, flushed, committed"
            ),
            Err(AppendError::Fault(fault) | AppendError::Full(fault)) => return Err(fault),
            Err(other) => panic!("{other:?}"),
        }
        acknowledged.values.push(value);
        acknowledged.last = None;
        if round % 10 == 9 {
            replica.snapshot(at(clock + round))?;
        }
        if round % 15 == 14 {
            let newest = Retention {
                bytes_max: 0,
                age_ms_max: -1,
            };
            newest.clean(replica.raft.log_mut(), at(clock + round * 10_000))?;
        }
    }
    Ok(())
}

fn check(mut values: Vec<Bytes>, acknowledged: &mut Acknowledged, sim: &SimDisk) {
    values.drain(..6);
    let unacknowledged = values.len() - acknowledged.values.len();
    assert!(
        unacknowledged <= 1,
        "{} values, {} promised",
        values.len(),
        acknowledged.values.len()
    );
    assert_eq!(
        values[..acknowledged.values.len()],
        acknowledged.values,
        "{:?}",
        sim.crashed()
    );
    if unacknowledged == 1 {
        assert_eq!(values.last(), acknowledged.last.as_ref());
        acknowledged.values = values;
    }
    acknowledged.last = None;
}

#[test]
fn a_running_node_survives_power_cuts() {
    let formatted = SimDisk::new(1);
    format_disk(&formatted, 1).unwrap();
    let baseline = formatted.fork(1);
    let before = baseline.mutations();
    run_node(&baseline, &mut Acknowledged::default(), 0).unwrap();
    let writes = baseline.mutations() - before;
    assert!(writes > 200, "{writes}");
    for point in 1..=writes {
        for outcome in 0..outcomes() {
            let sim = formatted.fork(point * 100 + outcome);
            let mut acknowledged = Acknowledged::default();
            sim.crash_at(point);
            run_node(&sim, &mut acknowledged, 0).unwrap_err();
            sim.power_cut();
            // Cut the power again during recovery.
            sim.crash_at(point % 23 + 1);
            run_node(&sim, &mut acknowledged, 1_000_000).unwrap_err();
            assert!(sim.crashed().is_some(), "only the cut may cause an error");
            sim.power_cut();
            run_node(&sim, &mut acknowledged, 2_000_000)
                .unwrap_or_else(|fault| panic!("point {point}, outcome {outcome}: {fault}"));
        }
    }
}
