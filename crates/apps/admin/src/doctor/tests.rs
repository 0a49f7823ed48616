use std::collections::BTreeMap;

use milena_base::{BrokerId, ErrorCode, TopicPartition, Uuid};
use milena_client::{Address, Error};
use milena_protocol::describe_log_dirs_response::{ExporterProblem, IgnoredConfig};

use super::*;
use crate::fixtures::{self, config};
use crate::reassignments::Reassignment;
use crate::snapshot::{Broker, LoadFailure, LogDir, RemoteFailure, ReplicaState, StoredReplica};

const ALL: &[i32] = &[1, 2, 3];

/// Healthy nodes that are both brokers and controllers.
fn cluster(nodes: i32) -> Snapshot {
    let dir = LogDir {
        path: "/data".into(),
        total_bytes: Some(100 << 30),
        usable_bytes: Some(50 << 30),
        ..LogDir::default()
    };
    let mut snapshot = fixtures::cluster(nodes);
    for broker in snapshot.brokers.values_mut() {
        broker.log_dirs = Ok(vec![dir.clone()]);
    }
    snapshot
}

/// Adds a topic with one partition, led by its first in-sync replica.
fn add_topic(
    snapshot: &mut Snapshot,
    name: &str,
    replicas: &[i32],
    isr: &[i32],
    min_isr: &'static str,
) {
    let topic = fixtures::topic(vec![fixtures::partition(replicas, isr)], min_isr);
    snapshot.topics.insert(name.into(), topic);
}

fn broker(snapshot: &mut Snapshot, id: i32) -> &mut Broker {
    snapshot.brokers.get_mut(&BrokerId(id)).unwrap()
}

fn dir(snapshot: &mut Snapshot, id: i32) -> &mut LogDir {
    &mut broker(snapshot, id).log_dirs.as_mut().unwrap()[0]
}

fn run_checks(snapshot: &Snapshot) -> Report {
    let mut report = Report::default();
    check(
        snapshot,
        &|tool, arguments| format!("{tool} {arguments}"),
        &mut report,
    );
    report
}

fn check_safe_to_stop(snapshot: &Snapshot, node: i32) -> Report {
    let mut report = Report::default();
    safe_to_stop(snapshot, BrokerId(node), &mut report);
    report
}

#[track_caller]
fn assert_findings(report: &Report, prefixes: &[&str]) {
    let matches = |(finding, prefix): (&Finding, &&str)| finding.message.starts_with(prefix);
    let all_match = report.findings.iter().zip(prefixes).all(matches);
    assert!(
        all_match && report.findings.len() == prefixes.len(),
        "{report:#?}"
    );
}

#[test]
fn a_backup_is_healthy_only_if_it_is_recent_and_every_broker_writes_its_part() {
    let mut snapshot = cluster(3);
    for id in [2, 3] {
        let interval = config("remote.storage.backup.interval.ms", "60000");
        broker(&mut snapshot, id).configs = Ok(interval);
    }
    assert_findings(&run_checks(&snapshot), &["Broker 1 writes no backups"]);
    broker(&mut snapshot, 1).configs = broker(&mut snapshot, 2).configs.clone();
    assert_eq!(run_checks(&snapshot).unchecked[0].check, "backups");
    broker(&mut snapshot, 1).backup.age_ms = Some(300_000);
    let old = "There has been no complete backup for 300 s";
    assert_findings(&run_checks(&snapshot), &[old]);
    broker(&mut snapshot, 2).backup.age_ms = Some(100_000);
    assert!(run_checks(&snapshot).is_healthy());
    broker(&mut snapshot, 3).backup.second_writer = Some("a copy".into());
    assert_findings(
        &run_checks(&snapshot),
        &["Remote storage has a second writer"],
    );
}

