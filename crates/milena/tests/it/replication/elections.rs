//! Tests elections after a broker dies. A clean election does not wait for the session to expire. An unclean one
//! promotes an out-of-sync replica when the only in-sync one is dead (KIP-460).

use milena_protocol::ElectLeadersRequest;
use milena_protocol::elect_leaders_request::TopicPartitions;

use super::cluster::{Client, Cluster};
use super::{in_sync, write};
use crate::cluster::until;
use crate::metrics::{LOCAL, address, get};

const TOPIC: &str = "risky";
const UNCLEAN: i8 = 1;
const PREFERRED: i8 = 0;
const PREFERRED_LEADER_NOT_AVAILABLE: i16 = 80;

fn elect(client: &Client, election_type: i8) -> i16 {
    let request = ElectLeadersRequest {
        election_type,
        topic_partitions: Some(vec![TopicPartitions {
            topic: TOPIC.into(),
            partitions: vec![0],
        }]),
        timeout_ms: 10_000,
    };
    let response = until("an answer to the election", || {
        let response = client.call(&request, 2)?;
        (response.error_code == 0).then_some(response)
    });
    response.replica_election_results[0].partition_result[0].error_code
}

#[test]
fn an_unclean_election_discards_unreplicated_records() {
    let mut cluster = Cluster::start_with(&[("metrics.listener", "127.0.0.1:0")]);
    let client = cluster.client();
    client.create_topic(TOPIC, &[&[1, 2]], 1);
    assert_eq!(write(&client, TOPIC, 0, 100, -1), 0);
    cluster.kill(2);
    until("the dead replica has left", || {
        (in_sync(&client, TOPIC) == 1).then_some(())
    });
    assert_eq!(write(&client, TOPIC, 100, 50, -1), 0);
    // A clean shutdown stores the high watermark, so the replica knows later that it removes committed records.
    cluster.stop(1);
    cluster.restart(2);
    let leaderless = || {
        let (partitions, nodes) = client.topic(TOPIC)?;
        (partitions[0].leader_id == -1 && nodes.contains_key(&2)).then_some(())
    };
    until(
        "there is no leader, although a replica is alive",
        leaderless,
    );
    assert_eq!(elect(&client, PREFERRED), PREFERRED_LEADER_NOT_AVAILABLE);
    until("there is still no leader", leaderless);
    assert_eq!(elect(&client, UNCLEAN), 0);
    until("the other replica leads", || {
        client.leader(TOPIC, 0).filter(|leader| leader.0 == 2)
    });
    assert_eq!(write(&client, TOPIC, 1000, 10, -1), 0);
    cluster.restart(1);
    until("in sync again", || client.all_in_sync(TOPIC));
    let (_, page) = get(&address(&cluster.node_dirs[0]), "/metrics", LOCAL);
    for sample in [
        "milena_truncations_below_high_watermark_total 1",
        "milena_invariant_violations_total 0",
    ] {
        assert!(page.lines().any(|line| line == sample), "{sample}");
    }
    cluster.kill_all();
    let log = cluster.log(2, TOPIC, 0);
    assert!(cluster.log(1, TOPIC, 0) == log, "the replicas differ");
    let retained: Vec<i64> = (0..100).chain(1000..1010).collect();
    assert_eq!(super::records::numbers(log), retained);
    println!("50 records given up by an unclean election, 110 kept by both replicas");
}

/// A leaderless partition with a live replica gets a leader as soon as unclean elections are enabled at any level.
/// Leadership also returns to the preferred replica automatically.
// Sees: unclean.leader.election.enable, topic:unclean.leader.election.enable, leader.imbalance.check.interval.seconds
#[test]
fn the_controller_elects_by_itself() {
    const TOPIC_RESOURCE: i8 = 2;
    const BROKER_RESOURCE: i8 = 4;
    const KEY: &str = "unclean.leader.election.enable";
    let mut cluster = Cluster::start_with(&[
        ("unclean.leader.election.interval.ms", "500"),
        ("leader.imbalance.check.interval.seconds", "1"),
    ]);
    let client = cluster.client();
    client.create_topic(TOPIC, &[&[1, 2]], 1);
    for (round, (kind, name)) in [(TOPIC_RESOURCE, TOPIC), (BROKER_RESOURCE, "")]
        .into_iter()
        .enumerate()
    {
        let at = 100 * round as i64;
        assert_eq!(write(&client, TOPIC, at, 50, -1), 0);
        cluster.kill(2);
        until("the dead replica has left", || {
            (in_sync(&client, TOPIC) == 1).then_some(())
        });
        assert_eq!(write(&client, TOPIC, at + 50, 50, -1), 0);
        cluster.kill(1);
        cluster.restart(2);
        until("there is no leader", || {
            let (partitions, nodes) = client.topic(TOPIC)?;
            (partitions[0].leader_id == -1 && nodes.contains_key(&2)).then_some(())
        });
        let set = |value| {
            let wire = client.any();
            let altered = wire.expect("a node").alter_config(kind, name, KEY, value);
            assert_eq!(altered.0, 0, "{:?}", altered.1);
        };
        set(Some("true"));
        until("the other replica leads", || {
            client.leader(TOPIC, 0).filter(|leader| leader.0 == 2)
        });
        set(None);
        cluster.restart(1);
        until("the preferred replica leads", || {
            client.all_in_sync(TOPIC)?;
            client.leader(TOPIC, 0).filter(|leader| leader.0 == 1)
        });
    }
    cluster.kill_all();
}

/// The session and lag timeouts outlast this test, so only the refused connection reveals the dead process.
#[test]
fn a_killed_node_is_replaced_before_its_session_ends() {
    let hour = "3600000";
    let mut cluster = Cluster::start_with(&[
        ("broker.session.timeout.ms", hour),
        ("replica.lag.time.max.ms", hour),
    ]);
    let client = cluster.client();
    let active = until("an active controller", || client.active_controller());
    let (other, third) = (active % 3 + 1, (active + 1) % 3 + 1);
    client.create_topic("led", &[&[other, third], &[active, third]], 1);
    let wait_for_leader = |partition, id| {
        let has_leader = || client.leader("led", partition).filter(|l| l.0 == id);
        until("another leader", has_leader);
    };
    assert_eq!(write(&client, "led", 0, 10, -1), 0);
    cluster.kill(other);
    wait_for_leader(0, third);
    assert_eq!(write(&client, "led", 10, 10, -1), 0);
    wait_for_leader(1, active);
    cluster.restart(other);
    until("in sync again", || client.all_in_sync("led"));
    // Kill the active controller's node, which also leads a partition.
    cluster.kill(active);
    wait_for_leader(1, third);
    assert_eq!(write(&client, "led", 20, 10, -1), 0);
    println!("a leader and an active controller replaced within sessions of an hour");
}
