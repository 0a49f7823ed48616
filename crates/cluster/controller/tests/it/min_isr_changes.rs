//! A change of `min.insync.replicas` keeps the eligible replicas unless the leader can commit without them. It also
//! reaches the leaders later than the controller.

use milena_base::Uuid;
use milena_metadata::MetadataVersion;
use milena_protocol::{ClearElrRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord};

use super::harness::{Harness, bootstrap};
use super::script::Script;

const LOWER: &str = "alter-configs topic:t min.insync.replicas=1";

/// Brokers 3, 2 and 1 stop in that order, and only broker 3 returns. It lacks half of the records of partition 0.
/// Partition 1 has its only replica on broker 1.
fn outage() -> Script {
    let mut script = Script::new();
    script.run_all("elect; alter-configs broker: min.insync.replicas=2");
    for id in 1..=3 {
        script.run_all(&format!("register {id} dirs=D{id}; heartbeat {id}"));
    }
    script.run_all(
        "create t assign=1:2:3,1:2:3; reassign t-1 to=1; logs t-0 1=0/200 2=0/200 3=0/100",
    );
    script.run_all("heartbeat 3 fence; heartbeat 2 fence; heartbeat 1 fence; heartbeat 3");
    assert_eq!(script.leaders("t"), [-1, -1]);
    script
}

/// Keeps these brokers running for longer than every timeout, and returns the output.
fn wait(script: &mut Script, running: &[i32]) -> String {
    let mut output = String::new();
    for _ in 0..70 {
        for id in running {
            script.run_line(&format!("heartbeat {id}"));
        }
        output += &script.run_line("tick 5s");
    }
    output
}

/// Apache Kafka's controller and Milena 0.8.0 erase the eligible replicas and the last leader at each change.
fn outage_without_last_leader() -> Script {
    let mut script = outage();
    let topic_name = "t".into();
    script.harness.append_foreign(ClearElrRecord { topic_name });
    script
}

#[test]
fn without_a_last_leader_every_replica_must_report() {
    let mut script = outage_without_last_leader();
    let output = wait(&mut script, &[3]);
    assert_eq!(script.leaders("t")[0], -1);
    assert!(output.contains("it waits for node 1 or 2"), "{output}");

    script.run_line("mute 1");
    wait(&mut script, &[1, 2, 3]);
    assert_eq!(script.leaders("t")[0], -1);
    script.run_line("mute");
    wait(&mut script, &[1, 2, 3]);
    assert_eq!(script.leaders("t")[0], 1);
}

#[test]
fn only_an_unclean_election_ends_the_wait_for_lost_brokers() {
    let allow = "alter-configs topic:t unclean.leader.election.enable=true";
    for remedy in ["elect-leaders unclean t-0", allow] {
        let mut script = outage_without_last_leader();
        script.run_all("unregister 1; unregister 2");
        wait(&mut script, &[3]);
        assert_eq!(script.leaders("t")[0], -1);
        script.run_line(remedy);
        wait(&mut script, &[3]);
        assert_eq!(script.leaders("t")[0], 3, "{remedy}");
    }
}

#[test]
fn an_only_replica_leads_as_soon_as_it_returns() {
    let mut script = outage_without_last_leader();
    script.run_line("heartbeat 1");
    assert_eq!(script.leaders("t"), [-1, 1]);
}

#[test]
fn an_only_replica_that_an_earlier_controller_did_not_elect_leads() {
    let topic_id = Uuid::from_parts(7, 7);
    let name = "t".into();
    let broker = RegisterBrokerRecord {
        broker_id: 1,
        broker_epoch: 1,
        fenced: false,
        ..RegisterBrokerRecord::default()
    };
    let partition = PartitionRecord {
        partition_id: 0,
        topic_id,
        replicas: vec![1],
        ..PartitionRecord::default()
    };
    let mut records = bootstrap(MetadataVersion::LATEST_PRODUCTION);
    records.push((broker.into(), 0));
    records.push((TopicRecord { name, topic_id }.into(), 0));
    records.push((partition.into(), 0));

    let mut script = Script::new();
    script.harness = Harness::beginning_with(records, "", 1);
    script.run_all("elect; logs t-0 1=0/100; tick 1s");
    assert_eq!(script.leaders("t"), [1]);
}

#[test]
fn a_partition_without_a_leader_keeps_its_eligible_replicas() {
    for command in [LOWER, "alter-configs broker: min.insync.replicas=3"] {
        let mut script = outage();
        let output = script.run_line(command);
        assert!(output.contains("CONFIG_RECORD"), "{command}: {output}");
        script.run_line("heartbeat 2");
        assert_eq!(script.leaders("t")[0], 2, "{command}");
    }
}