#[test]
fn a_failed_load_is_a_problem_with_the_remedy_of_its_broker() {
    let mut snapshot = cluster(3);
    add_topic(&mut snapshot, "__consumer_offsets", ALL, ALL, "2");
    dir(&mut snapshot, 1).replicas.push(StoredReplica {
        partition: TopicPartition::new("__consumer_offsets", 0),
        load_failure: Some(LoadFailure {
            cause: "a file is damaged".into(),
            remedy: "Stop broker 1.".into(),
        }),
        ..StoredReplica::default()
    });

    let report = run_checks(&snapshot);
    assert_findings(&report, &["Broker 1 cannot load __consumer_offsets-0"]);
    assert_eq!(report.findings[0].remedy, "Stop broker 1.");
    assert!(!report.is_healthy());
}

#[test]
fn stray_logs_are_a_problem_after_a_recovery() {
    let mut snapshot = cluster(3);
    dir(&mut snapshot, 2).strays = 2;
    assert_findings(&run_checks(&snapshot), &["No topic claims 2 directories"]);
    assert!(run_checks(&snapshot).is_healthy());
    snapshot.quorum.as_mut().unwrap().leader_epoch = 10_000_005;
    assert!(!run_checks(&snapshot).is_healthy());
}

#[test]
fn a_missing_part_is_never_healthy() {
    assert!(run_checks(&cluster(3)).is_healthy());
    fn denied<T>() -> Result<T, Error> {
        Err(Error::refused(ErrorCode::ClusterAuthorizationFailed, None))
    }
    let losses: [fn(&mut Snapshot); 6] = [
        |s| s.quorum = denied(),
        |s| s.reassignments = denied(),
        |s| broker(s, 1).log_dirs = denied(),
        |s| broker(s, 1).configs = denied(),
        |s| dir(s, 1).total_bytes = None,
        |s| dir(s, 1).replicas.push(StoredReplica::default()),
    ];
    for lose in losses {
        let mut snapshot = cluster(3);
        lose(&mut snapshot);
        let report = run_checks(&snapshot);
        assert_findings(&report, &[]);
        assert!(!report.is_healthy());
        assert_ne!(report.summary(), "No problems found");
    }
}

#[test]
fn replicas_that_share_a_rack_needlessly_are_reported() {
    let mut snapshot = cluster(5);
    add_topic(&mut snapshot, "spread", &[1, 2, 3], &[1, 2, 3], "2");
    add_topic(&mut snapshot, "exposed", &[2, 1, 4], &[2, 1, 4], "2");
    add_topic(&mut snapshot, "crowded", &[3, 2, 5], &[3, 2, 5], "1");
    assert_findings(&run_checks(&snapshot), &[]);
    for id in 1..=5 {
        broker(&mut snapshot, id).rack = Some(format!("rack-{}", id % 3));
    }
    let report = run_checks(&snapshot);
    assert_findings(
        &report,
        &[
            "1 partition (exposed-0) has so many",
            "1 partition (crowded-0) has several",
        ],
    );
    assert_eq!(report.count(Level::Problem), 1);
    broker(&mut snapshot, 4).rack = None;
    assert_findings(
        &run_checks(&snapshot),
        &["Broker 4 has no rack", "1 partition (crowded-0)"],
    );
}

#[test]
fn each_partition_is_reported_under_its_most_severe_state() {
    let mut snapshot = cluster(3);
    add_topic(&mut snapshot, "a", ALL, &[], "1");
    add_topic(&mut snapshot, "b", ALL, &[1], "2");
    add_topic(&mut snapshot, "c", ALL, &[1], "1");
    add_topic(&mut snapshot, "d", ALL, &[1, 2], "2");
    add_topic(&mut snapshot, "capped", &[1, 2], &[1, 2], "3");
    let expected = [
        "1 partition (a-0) has no leader",
        "1 partition (b-0) has fewer in-sync replicas",
        "1 partition (c-0) has only one in-sync replica",
        "1 partition (d-0) has replicas that are not in sync",
    ];
    assert_findings(&run_checks(&snapshot), &expected);
}

