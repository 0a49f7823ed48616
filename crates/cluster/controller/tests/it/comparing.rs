//! Elections by log comparison with emptied logs, failed log directories and brokers that do not finish starting.

use super::script::Script;

/// A partition `t-0` on the brokers 1, 2 and 3. All of them have crashed, and broker 3 was the last leader.
struct Cluster(Script);

impl Cluster {
    /// Restarts all brokers with these logs. The brokers stay fenced until they send a heartbeat.
    fn after_crash(logs: &str) -> Cluster {
        let mut cluster = Cluster(Script::new());
        cluster.run("elect; register 1 dirs=A; register 2 dirs=B,X; register 3 dirs=C");
        cluster.run("heartbeat 1; heartbeat 2; heartbeat 3; create t assign=1:2:3");
        cluster.run("assign-dir broker=2 dir=B t-0; elect; tick 60s");
        cluster.run("register 1 dirs=A incarnation=i2; register 2 dirs=B,X incarnation=i2");
        cluster.run(&format!(
            "register 3 dirs=C incarnation=i2; logs t-0 {logs}"
        ));
        cluster
    }

    fn run(&mut self, commands: &str) -> String {
        self.0.run_all(commands)
    }

    /// Lets time pass, with these heartbeats every five seconds.
    fn wait(&mut self, seconds: u32, heartbeats: &str) -> String {
        let round = format!("{heartbeats}; tick 5s");
        (0..seconds / 5).map(|_| self.run(&round)).collect()
    }

    fn leader(&self) -> i32 {
        self.0.leaders("t")[0]
    }
}

const ALL: &str = "heartbeat 1; heartbeat 2; heartbeat 3";

fn elected_among(logs: &str) -> i32 {
    let mut cluster = Cluster::after_crash(logs);
    cluster.wait(5, ALL);
    cluster.leader()
}

#[test]
fn a_replica_that_ends_below_the_start_of_another_is_not_elected() {
    assert_eq!(elected_among("1=2/500 2=2/999 3=-1/1000..1000"), 3);
    assert_eq!(elected_among("1=2/500 2=-1/1000..1000 3=2/700"), 2);
}

#[test]
fn an_emptied_log_loses_to_later_records_but_not_to_deleted_ones() {
    assert_eq!(elected_among("1=2/500 2=2/1000..1001 3=-1/1000..1000"), 2);
    assert_eq!(elected_among("1=2/1000 2=2/1000 3=-1/1000..1000"), 3);
    assert_eq!(elected_among("1=2/1000 2=2/400..1000 3=2/1000"), 2);
}

#[test]
fn a_replica_that_has_missed_a_deletion_stores_it_before_it_leads() {
    for last_leader in ["3=-1/1000..1000", "3=2/1000..1100"] {
        let mut cluster = Cluster::after_crash(&format!("1=2/500 2=2/1200 {last_leader}"));
        assert!(cluster.wait(60, ALL).contains("waits for node 2"));
        assert_eq!(cluster.leader(), -1);
        assert_eq!(cluster.0.harness.apply_deletion(1), None);
        assert_eq!(cluster.0.harness.apply_deletion(2), Some(1000));
        assert_eq!(cluster.leader(), 2);
    }
}

#[test]
fn only_the_start_of_the_last_known_eligible_replicas_proves_a_deletion() {
    assert_eq!(elected_among("1=2/900..1000 2=2/1200 3=2/1100"), 2);
}

#[test]
fn a_lost_first_segment_proves_no_deletion() {
    let mut cluster = Cluster::after_crash("1=2/500 2=2/1200 3=2/1000..1100");
    let logs = cluster.0.harness.log_ends.values_mut();
    logs.for_each(|log| log.recorded_start = 0);
    cluster.wait(5, ALL);
    assert_eq!(cluster.leader(), 2);
}

#[test]
fn a_broker_that_cannot_be_told_of_a_deletion_is_elected_with_its_records() {
    let mut cluster = Cluster::after_crash("1=2/500 2=2/1200 3=2/1000..1100");
    cluster.wait(5, "heartbeat 1; heartbeat 2 kafka; heartbeat 3");
    assert_eq!(cluster.leader(), 2);
}

#[test]
fn offsets_discarded_by_an_earlier_unclean_election_are_ignored() {
    assert_eq!(elected_among("1=0/1000..1200 2=2/600 3=2/700"), 3);
}

#[test]
fn uncommitted_records_that_diverge_from_the_last_leader_lose_despite_their_epoch() {
    assert_eq!(elected_among("1=2/700,0/600 2=0/800 3=0/900"), 3);
    assert_eq!(elected_among("1=2/990,1/950,0/600 2=0/800 3=0/900"), 3);
    assert_eq!(elected_among("1=2/602,0/601 2=1/601 3=1/601"), 2);
    // The last leader has lost its unflushed records, but the rest still shows which branch it had.
    assert_eq!(elected_among("1=2/700,0/600 2=0/800 3=0/650"), 2);
}

#[test]
fn a_later_epoch_wins_if_it_is_committed_or_continues_the_last_leader() {
    assert_eq!(elected_among("1=2/700 2=0/800 3=0/900"), 1);
    assert_eq!(elected_among("1=2/700,1/650 2=0/800 3=0/900"), 1);
    assert_eq!(elected_among("1=2/700,0/600 2=0/500 3=0/600"), 1);
}

