//! Enumerates what can happen between a change of a broker's disks and a later outage.
//!
//! Broker 1 returns with other disks, and some of its two replicas catch up. Later all brokers crash, and broker 3 stays
//! down. Broker 1 has the longest logs, so each of its replicas must be elected exactly if it can be trusted.

use milena_metadata::MetadataVersion;

use super::script::Script;

/// Before the change, `t-0` is in the log directory A of broker 1, and `t-1` is in X.
#[derive(Clone, Copy, Debug)]
struct DiskChange {
    directories: &'static str,
    is_older_copy: bool,
    /// The directory of each replica afterwards, and whether it still has its records.
    replicas: [(&'static str, bool); 2],
}

const CHANGES: [DiskChange; 4] = [
    DiskChange {
        directories: "N",
        is_older_copy: false,
        replicas: [("N", false), ("N", false)],
    },
    DiskChange {
        directories: "A,N",
        is_older_copy: false,
        replicas: [("A", true), ("N", false)],
    },
    // A disk is added, and one replica moves there.
    DiskChange {
        directories: "A,X,N",
        is_older_copy: false,
        replicas: [("A", true), ("N", true)],
    },
    DiskChange {
        directories: "A,X",
        is_older_copy: true,
        replicas: [("A", false), ("X", false)],
    },
];

/// Another restart of broker 1, after its replicas have caught up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Restart {
    None,
    Clean,
    Crash,
    /// It returns with an older copy of its disks.
    OlderCopy,
}

const STALE_EPOCH: i64 = 1;

fn start(release: &str) -> Script {
    let mut script = Script::with(
        MetadataVersion::parse(release).unwrap(),
        "metadata.max.idle.interval.ms=0",
    );
    // A local broker need not wait for the session of its previous process.
    script.harness.is_local = true;
    script.run_all("elect; register 1 dirs=A,X; register 2 dirs=B; register 3 dirs=C");
    script.run_all("heartbeat 1; heartbeat 2; heartbeat 3; create t assign=2:1:3,2:1:3");
    script.run_all("assign-dir broker=1 dir=A t-0; assign-dir broker=1 dir=X t-1");
    script
}

/// Restarts broker 1, and returns its new epoch.
fn register(script: &mut Script, change: DiskChange, previous_epoch: i64) -> i64 {
    let epoch = script.harness.end.0;
    let dirs = change.directories;
    let output = script.run_all(&format!(
        "register 1 dirs={dirs} incarnation={epoch} previous={previous_epoch}; heartbeat 1"
    ));
    assert!(output.starts_with(&format!("epoch={epoch}")), "{output}");
    epoch
}

fn leaders_after(
    release: &str,
    change: DiskChange,
    caught_up: [bool; 2],
    restart: Restart,
) -> Vec<i32> {
    let mut script = start(release);
    let previous_epoch = if change.is_older_copy {
        STALE_EPOCH
    } else {
        -1
    };
    let epoch = register(&mut script, change, previous_epoch);
    for (index, (dir, _)) in change.replicas.into_iter().enumerate() {
        script.run_all(&format!(
            "assign-dir broker=1 dir={dir} t-{index}; logs t-{index} 1=0/900 2=0/800"
        ));
        if caught_up[index] {
            script.run_all(&format!("alter-partition t-{index} isr=2,1,3"));
        }
    }
    match restart {
        Restart::None => {}
        Restart::Clean => _ = register(&mut script, change, epoch),
        Restart::Crash => _ = register(&mut script, change, -1),
        Restart::OlderCopy => _ = register(&mut script, change, STALE_EPOCH),
    }

    // Broker 2 fails last, so that no election has to wait for broker 3 as the last leader.
    script.run_all("tick 5s; heartbeat 2; tick 60s; register 2 dirs=B incarnation=i2");
    register(&mut script, change, -1);
    for _ in 0..10 {
        script.run_all("heartbeat 1; heartbeat 2; tick 5s");
    }
    script.leaders("t")
}

#[test]
fn each_replica_is_trusted_once_it_has_rejoined_its_isr() {
    // The older release has no eligible leader replicas.
    for release in ["4.4-IV2", "3.9"] {
        for change in CHANGES {
            for caught_up in [[true, true], [true, false], [false, true], [false, false]] {
                for restart in [
                    Restart::None,
                    Restart::Clean,
                    Restart::Crash,
                    Restart::OlderCopy,
                ] {
                    let expected = [0, 1].map(|index| {
                        let (_, is_intact) = change.replicas[index];
                        let is_trusted =
                            (is_intact || caught_up[index]) && restart != Restart::OlderCopy;
                        if is_trusted { 1 } else { -1 }
                    });
                    let leaders = leaders_after(release, change, caught_up, restart);
                    assert_eq!(
                        leaders, expected,
                        "{release}, {change:?}, {caught_up:?}, {restart:?}"
                    );
                }
            }
        }
    }
}