#[test]
fn a_reassignment_is_a_problem_only_if_its_target_is_offline() {
    let mut snapshot = cluster(3);
    add_topic(&mut snapshot, "t", ALL, &[1, 2], "2");
    let ongoing = Reassignment {
        replicas: BrokerId::from_wire(ALL),
        adding: vec![BrokerId(3)],
        removing: Vec::new(),
    };
    snapshot.reassignments = Ok(BTreeMap::from([(TopicPartition::new("t", 0), ongoing)]));
    assert!(run_checks(&snapshot).is_healthy());
    broker(&mut snapshot, 3).is_fenced = true;
    let expected = [
        "Broker 3 is fenced",
        "1 partition (t-0) has a reassignment to broker 3",
    ];
    assert_findings(&run_checks(&snapshot), &expected);
}

#[test]
fn a_reassignment_that_has_caught_up_waits_for_the_remaining_replicas() {
    let mut snapshot = cluster(3);
    add_topic(&mut snapshot, "t", ALL, &[1, 3], "2");
    let ongoing = Reassignment {
        replicas: BrokerId::from_wire(ALL),
        adding: vec![BrokerId(3)],
        removing: vec![BrokerId(1)],
    };
    snapshot.reassignments = Ok(BTreeMap::from([(TopicPartition::new("t", 0), ongoing)]));
    let report = format!("{:?}", run_checks(&snapshot));
    assert!(
        report.contains("waits until more of the remaining"),
        "{report}"
    );
}

#[test]
fn voters_are_lagging_offline_or_replaced() {
    assert_findings(&run_checks(&cluster(2)), &["The cluster has 2 controllers"]);
    let mut snapshot = cluster(3);
    let quorum = snapshot.quorum.as_mut().unwrap();
    let replacement = ReplicaState {
        replica_directory_id: Uuid([2; 16]),
        ..quorum.voters[2].clone()
    };
    quorum.voters[2].last_caught_up_timestamp = -1;
    assert_findings(&run_checks(&snapshot), &["Controller 3 has not caught up"]);
    snapshot.quorum.as_mut().unwrap().voters[2].last_fetch_timestamp = -1;
    assert_findings(&run_checks(&snapshot), &["Controller 3 is offline"]);
    snapshot
        .quorum
        .as_mut()
        .unwrap()
        .observers
        .push(replacement);
    assert_findings(
        &run_checks(&snapshot),
        &["Controller 3 is running with a new metadata directory"],
    );
}

#[test]
fn disks_addresses_and_replication_factors_are_checked() {
    let mut snapshot = cluster(3);
    dir(&mut snapshot, 1).error = Some(Error::refused(ErrorCode::KafkaStorageError, None));
    dir(&mut snapshot, 2).usable_bytes = Some(2 << 30);
    dir(&mut snapshot, 3).usable_bytes = Some(10 << 30);
    broker(&mut snapshot, 2).address = Address::new("kafka1", 9092);
    broker(&mut snapshot, 3).configs = Ok(config("offsets.topic.replication.factor", "4"));
    let expected = [
        "Brokers 1, 2 all advertise kafka1:9092",
        "A replication factor exceeds the number of brokers (3)",
        "The log directory /data of broker 1 is offline",
        "Almost no disk space is left in /data of broker 2 (2.0 GiB, 2 % free)",
        "Little disk space is left in /data of broker 3",
    ];
    assert_findings(&run_checks(&snapshot), &expected);
}

#[test]
fn a_lowered_factor_is_reported_once_more_brokers_join() {
    for (brokers, expected) in [
        (1, &[][..]),
        (3, &["Internal topics will be created with one replica"]),
    ] {
        let mut snapshot = cluster(brokers);
        broker(&mut snapshot, 1).configs = Ok(config("offsets.topic.replication.factor", "1"));
        assert_findings(&run_checks(&snapshot), expected);
    }
}