#[test]
fn an_election_with_a_lower_minimum_leaves_no_eligible_replica() {
    let mut script = outage();
    script.run_all(&format!("{LOWER}; heartbeat 2; heartbeat 2 fence"));
    script.run_line("heartbeat 1");
    assert_eq!(script.leaders("t")[0], -1);
}

/// `t` and `u` are led by broker 1, which has applied all records.
fn healthy() -> Script {
    let mut script = Script::new();
    script.run_all("elect; alter-configs broker: min.insync.replicas=2");
    for id in 1..=3 {
        script.run_all(&format!("register {id} dirs=D{id}; heartbeat {id}"));
    }
    script.run_all("create t assign=1:2:3; create u assign=1:2:3; heartbeat 1");
    script
}

#[test]
fn the_eligible_replicas_are_cleared_before_a_minimum_that_the_isr_meets() {
    let is_cleared = |script: &mut Script, change: &str| {
        let output = script.run_line(&format!("alter-configs {change}"));
        let cleared = output.find(r#""topicId":"@t","eligibleLeaderReplicas":[]"#);
        assert!(cleared < output.find("CONFIG_RECORD"), "{output}");
        cleared.is_some()
    };
    for (own_value, change, expected) in [
        ("-=", "broker: min.insync.replicas=3", false),
        ("-=", "topic:t min.insync.replicas=2", false),
        ("-=", "topic:u min.insync.replicas=1", false),
        ("-=", "topic:t min.insync.replicas=1", true),
        ("-=", "broker: min.insync.replicas=1", true),
        ("=2", "broker: min.insync.replicas=1", false),
    ] {
        let mut script = healthy();
        script.run_all(&format!(
            "alter-configs topic:t min.insync.replicas{own_value}; heartbeat 2 fence; heartbeat 3 fence"
        ));
        assert_eq!(is_cleared(&mut script, change), expected, "{change}");
    }
}

#[test]
fn more_partitions_than_fit_into_a_batch_do_not_prevent_a_lower_minimum() {
    let mut script = healthy();
    for topic in ["v", "w"] {
        let assignments = vec!["1:2"; 5001].join(",");
        script.run_line(&format!("brief create {topic} assign={assignments}"));
    }
    script.run_line("brief heartbeat 2 fence");

    script.run_line("brief alter-configs broker: min.insync.replicas=1");
    let topic = script.harness.controller.image().topics.named("w");
    assert!(topic.unwrap().partitions[&5000].elr.is_empty());
}

#[test]
fn a_follower_joins_beside_eligible_replicas_only_once_the_leader_knows_the_minimum() {
    let mut script = healthy();
    script.run_all("heartbeat 3 fence; heartbeat 2 fence; heartbeat 3");
    script.run_line("alter-configs topic:t min.insync.replicas=3");
    let output = script.run_line("alter-partition t-0 isr=1,3");
    assert!(output.contains("OPERATION_NOT_ATTEMPTED"), "{output}");
    let output = script.run_all("heartbeat 1; alter-partition t-0 isr=1,3");
    assert!(output.contains(r#""isr":[1,3]"#), "{output}");
}

/// Whether leader 1 of `t` may shrink its ISR to `isr`, if it has sent no heartbeat since `events`.
fn may_shrink_after(events: &str, isr: &str) -> bool {
    let mut script = healthy();
    script.run_all(events);

    let output = script.run_line(&format!("alter-partition t-0 isr={isr}"));
    let is_changed = output.contains(&format!(r#""isr":[{isr}]"#));
    let is_refused = output.contains("OPERATION_NOT_ATTEMPTED");
    assert_ne!(is_changed, is_refused, "{events}: {output}");
    is_changed
}

#[test]
fn the_isr_falls_below_a_raised_minimum_only_once_the_leader_knows_it() {
    for resource in ["topic:t", "broker:"] {
        for failover in ["", "; resign; elect"] {
            let raise = format!("alter-configs {resource} min.insync.replicas=3{failover}");
            assert!(!may_shrink_after(&raise, "1,2"), "{raise}");
            let stale = format!("{raise}; heartbeat 1 offset=10");
            assert!(!may_shrink_after(&stale, "1,2"), "{stale}");
            let current = format!("{raise}; heartbeat 1");
            assert!(may_shrink_after(&current, "1,2"), "{current}");
        }
    }
}

#[test]
fn a_new_controller_delays_no_shrink_that_keeps_the_minimum() {
    assert!(may_shrink_after("resign; elect", "1,2"));
}

#[test]
fn an_unchanged_minimum_delays_no_shrink() {
    for events in [
        "alter-configs broker: min.insync.replicas=2",
        "alter-configs topic:u min.insync.replicas=3",
        "create v assign=1:2:3 min.insync.replicas=3",
    ] {
        assert!(may_shrink_after(events, "1"), "{events}");
    }
}
