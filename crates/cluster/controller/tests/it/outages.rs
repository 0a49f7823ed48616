//! Enumerates the outages of a partition with three replicas, and checks every election.
//!
//! A wrong election needs a particular order of failures and returns, and a delay beyond a timeout. Random seeds rarely
//! have all of these, so this test tries every combination. For each [`Scenario`], all brokers fail. They then return
//! in every order and with every state of each [`Disk`]. Histories with the same beginning share it, and a history ends
//! as soon as a running broker leads.
//!
//! - **Safety:** the new leader has every committed record that another replica has, unless the election is unclean or
//!   too many disks have lost records ([`PermittedLoss`]).
//! - **Progress:** there is a leader once all brokers are back.
//!
//! The six orders of failure differ only in the ids of the brokers, so the scenarios use them in turn. The full sweep
//! has over 100,000 histories, and takes more than a minute without optimization. A plain `cargo test` therefore
//! explores only some of the scenarios, but each of them completely.

mod cluster;

use std::collections::BTreeMap;

use milena_testkit::sweep_size;

use cluster::{Cluster, Phase};

/// The documented timeouts, in seconds.
const REPLICA_TIMEOUT: u64 = 30;
const STARTUP_TIMEOUT: u64 = 300;
/// Longer than every timeout.
const LONG: u64 = 600;

const ORDERS: [[usize; 3]; 6] = [
    [0, 1, 2],
    [0, 2, 1],
    [1, 0, 2],
    [1, 2, 0],
    [2, 0, 1],
    [2, 1, 0],
];

#[derive(Clone, Copy, Debug)]
struct Settings {
    has_elr: bool,
    min_isr: usize,
    allows_unclean: bool,
}

/// How the brokers fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Failure {
    /// They shut down cleanly, and records are written in between.
    Stops,
    /// They crash a minute apart, and records are written in between.
    Crashes,
    /// They crash within seconds, and the controller survives.
    PowerCut,
    /// They crash together with the controller, so none is fenced when the first one returns.
    Blackout,
}

/// What a broker finds when it returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Disk {
    Intact,
    TailLost,
    PartitionMissing,
    Replaced,
}

/// The delays of each returning broker, in seconds.
#[derive(Clone, Copy, Debug)]
struct Delays {
    /// From the report of the previous broker to the registration.
    gap: u64,
    /// From the registration to the unfencing.
    startup: u64,
    /// From the unfencing to the first response to a query.
    silence: u64,
}

const fn delays(gap: u64, startup: u64, silence: u64) -> Delays {
    Delays {
        gap,
        startup,
        silence,
    }
}

/// Each timeout is just met, and just missed.
const DELAYS: [Delays; 7] = [
    delays(REPLICA_TIMEOUT - 1, 0, 0),
    delays(REPLICA_TIMEOUT + 1, 0, 0),
    delays(LONG, 0, 0),
    delays(REPLICA_TIMEOUT - 1, STARTUP_TIMEOUT - 1, 0),
    delays(REPLICA_TIMEOUT - 1, STARTUP_TIMEOUT + 1, 0),
    delays(REPLICA_TIMEOUT - 1, 0, REPLICA_TIMEOUT - 1),
    delays(REPLICA_TIMEOUT - 1, 0, REPLICA_TIMEOUT + 1),
];

/// When another controller takes over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Failover {
    Never,
    BeforeFirstReturn,
    /// After the registration of each broker, or after its unfencing.
    OnEntering(Phase),
}

const FAILOVERS: [Failover; 4] = [
    Failover::Never,
    Failover::BeforeFirstReturn,
    Failover::OnEntering(Phase::Starting),
    Failover::OnEntering(Phase::Silent),
];

#[derive(Clone, Copy, Debug)]
struct Scenario {
    failure: Failure,
    /// The indexes of the brokers, in the order in which they fail.
    order: [usize; 3],
    delays: Delays,
    failover: Failover,
}

/// The rules that permit an election without a more complete replica. `docs/internals/flushing.md` states them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum PermittedLoss {
    /// The topic has `unclean.leader.election.enable`.
    UncleanElection,
    /// At least as many disks have lost records as the minimum ISR. Without eligible leader replicas, one is enough.
    TooManyLostDisks,
}

/// The rule that permits the election of `leader` although `other` has more committed records.
fn permitted_loss(cluster: &Cluster, leader: usize, other: usize) -> Option<PermittedLoss> {
    let settings = cluster.settings;
    if settings.allows_unclean {
        let has_reported = cluster.brokers[other].phase == Phase::Responding;
        return (!has_reported).then_some(PermittedLoss::UncleanElection);
    }

    let copies = if settings.has_elr {
        settings.min_isr
    } else {
        1
    };
    let is_permitted = cluster.lost_disks() >= copies && has_had_its_time(cluster, leader, other);
    is_permitted.then_some(PermittedLoss::TooManyLostDisks)
}