#[test]
fn a_timeout_is_no_reason_to_recover_the_quorum() {
    let mut snapshot = cluster(3);
    snapshot.quorum = Err(Error::NoResponse {
        peer: "broker 1".into(),
        api: "DescribeQuorum",
        after: std::time::Duration::from_secs(3),
    });
    let report = format!("{:?}", check_safe_to_stop(&snapshot, 1));
    assert!(report.contains("No active controller responds"), "{report}");
    assert!(!report.contains("recover-quorum"), "{report}");
}

#[test]
fn a_node_is_safe_to_stop_only_if_partitions_and_quorum_survive() {
    let mut snapshot = cluster(3);
    add_topic(&mut snapshot, "t", ALL, ALL, "2");
    assert!(check_safe_to_stop(&snapshot, 1).is_healthy());
    assert!(
        !check_safe_to_stop(&snapshot, 9).is_healthy(),
        "an unknown node"
    );
    // Node 3 has died, and the controller has not noticed yet.
    broker(&mut snapshot, 3).connectivity = Err(Error::NotKnown("refused".into()));
    add_topic(&mut snapshot, "single", &[1], &[1], "2");
    let expected = [
        "Without node 1, the quorum would have 1 available controller and needs 2",
        "1 partition (single-0) has no other in-sync replica",
        "1 partition (t-0) has too few other in-sync replicas",
    ];
    assert_findings(&check_safe_to_stop(&snapshot, 1), &expected);
}

#[test]
fn no_other_broker_is_safe_to_stop_while_one_awaits_its_peers() {
    let mut snapshot = cluster(3);
    broker(&mut snapshot, 2).awaits_peers = true;
    assert_findings(
        &check_safe_to_stop(&snapshot, 1),
        &["Broker 2 has just started"],
    );
    assert!(check_safe_to_stop(&snapshot, 2).is_healthy());
}

#[test]
fn the_partitions_of_a_broker_without_the_clients_listener_are_checked() {
    let mut snapshot = cluster(3);
    snapshot.brokers.remove(&BrokerId(3));
    assert!(
        check_safe_to_stop(&snapshot, 3).is_healthy(),
        "only a controller"
    );
    add_topic(&mut snapshot, "t", ALL, &[3], "1");
    let expected = ["1 partition (t-0) has no other in-sync replica"];
    assert_findings(&check_safe_to_stop(&snapshot, 3), &expected);
}

#[test]
fn long_lists_are_abbreviated() {
    assert_eq!(abbreviated([1, 2, 3, 4]), "1, 2, 3, 4");
    assert_eq!(abbreviated(1..=9), "1, 2, 3 and 6 more");
}

#[test]
fn the_bucket_is_not_blamed_for_a_corrupt_local_batch() {
    let mut snapshot = cluster(1);
    broker(&mut snapshot, 1).remote_failure = Some(RemoteFailure {
        duration_ms: 0,
        last_error: "t-0: cannot read the local segment: the batch at position 0 is corrupt".into(),
    });
    let report = format!("{:?}", run_checks(&snapshot).findings);
    assert!(report.contains("broker's disk") && !report.contains("Check the bucket"));
}

#[test]
fn a_failing_store_and_disabled_deletion_are_reported() {
    let mut snapshot = cluster(3);
    for id in [1, 3] {
        broker(&mut snapshot, id).remote_failure = Some(RemoteFailure {
            duration_ms: id as u64 * 1000,
            last_error: format!("Error {id}"),
        });
    }
    broker(&mut snapshot, 1).configs = Ok(config("remote.storage.read.only", "true"));
    broker(&mut snapshot, 2).configs = Ok(config("remote.storage.deletion.enable", "FALSE"));
    let expected = [
        "Remote storage has been failing on broker 1, 3 for 3 s. Error 3.",
        "remote.storage.read.only is true on broker 1:",
        "remote.storage.deletion.enable is false on broker 2:",
    ];
    for id in 1..=3 {
        let configs = broker(&mut snapshot, id).configs.as_mut().unwrap();
        let url = config("remote.storage.url", "file:///bucket");
        add(configs, &url);
    }
    let report = run_checks(&snapshot);
    assert_findings(&report, &expected);
    assert_eq!(report.count(Level::Problem), 1);
    assert!(
        report.findings[2]
            .remedy
            .contains("--entity-default --add-config remote.storage.deletion.enable=true")
    );
}

