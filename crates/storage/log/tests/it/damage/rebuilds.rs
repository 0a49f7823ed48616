//! A start that rebuilds the indexes of flushed segments, and is interrupted.

use super::verifier::with_transactions;
use super::*;

fn indexes(stopped: &Stopped) -> Vec<(String, Vec<u8>)> {
    let files = stopped.1.files(&stopped.0.dir()).into_iter();
    let kept = files.filter(|(name, _)| name.ends_with("index") || name.ends_with(".deleted"));
    kept.collect()
}

/// Returns false if the start has fewer calls.
fn survives_crash(damage: fn(&Stopped), is_clean: bool, call: u64, exit: fn(&SimDisk)) -> bool {
    let stopped = with_transactions();
    let expected = indexes(&stopped);
    damage(&stopped);
    let file_system = stopped.0.disk.file_system(&stopped.0.dir()).unwrap();
    file_system.unwrap().sync().unwrap();

    stopped.1.crash_at(call);
    drop(stopped.0.try_open(OpenHints {
        clean: is_clean,
        recovery_point: Offset(7),
        log_start: Offset::ZERO,
    }));
    let crash = stopped.1.crashed();
    exit(&stopped.1);

    stopped.0.open_after_crash(Offset(7), Offset::ZERO);
    assert_eq!(indexes(&stopped), expected, "after {crash:?}");
    crash.is_some()
}

#[test]
fn a_crash_at_any_call_of_a_rebuild_leaves_no_incomplete_index() {
    let damages: [fn(&Stopped); 3] = [
        |stopped| stopped.remove(FileKind::OffsetIndex, 0),
        |stopped| stopped.remove(FileKind::TimeIndex, 5),
        |stopped| stopped.edit(FileKind::TxnIndex, 0, |file| file.truncate(10)),
    ];
    let exits: [fn(&SimDisk); 3] = [
        SimDisk::power_cut,
        SimDisk::power_cut_losing_all,
        SimDisk::kill,
    ];
    for (damage, exit) in damages
        .into_iter()
        .flat_map(|it| exits.map(|exit| (it, exit)))
    {
        for is_clean in [true, false] {
            let calls = (1..200).take_while(|call| survives_crash(damage, is_clean, *call, exit));
            assert!((5..199).contains(&calls.count()));
        }
    }
}
