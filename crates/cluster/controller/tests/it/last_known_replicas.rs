//! An election waits for the replicas that had all committed records before their crash, and compares them first.

use milena_base::BrokerId;

use super::script::Script;

/// `t-0` has the replicas 1, 2 and 3, and a minimum ISR of two.
struct Cluster(Script);

impl Cluster {
    /// Broker 3 stops, and the others commit more records. Broker 2 crashes, and then broker 1, which leads. Both
    /// register again, and stay fenced until they send a heartbeat.
    fn after_crashes(logs: &str) -> Cluster {
        let mut cluster = Cluster(Script::new());
        // A local broker need not wait for the session of its previous process.
        cluster.0.harness.is_local = true;
        cluster.run("elect; alter-configs broker: min.insync.replicas=2");
        for id in 1..=3 {
            cluster.run(&format!("register {id} dirs=D{id}; heartbeat {id}"));
        }
        cluster.run("create t assign=1:2:3; heartbeat 3 fence");
        cluster.crash(2);
        cluster.crash(1);
        cluster.run(&format!("logs t-0 {logs}"));
        cluster
    }

    fn run(&mut self, commands: &str) -> String {
        self.0.run_all(commands)
    }

    fn crash(&mut self, id: i32) {
        let incarnation = self.0.harness.end.0;
        self.run(&format!(
            "register {id} dirs=D{id} incarnation={incarnation}"
        ));
    }

    /// Lets time pass, with these heartbeats every five seconds.
    fn wait(&mut self, seconds: u32, heartbeats: &str) -> String {
        let round = format!("{heartbeats}; tick 5s");
        (0..seconds / 5).map(|_| self.run(&round)).collect()
    }

    fn leader(&self) -> i32 {
        self.0.leaders("t")[0]
    }

    fn last_known(&self) -> Vec<i32> {
        let topic = self.0.harness.controller.image().topics.named("t");
        BrokerId::to_wire(&topic.unwrap().partitions[&0].last_known_elr)
    }
}

const ALL: &str = "heartbeat 1; heartbeat 2; heartbeat 3";
/// Only broker 2 has all committed records.
const LEADER_LOST_ITS_TAIL: &str = "1=0/20 2=0/100 3=0/20";

#[test]
fn a_replica_that_crashes_again_is_awaited_without_a_limit() {
    for event in [
        "tick 0s",
        "resign; elect",
        "unregister 2",
        "alter-configs topic:t min.insync.replicas=1",
        "alter-configs broker: min.insync.replicas=3",
    ] {
        let mut cluster = Cluster::after_crashes(LEADER_LOST_ITS_TAIL);
        cluster.run(event);
        let output = cluster.wait(400, "heartbeat 1; heartbeat 3");
        assert_eq!(cluster.leader(), -1, "{event}");
        assert!(output.contains("it waits for node 2,"), "{output}");

        cluster.crash(2);
        cluster.run("assign-dir broker=2 dir=D2 t-0");
        cluster.wait(5, ALL);
        assert_eq!(cluster.leader(), 2, "{event}");
    }
}

#[test]
fn a_running_broker_times_out_only_if_its_heartbeats_cannot_have_a_report() {
    let mut cluster = Cluster::after_crashes(LEADER_LOST_ITS_TAIL);
    cluster.run("mute 2");
    let output = cluster.wait(400, ALL);
    assert_eq!(cluster.leader(), -1);
    assert!(output.contains("it waits for node 2,"), "{output}");

    cluster.wait(5, "heartbeat 1; heartbeat 2 kafka; heartbeat 3");
    assert_eq!(cluster.leader(), 1);
}

#[test]
fn a_broker_in_maintenance_delays_the_election_only_briefly() {
    let mut cluster = Cluster::after_crashes(LEADER_LOST_ITS_TAIL);
    cluster.wait(25, "heartbeat 1; heartbeat 2");
    assert_eq!(cluster.leader(), -1);
    cluster.wait(10, "heartbeat 1; heartbeat 2");
    assert_eq!(cluster.leader(), 2);
}