#[test]
fn every_loss_is_listed_and_only_a_recent_one_is_a_problem() {
    let mut snapshot = cluster(3);
    let lost = |partition, offsets| (TopicPartition::new("orders", partition), offsets);
    broker(&mut snapshot, 1).backup.lost_logs = (0..30).map(|it| lost(it, 0..5)).collect();
    broker(&mut snapshot, 2).backup.lost_logs = vec![lost(29, 8..8)];
    let report = run_checks(&snapshot);
    assert_findings(&report, &["Topic orders has lost records"]);
    let end = "orders-29 (offsets 0 to 4), orders-29 (after offset 7).";
    assert!(report.findings[0].message.ends_with(end), "{report:?}");
    assert_eq!(report.count(Level::Problem), 0);
    broker(&mut snapshot, 2).remote_failure = Some(RemoteFailure {
        duration_ms: 0,
        last_error: "The leader of orders-29 had an empty log".into(),
    });
    assert_eq!(run_checks(&snapshot).count(Level::Problem), 1);
    broker(&mut snapshot, 2).remote_failure = Some(RemoteFailure {
        duration_ms: 0,
        last_error: "The object store failed: timed out".into(),
    });
    let report = run_checks(&snapshot);
    assert_eq!(report.count(Level::Problem), 1);
    let problem = &report.by_level()[0].message;
    assert!(problem.starts_with("Remote storage has been"), "{problem}");
    broker(&mut snapshot, 2).backup.has_recent_loss = true;
    assert_eq!(run_checks(&snapshot).count(Level::Problem), 2);
}

#[test]
fn uploads_are_healthy_only_if_the_leader_reports_a_small_or_intended_lag() {
    let report_with = |pending_upload_bytes, key, value| {
        let mut snapshot = cluster(3);
        add_topic(&mut snapshot, "t", ALL, ALL, "2");
        let configs = snapshot
            .topics
            .get_mut("t")
            .unwrap()
            .configs
            .as_mut()
            .unwrap();
        add(configs, &config("remote.storage.enable", "true"));
        add(configs, &config(key, value));
        dir(&mut snapshot, 1).replicas.push(StoredReplica {
            partition: TopicPartition::new("t", 0),
            pending_upload_bytes,
            ..StoredReplica::default()
        });
        run_checks(&snapshot)
    };
    let apache_kafka = report_with(None, "segment.bytes", "1073741824");
    assert!(!apache_kafka.is_healthy());
    assert_eq!(apache_kafka.unchecked[0].check, "remote storage");
    let lagging = report_with(Some(4 << 30), "segment.bytes", "1073741824");
    assert_findings(
        &lagging,
        &["1 partition (t-0) has more than 3 segments that wait"],
    );
    for (key, value) in [
        ("segment.bytes", "2000000000"),
        ("remote.log.copy.disable", "true"),
        ("remote.copy.lag.ms", "-1"),
    ] {
        let report = report_with(Some(4 << 30), key, value);
        assert_findings(&report, &[]);
        assert!(report.is_healthy());
    }
}

#[test]
fn many_remote_segments_or_a_large_metadata_topic_get_advice_that_names_the_key() {
    const KEY: &str = "remote.storage.upload.max.age.ms";
    let report_with = |segments, bytes, age_ms| {
        let mut snapshot = cluster(3);
        add_topic(&mut snapshot, "__remote_log_metadata", ALL, ALL, "2");
        for id in 1..=3 {
            broker(&mut snapshot, id).remote_segments = segments;
            broker(&mut snapshot, id).configs = Ok(config(KEY, age_ms));
            dir(&mut snapshot, id).replicas.push(StoredReplica {
                partition: TopicPartition::new("__remote_log_metadata", 0),
                bytes,
                ..StoredReplica::default()
            });
        }
        run_checks(&snapshot)
    };
    assert_findings(&report_with(199_999, 1_000 << 20, "3600000"), &[]);
    assert_findings(&report_with(876_000, 0, "21600000"), &[]);
    assert_findings(
        &report_with(9, 1 << 30, "3600000"),
        &["The cluster has 9 remote"],
    );
    let report = report_with(876_000, 0, "3600000");
    let message = "The cluster has 876000 remote segments. Their metadata takes about 100 MiB";
    assert_findings(&report, &[message]);
    assert!(report.is_healthy() && format!("{report:?}").contains(&format!("{KEY}=21600000")));
}