#[test]
fn only_an_operator_elects_a_stale_replica_after_the_emptied_one_fails() {
    let mut cluster = Cluster::after_crash("1=-1/1000..1000 2=2/400 3=2/500");
    cluster.wait(5, "heartbeat 1");
    let output = cluster.wait(600, "heartbeat 2; heartbeat 3");
    assert_eq!(cluster.leader(), -1);
    assert!(output.contains("it waits for node 1,"), "{output}");
    cluster.run("elect-leaders unclean t-0");
    assert_eq!(cluster.leader(), 3);
}

#[test]
fn a_replica_in_a_failed_directory_is_awaited_no_longer_than_a_stopped_broker() {
    let mut cluster = Cluster::after_crash("1=2/500 3=2/1000");
    cluster.wait(35, "heartbeat 1; heartbeat 2 offline=B; heartbeat 3");
    assert_eq!(cluster.leader(), 3);
}

#[test]
fn a_starting_broker_is_awaited_for_five_minutes() {
    let mut cluster = Cluster::after_crash("1=2/500 3=2/1000");
    let heartbeats = "heartbeat 1; heartbeat 2 fence; heartbeat 3";
    cluster.wait(295, heartbeats);
    assert_eq!(cluster.leader(), -1);
    cluster.wait(10, heartbeats);
    assert_eq!(cluster.leader(), 3);
}

#[test]
fn the_last_leader_is_awaited_without_a_limit() {
    let mut cluster = Cluster::after_crash("1=2/500 2=2/500");
    cluster.wait(600, "heartbeat 1; heartbeat 2; heartbeat 3 fence");
    assert_eq!(cluster.leader(), -1);
}

#[test]
fn all_replicas_are_awaited_without_a_limit_if_the_longest_log_is_on_a_replaced_disk() {
    let mut cluster = Cluster::after_crash("1=2/400 3=2/500");
    cluster.run("tick 20s; register 3 dirs=C incarnation=i3 previous=1");
    cluster.wait(600, "heartbeat 1; heartbeat 2 fence; heartbeat 3");
    assert_eq!(cluster.leader(), -1);
}

#[test]
fn a_replaced_disk_is_remembered_across_another_crash() {
    for (replaced, crashed) in [("dirs=C previous=1", "dirs=C"), ("dirs=D", "dirs=D")] {
        let mut cluster = Cluster::after_crash("1=2/400 3=2/500");
        cluster.run(&format!(
            "register 3 incarnation=i3 {replaced}; register 3 incarnation=i4 {crashed}"
        ));
        cluster.run(&format!(
            "assign-dir broker=3 {} t-0",
            crashed.replace("dirs", "dir")
        ));
        cluster.wait(40, "heartbeat 1; heartbeat 3");
        assert_eq!(cluster.leader(), -1, "{replaced}");
    }
}

#[test]
fn an_emptied_log_with_an_epoch_loses_to_a_later_epoch() {
    assert_eq!(elected_among("1=0/1000..1000 2=2/1000 3=2/900"), 2);
}

#[test]
fn a_new_controller_resumes_the_comparison_at_once() {
    let mut cluster = Cluster::after_crash("1=2/500 2=2/900 3=2/700");
    cluster.run(&format!("{ALL}; resign; elect; tick 0s"));
    assert_eq!(cluster.leader(), 2);
}

#[test]
fn only_an_unclean_election_waits_for_the_log_ends_of_its_partitions() {
    for (request, leader) in [
        ("unclean t-0", 2),
        ("unclean all", 2),
        ("unclean t-1", -1),
        ("preferred t-0", -1),
    ] {
        let mut cluster = Cluster::after_crash("1=2/500 2=2/900 3=2/700");
        cluster.run(&format!("{ALL}; elect-leaders {request}"));
        assert_eq!(cluster.leader(), leader, "{request}");
    }
}

#[test]
fn the_other_replicas_get_their_time_after_the_last_leader_has_reported() {
    let mut cluster = Cluster::after_crash("1=2/500 3=2/400");
    cluster.wait(600, "heartbeat 1");
    cluster.wait(25, "heartbeat 1; heartbeat 3");
    assert_eq!(cluster.leader(), -1);
    cluster.wait(10, "heartbeat 1; heartbeat 3");
    assert_eq!(cluster.leader(), 1);
}

#[test]
fn a_broker_that_keeps_crashing_while_it_starts_is_awaited_for_five_minutes_in_all() {
    let mut cluster = Cluster::after_crash("1=2/500 3=2/1000");
    cluster.0.harness.is_local = true;
    for restart in 0..60 {
        assert_eq!(cluster.leader(), -1, "restart {restart}");
        cluster.run(&format!(
            "register 2 dirs=B,X incarnation=r{restart}; heartbeat 2 fence"
        ));
        cluster.wait(5, "heartbeat 1; heartbeat 3");
    }
    assert_eq!(cluster.leader(), 3);
}

#[test]
fn enabling_unclean_elections_leaves_a_late_replica_time_to_report() {
    let mut cluster = Cluster::after_crash("1=2/500 2=2/900");
    cluster.wait(60, "heartbeat 1");
    cluster.run("heartbeat 2; alter-configs topic:t unclean.leader.election.enable=true; tick 0s");
    assert_eq!(cluster.leader(), 2);
}