#[test]
fn another_replica_wins_only_with_proof_that_it_has_all_committed_records() {
    let unknown_branch = "3=10/200,9/190,8/180,7/170,6/160,5/150,4/140,3/130,2/120";
    for (other, leader) in [
        ("3=0/120", 3),
        ("3=2/120,0/100", 3),
        // Its later epoch is committed, so both of the others have lost records.
        ("3=2/120", 3),
        ("3=2/120,0/50", 2),
        (unknown_branch, 2),
    ] {
        let mut cluster = Cluster::after_crashes(&format!("1=0/20 2=0/100 {other}"));
        cluster.wait(5, ALL);
        assert_eq!(cluster.leader(), leader, "{other}");
    }
}

#[test]
fn a_replica_that_has_missed_a_deletion_wins_only_with_further_committed_records() {
    for (logs, deletion, leader) in [
        ("1=0/70..100 2=0/70..100 3=0/101@100", None, 1),
        ("1=0/70..100 2=0/70..100 3=0/101@101", Some(70), 3),
        ("1=0/70..100 2=0/40..100 3=0/101@101", Some(40), 3),
        // One of the eligible replicas starts as low, so no deletion was acknowledged.
        ("1=0/70..100 2=0/100 3=0/101@100", None, 3),
    ] {
        let mut cluster = Cluster::after_crashes(logs);
        cluster.wait(5, ALL);
        assert_eq!(cluster.0.harness.apply_deletion(3), deletion, "{logs}");
        assert_eq!(cluster.leader(), leader, "{logs}");
    }
}

#[test]
fn a_restored_disk_with_unreplicated_records_loses_to_committed_ones() {
    for (logs, leader) in [
        ("1=0/100@90 2=2/60,0/50 3=0/20", 1),
        ("1=2/60,0/50 2=0/100@90 3=0/20", 2),
        ("1=2/60,0/50 2=0/100@50 3=0/20", 1),
    ] {
        let mut cluster = Cluster::after_crashes(logs);
        cluster.wait(5, ALL);
        assert_eq!(cluster.leader(), leader, "{logs}");
    }
}

#[test]
fn they_are_remembered_until_the_isr_has_its_minimum() {
    let mut cluster = Cluster::after_crashes("1=0/100 2=0/100 3=0/20");
    assert_eq!(cluster.last_known(), [1, 2]);
    cluster.wait(5, ALL);
    assert_eq!((cluster.leader(), cluster.last_known()), (1, vec![1, 2]));

    // The new leader loses its unflushed records before a follower has joined.
    cluster.crash(1);
    cluster.run(&format!("logs t-0 {LEADER_LOST_ITS_TAIL}"));
    cluster.wait(400, "heartbeat 1; heartbeat 3");
    assert_eq!(cluster.leader(), -1);
    cluster.wait(5, ALL);
    assert_eq!((cluster.leader(), cluster.last_known()), (2, vec![2, 1]));

    cluster.run("alter-partition t-0 isr=2");
    assert_eq!(cluster.last_known(), [2, 1]);
    cluster.run("alter-partition t-0 isr=2,3");
    assert_eq!(cluster.last_known(), [0; 0]);
}

#[test]
fn an_unclean_election_or_a_lower_minimum_ends_the_need_for_them() {
    let mut cluster = Cluster::after_crashes(LEADER_LOST_ITS_TAIL);
    cluster.run("heartbeat 1; elect-leaders unclean t-0");
    assert_eq!((cluster.leader(), cluster.last_known()), (1, vec![]));

    let mut cluster = Cluster::after_crashes(LEADER_LOST_ITS_TAIL);
    cluster.wait(5, ALL);
    cluster.run("alter-configs topic:t min.insync.replicas=1");
    assert_eq!((cluster.leader(), cluster.last_known()), (2, vec![]));
}