#[test]
fn stuck_threads_are_a_problem() {
    let mut snapshot = cluster(3);
    broker(&mut snapshot, 2).stuck_threads = Some("groups: in JoinGroup for 41.000 s".into());
    let report = format!("{:?}", run_checks(&snapshot).findings);
    assert!(report.contains("Broker 2 has threads that make no progress (groups: in JoinGroup"));
}

#[test]
fn brokers_with_the_same_exporter_problem_share_a_finding() {
    let mut snapshot = cluster(3);
    for id in [1, 3] {
        broker(&mut snapshot, id).exporter_problems = vec![ExporterProblem {
            description: "a.yml: rule 1 is ignored".into(),
            is_serving: true,
        }];
    }
    let findings = run_checks(&snapshot).findings;
    let messages = Vec::from_iter(findings.iter().map(|it| it.message.as_str()));
    assert_eq!(
        messages,
        ["The JMX exporter of brokers 1, 3: a.yml: rule 1 is ignored."]
    );
}

#[test]
fn an_ignored_config_is_a_problem_if_it_suspends_a_deletion() {
    let mut snapshot = cluster(3);
    let retention = IgnoredConfig {
        name: "log.retention.ms".into(),
        suspends_deletion: true,
        reason: Some("it is 0".into()),
        ..IgnoredConfig::default()
    };
    let cordon = IgnoredConfig {
        name: "cordoned.log.dirs".into(),
        is_per_broker: true,
        ..IgnoredConfig::default()
    };
    broker(&mut snapshot, 1).ignored_configs = vec![retention.clone()];
    broker(&mut snapshot, 3).ignored_configs = vec![retention, cordon];

    let findings = run_checks(&snapshot).findings;
    let levels = Vec::from_iter(findings.iter().map(|finding| finding.level));
    assert_eq!(levels, [Level::Problem, Level::Advice]);
    let [retention, cordon] = [0, 1].map(|index| format!("{:?}", findings[index]));
    assert!(
        retention.contains("Brokers 1, 3 ignore the dynamic config log.retention.ms: it is 0.")
    );
    assert!(retention.contains("--entity-default --add-config log.retention.ms=VALUE"));
    assert!(cordon.contains("--entity-name 3 --add-config cordoned.log.dirs=VALUE"));
}

#[test]
fn memory_near_the_budget_is_advice_and_then_a_problem() {
    let mut snapshot = cluster(3);
    for (id, mib) in [(2, 210), (3, 240)] {
        let memory = &mut broker(&mut snapshot, id).memory;
        memory.budget_bytes = 256 << 20;
        memory.resident_bytes = mib << 20;
        memory.is_near_budget = true;
    }
    let findings = run_checks(&snapshot).findings;
    let levels = Vec::from_iter(findings.iter().map(|finding| finding.level));
    assert_eq!(levels, [Level::Advice, Level::Problem]);
}

#[test]
fn very_many_groups_are_reported_only_while_their_metrics_are_exported() {
    let mut snapshot = cluster(3);
    for (id, groups, exports_groups) in [(1, 500, true), (2, 50_000, true), (3, 50_000, false)] {
        let memory = &mut broker(&mut snapshot, id).memory;
        memory.groups = groups;
        memory.offsets = groups;
        memory.exports_groups = exports_groups;
    }
    let [finding] = &run_checks(&snapshot).findings[..] else {
        panic!("only broker 2 is reported");
    };
    let expected = "The metrics of broker 2 have about 500000 series for 50000 groups.";
    assert_eq!(finding.message, expected);
    assert!(finding.remedy.contains("metrics.exclude"));
}