/// Whether the election has waited for `other` as long as the manual promises, even if too many disks have lost records.
fn has_had_its_time(cluster: &Cluster, leader: usize, other: usize) -> bool {
    let elected = &cluster.brokers[leader];
    let dropped = &cluster.brokers[other];
    if elected.phase != Phase::Responding || elected.has_lost_records {
        return false;
    }

    let last_leader = &cluster.brokers[cluster.last_leader];
    let deadline = match dropped.phase {
        Phase::Silent => dropped.since + REPLICA_TIMEOUT,
        Phase::Starting => last_leader.since + STARTUP_TIMEOUT,
        Phase::Down => last_leader.since + REPLICA_TIMEOUT,
        Phase::Responding | Phase::Stopping => return false,
    };
    last_leader.phase == Phase::Responding && deadline <= cluster.seconds
}

/// The elections that were checked, and how often each rule permitted a loss.
#[derive(Debug, Default)]
struct Tally {
    elections: usize,
    losses: BTreeMap<PermittedLoss, usize>,
}

impl Tally {
    /// Tries every way in which the remaining brokers can return.
    fn explore(&mut self, mut cluster: Cluster, scenario: &Scenario) {
        let down = (0..3).filter(|index| cluster.brokers[*index].phase == Phase::Down);
        let down: Vec<usize> = down.collect();
        assert!(!down.is_empty(), "no leader: {scenario:?}\n{cluster}");
        if down.len() < 3
            && let Some(leader) = cluster.wait(scenario.delays.gap).break_value()
        {
            return self.check_election(&cluster, leader, scenario);
        }

        for index in down {
            for disk in [
                Disk::Intact,
                Disk::TailLost,
                Disk::PartitionMissing,
                Disk::Replaced,
            ] {
                let mut cluster = cluster.clone();
                match cluster.restart(index, disk, scenario).break_value() {
                    Some(leader) => self.check_election(&cluster, leader, scenario),
                    None => self.explore(cluster, scenario),
                }
            }
        }
    }

    /// A broker that is still down counts as intact, which is the worst case.
    fn check_election(&mut self, cluster: &Cluster, leader: usize, scenario: &Scenario) {
        self.elections += 1;
        let log_end = |index: usize| cluster.brokers[index].log_end;
        for other in (0..3).filter(|other| log_end(*other) > log_end(leader)) {
            let Some(rule) = permitted_loss(cluster, leader, other) else {
                panic!("{leader} leads, but {other} has more records: {scenario:?}\n{cluster}");
            };
            *self.losses.entry(rule).or_default() += 1;
        }
    }
}

fn scenarios() -> Vec<Scenario> {
    let mut scenarios = Vec::new();
    for failure in [
        Failure::Stops,
        Failure::Crashes,
        Failure::PowerCut,
        Failure::Blackout,
    ] {
        for failover in FAILOVERS {
            for delays in DELAYS {
                let order = ORDERS[scenarios.len() % ORDERS.len()];
                scenarios.push(Scenario {
                    failure,
                    order,
                    delays,
                    failover,
                });
            }
        }
    }
    scenarios
}

/// The short sweep explores one scenario in this many. These still have every value of each field of [`Scenario`].
const SHORT_SWEEP_STEP: usize = 11;

/// Checks the outages, and returns the rules that permitted a loss.
fn check_outages(settings: Settings) -> Vec<PermittedLoss> {
    let healthy = Cluster::start(settings);
    let mut tally = Tally::default();
    for scenario in scenarios().iter().step_by(sweep_size(SHORT_SWEEP_STEP, 1)) {
        let mut cluster = healthy.clone();
        cluster.fail(scenario);
        tally.explore(cluster, scenario);
    }

    println!("{settings:?}: {tally:?}");
    tally.losses.into_keys().collect()
}

/// Some history must cost records, or the delays would not be on both sides of the timeouts.
fn check_clean_elections(settings: Settings) {
    assert_eq!(check_outages(settings), [PermittedLoss::TooManyLostDisks]);
}

const RECOMMENDED: Settings = Settings {
    has_elr: true,
    min_isr: 2,
    allows_unclean: false,
};

#[test]
fn with_a_minimum_isr_of_two_one_lost_disk_costs_no_record() {
    check_clean_elections(RECOMMENDED);
}

#[test]
fn with_a_minimum_isr_of_one_only_a_lost_disk_costs_records() {
    let settings = Settings {
        min_isr: 1,
        ..RECOMMENDED
    };
    check_clean_elections(settings);
}

#[test]
fn without_eligible_leader_replicas_only_a_lost_disk_costs_records() {
    let settings = Settings {
        has_elr: false,
        ..RECOMMENDED
    };
    check_clean_elections(settings);
}

#[test]
fn an_unclean_election_loses_no_record_of_a_responding_replica() {
    for has_elr in [true, false] {
        let settings = Settings {
            has_elr,
            allows_unclean: true,
            ..RECOMMENDED
        };
        assert_eq!(check_outages(settings), [PermittedLoss::UncleanElection]);
    }
}