#[test]
fn a_wait_for_memory_is_a_problem_if_it_is_long() {
    let mut snapshot = cluster(3);
    broker(&mut snapshot, 2).memory_wait_ms = 1200;
    broker(&mut snapshot, 3).memory_wait_ms = 10_000;
    let findings = run_checks(&snapshot).findings;
    let levels = Vec::from_iter(findings.iter().map(|it| it.level));
    assert_eq!(levels, [Level::Advice, Level::Problem]);
    assert_eq!(
        findings[1].message,
        "Large requests to broker 3 have recently waited for memory, for up to 10 s."
    );
}

#[test]
fn a_pool_that_refuses_members_is_a_problem() {
    use milena_protocol::describe_log_dirs_response::RefusingPool;
    let pool = |name: &'static str, group: Option<&'static str>| RefusingPool {
        name: name.into(),
        refusals: 3,
        used_bytes: 56 << 20,
        limit_bytes: 64 << 20,
        holder_kind: "group".into(),
        largest_holder: group.map(Into::into),
        largest_holder_bytes: 2 << 20,
    };
    let mut snapshot = cluster(3);
    broker(&mut snapshot, 2).refusing_pools = vec![
        pool("client_metrics", None),
        pool("classic_members", Some("sink")),
    ];
    let findings = run_checks(&snapshot).findings;
    let levels = Vec::from_iter(findings.iter().map(|it| it.level));
    assert_eq!(levels, [Level::Advice, Level::Problem]);
    assert_eq!(
        findings[1].message,
        "Broker 2 has recently refused 3 requests, because its memory pool classic_members held 56 of 64 MiB. Its \
         largest holder was the group 'sink' with 2048 KiB."
    );
}

#[test]
fn held_tombstones_are_reported_with_the_replica_that_they_wait_for() {
    let mut snapshot = cluster(3);
    add_topic(&mut snapshot, "t", ALL, &[1, 2], "2");
    for broker in [1, 2] {
        dir(&mut snapshot, broker).replicas.push(StoredReplica {
            partition: TopicPartition::new("t", 0),
            held_tombstones: 7,
            ..StoredReplica::default()
        });
    }
    let mut findings = run_checks(&snapshot).findings.into_iter();
    let finding = findings.find(|it| it.check == "compaction").unwrap();
    assert_eq!(
        finding.message,
        "1 partition (t-0) has 7 expired tombstones or markers that compaction keeps until broker 3 is in sync."
    );
}

#[test]
fn a_demotion_is_reported_with_its_evidence() {
    let demotion = |cause: &'static str, is_enforced| crate::snapshot::DemotedBroker {
        broker_id: 1,
        cause: cause.into(),
        evidence: "its disk is full".into(),
        is_enforced,
    };
    let mut snapshot = cluster(3);
    add_topic(&mut snapshot, "t", &[2, 1, 3], &[2, 1, 3], "2");
    for (demotion, message) in [
        (
            demotion("full-disk", true),
            "Broker 1 is demoted, because its disk is full.",
        ),
        (
            demotion("full-disk", false),
            "Broker 1 may be delaying writes, because its disk is full.",
        ),
        (
            demotion("manual", true),
            "Broker 1 is demoted for maintenance",
        ),
    ] {
        broker(&mut snapshot, 1).demotion = Some(demotion);
        assert_findings(&run_checks(&snapshot), &[message]);
    }
    // No election is recommended for the partitions that it has given up.
    add_topic(&mut snapshot, "t", &[1, 2, 3], &[2, 1, 3], "2");
    assert_findings(
        &run_checks(&snapshot),
        &["Broker 1 is demoted for maintenance"],
    );
}

fn add(configs: &mut Configs, more: &Configs) {
    std::sync::Arc::make_mut(&mut configs.0).extend(more.0.as_ref().clone());
}
