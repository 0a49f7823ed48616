//! What a failover depends on: cuts of group offsets, stored settings, and recorded gaps.

use milena_protocol::OffsetFetchRequest;

use super::*;

/// The group's offset in `t`.
fn committed(wire: &mut Wire, group: &'static str) -> Option<i64> {
    let request = OffsetFetchRequest {
        group_id: group.into(),
        topics: None,
        ..Default::default()
    };
    let response = wire.call(&request, 7);
    Some(response.topics.first()?.partitions[0].committed_offset)
}

pub fn wait_for_commit(target: &mut Wire, group: &'static str, offset: i64) {
    until("the offset is copied", || {
        (committed(target, group) == Some(offset)).then_some(())
    });
}

#[test]
fn offsets_wait_for_the_results_of_all_topics() {
    let pair = Pair::start(|dir, _| dir);
    let (mut source, mut target) = pair.wires();
    for topic in ["t", "results"] {
        source.create_topic(topic, 1, &[]);
    }
    write(&mut source, "t", "a b c");
    commit(&mut source, "g", 1);
    let mut mirror = pair.mirror("--standby");
    wait_for_commit(&mut target, "g", 1);
    pair.wait_for_status(0, "The last cut of the groups' offsets is");

    let mut producer = Producer::start(&pair.source, "txn", TV2, 600_000);
    producer.send_ok("results", "b");
    commit(&mut source, "g", 2);
    pair.wait_for_status(1, "the cut is held up by results-0: a transaction");
    assert_eq!(committed(&mut target, "g"), Some(1));

    // A cut of a topic that is gone can never complete. That of its successor cannot either, until it is mirrored.
    run(&pair.source, "kafka-topics", "--delete --topic results");
    wait_for_commit(&mut target, "g", 2);
    source.create_topic("results", 1, &[]);
    write(&mut source, "results", "c");
    commit(&mut source, "g", 3);
    commit(&mut source, "late", 3);
    pair.wait_for_status(1, "the cut is held up by results-0: it");
    pair.wait_for_status(1, "these groups have no cut yet: late");

    assert_contains(
        &pair.run("--promote --force", 1),
        "the source still serves t",
    );
    let without_source = |flags: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_milena"));
        command.args([
            "mirror",
            "--promote",
            "--force",
            "--to",
            &pair.target.address,
        ]);
        let output = command.args(flags).output().expect("the command runs");
        String::from_utf8([output.stdout, output.stderr].concat()).expect("text")
    };
    assert_contains(&without_source(&[]), "the source still serves t");
    mirror.kill();
    // The source's address leads to the target, which has the same cluster id.
    let output = without_source(&["--from", &pair.target.address]);
    assert_contains(
        &output,
        "these groups have no cut, and may start at their auto.offset.reset: late",
    );
    assert_eq!(
        [committed(&mut target, "g"), committed(&mut target, "late")],
        [Some(2), None]
    );
    assert_contains(
        &pair.run("--status --topics t", 1),
        "the standby no longer protects it",
    );
}

#[test]
fn a_reset_is_followed_after_a_restart_and_a_rerun_adds_missing_groups() {
    let pair = Pair::start(|dir, _| dir);
    let (mut source, mut target) = pair.wires();
    source.create_topic("t", 1, &[]);
    write(&mut source, "t", "a b c");
    for group in ["g", "other"] {
        commit(&mut source, group, 3);
    }
    let mut mirror = pair.mirror("--groups g");
    wait_for_commit(&mut target, "g", 3);
    pair.wait_for_status(0, "The last cut");
    mirror.kill();
    commit(&mut source, "g", 1);
    assert_contains(
        &pair.run("--promote --groups typo", 1),
        "--groups matches no group",
    );
    pair.run("--promote", 0);
    assert_eq!(
        [committed(&mut target, "g"), committed(&mut target, "other")],
        [Some(1), None]
    );
    commit(&mut target, "g", 0);
    pair.run("--promote --groups g,other", 0);
    assert_eq!(
        [committed(&mut target, "g"), committed(&mut target, "other")],
        [Some(0), Some(3)]
    );
}

#[test]
fn the_stored_settings_and_the_operators_configs_apply_without_flags() {
    let pair = Pair::start(|dir, _| dir);
    let (mut source, mut target) = pair.wires();
    for topic in ["t", "kept", "used"] {
        source.create_topic(topic, 1, &[("retention.ms", "3600000")]);
        write(&mut source, topic, "a b c");
    }
    target.create_topic("kept", 1, &[("retention.ms", "31536000000")]);
    target.create_topic("used", 1, &[]);
    write(&mut target, "used", "own");
    let configs = |topic: &str| {
        run(
            &pair.target,
            "kafka-configs",
            &format!("--describe --topic {topic}"),
        )
    };
    assert_contains(&pair.run("--standby", 1), "nothing was marked");
    assert!(!configs("kept").contains("mirror.source"));
    assert_contains(
        &pair.run("--dry-run --exclude used --replication-factor 2", 1),
        "Would not copy t",
    );

    let mut mirror = pair.mirror("--standby --exclude used");
    for topic in ["t", "kept"] {
        pair.wait_for_offset(topic, LATEST, 3);
    }
    mirror.kill();
    delete_records(&pair.source, &pair.dirs[0], 2);
    assert_eq!(
        source
            .alter_config(TOPIC_CONFIG, "t", "max.message.bytes", Some("5000"))
            .0,
        0
    );
    let mut mirror = pair.mirror("");
    mirror.wait_for("this runs as --standby --exclude 'used'", TIMEOUT);
    until("the config is copied", || {
        configs("t")
            .contains("max.message.bytes=5000")
            .then_some(())
    });
    pair.wait_for_status(0, "t 0 mirroring 3 3 0");
    mirror.kill();
    pair.wait_for_status(1, "no mirror is running for 2 topics");
    assert_eq!(target.list_offset("t", 0, EARLIEST).2, 0);

    let mirror = pair.mirror("--reconfigure --exclude used");
    pair.wait_for_offset("t", EARLIEST, 2);
    mirror.wait_for("kept: the target keeps retention.ms=31536000000", TIMEOUT);
    assert_contains(&configs("kept"), "retention.ms=31536000000");
}

#[test]
fn a_gap_is_recorded_and_blocks_a_promotion_only_while_a_group_is_before_it() {
    let pair = Pair::start(|dir, _| dir);
    let (mut source, mut target) = pair.wires();
    source.create_topic("t", 1, &[]);
    write(&mut source, "t", "a");
    commit(&mut source, "g", 1);
    let mut mirror = pair.mirror("--standby");
    pair.wait_for_offset("t", LATEST, 1);
    mirror.kill();
    write(&mut source, "t", "b c d");
    delete_records(&pair.source, &pair.dirs[0], 3);
    let mut mirror = pair.mirror("");
    pair.wait_for_offset("t", LATEST, 4);
    mirror.kill();
    let gap = "t-0 has a gap: the source deleted offsets 1 to 2 before they were copied";
    for command in ["--status", "--promote"] {
        assert_contains(
            &pair.run(command, 1),
            &format!("{gap}, and group g had not read them"),
        );
    }
    commit(&mut source, "g", 3);
    pair.run("--promote", 0);
    write(&mut target, "t", "e");
    assert_eq!(
        read(&pair.target, "t", 3),
        "Offset:0 a Offset:3 d Offset:4 e"
    );
}

#[test]
fn a_compacted_topic_stops_at_a_gap_but_not_at_deleted_markers() {
    let pair = Pair::start(|dir, _| dir);
    let (mut source, _) = pair.wires();
    source.create_topic("t", 1, &[]);
    let mut producer = Producer::start(&pair.source, "txn", TV2, 60_000);
    producer.send_ok("t", "a");
    assert_eq!(producer.end(true), 0);
    until("the marker is written", || {
        (source.log_end("t") == 2).then_some(())
    });
    let policy = Some("compact,delete");
    assert_eq!(
        source
            .alter_config(TOPIC_CONFIG, "t", "cleanup.policy", policy)
            .0,
        0
    );
    let mut mirror = pair.mirror("--standby");
    pair.wait_for_offset("t", LATEST, 1);
    let (_, mut target) = pair.wires();
    wait_for_commit(&mut target, "__milena_mirror", 1);
    mirror.kill();
    delete_records(&pair.source, &pair.dirs[0], 2);
    assert_contains(&pair.run("--dry-run", 0), "Would continue to copy t");
    write(&mut source, "t", "b");
    delete_records(&pair.source, &pair.dirs[0], 3);
    assert_contains(
        &pair.run("--promote", 1),
        "retention has overtaken the mirror",
    );
}

#[test]
fn a_group_is_not_reported_without_a_cut_once_its_offsets_are_copied() {
    let pair = Pair::start(|dir, _| dir);
    let (mut source, mut target) = pair.wires();
    source.create_topic("t", 1, &[]);
    write(&mut source, "t", "a b c");
    commit(&mut source, "g", 1);

    // A heartbeat reports the first cut before the source's groups are listed again.
    let _mirror = Process::start(&mut pair.command("--standby --sync-interval-ms 7000"));
    wait_for_commit(&mut target, "g", 1);
    pair.wait_for_status(0, "The last cut");

    let status = pair.run("--status", 0);
    assert!(!status.contains("no cut"), "{status}");
}

/// How often the node's offsets topic has the key of the group's offset in `t`. The ledger's errors can name the group too.
fn count_commits(dir: &NodeDir, group: &str) -> usize {
    let count = |index| {
        let path = format!("__consumer_offsets-{index}/{:020}.log", 0);
        let bytes = std::fs::read(dir.data().join(path)).expect("a segment");
        let key = format!("{group}\0\u{1}t");
        String::from_utf8_lossy(&bytes).matches(&key).count()
    };
    (0..3).map(count).sum()
}

#[test]
fn the_last_cut_is_committed_again_while_the_source_is_lost() {
    // No other test's node may get the lost source's port.
    let ports: [u16; 2] = free_ports();
    let pair = Pair::start(|dir, index| {
        let listeners = format!(
            "PLAINTEXT://127.0.0.1:{},CONTROLLER://127.0.0.1:0",
            ports[index]
        );
        dir.with("listeners", &listeners)
    });
    let (mut source, _) = pair.wires();
    source.create_topic("t", 1, &[]);
    write(&mut source, "t", "a b c");
    let groups = ["waiting-group", "moved-group"];
    for group in groups {
        commit(&mut source, group, 1);
    }
    let mut mirror = pair.mirror("--standby");
    pair.wait_for_status(0, "The last cut");
    let mut restart = pair.command("--sync-interval-ms 100");
    pair.source.kill();
    let counts = || groups.map(|group| count_commits(&pair.dirs[1], group));
    let wait_for_refreshes = || {
        let [waiting, _] = counts();
        until("the offset is committed twice more", || {
            (counts()[0] >= waiting + 2).then_some(())
        });
    };
    wait_for_refreshes();
    mirror.kill();
    // Otherwise a request that the killed mirror has sent could overwrite the next commit.
    pair.target.stop();
    let node = pair.dirs[1].start();
    let mut target = Wire::connect(&node.address);
    commit(&mut target, "moved-group", 2);
    let [_, moved] = counts();
    let _mirror = Process::start(&mut restart);
    wait_for_refreshes();
    assert_eq!(counts()[1], moved);
    let offsets = groups.map(|group| committed(&mut target, group));
    assert_eq!(offsets, [Some(1), Some(2)]);
}

/// Waits until the mirror has recorded the position of the only partition, and the commit of the only group.
fn wait_for_entry(target: &mut Wire, position: i64, commit: i64) {
    let request = OffsetFetchRequest {
        group_id: "__milena_mirror".into(),
        topics: None,
        ..Default::default()
    };
    until("the position is recorded", || {
        let response = target.call(&request, 7);
        let metadata = response.topics.first()?.partitions[0].metadata.clone()?;
        let entry: Value = serde_json::from_str(&metadata).expect("JSON");
        (entry["position"] == position && entry["commits"][0][1] == commit).then_some(())
    });
}

#[test]
fn a_limited_offset_follows_the_log_and_a_forced_promotion_closes_the_gap() {
    let pair = Pair::start(|dir, _| dir);
    let (mut source, mut target) = pair.wires();
    source.create_topic("t", 1, &[]);
    write(&mut source, "t", "a b c");
    commit(&mut source, "g", 3);
    delete_records(&pair.source, &pair.dirs[0], 3);
    let _mirror = pair.mirror("--standby");
    wait_for_commit(&mut target, "g", 0);
    write(&mut source, "t", "d");
    pair.wait_for_offset("t", EARLIEST, 3);
    assert_eq!(committed(&mut target, "g"), Some(3));

    let mut producer = Producer::start(&pair.source, "txn", TV2, 60_000);
    producer.send_ok("t", "aborted");
    assert_eq!(producer.end(false), 0);
    commit(&mut source, "g", 6);
    wait_for_entry(&mut target, 6, 4);
    assert_contains(
        &pair.run("--promote --force --abandon-source", 0),
        "t 0 6 6 0",
    );
    assert_eq!(committed(&mut target, "g"), Some(6));
    write(&mut target, "t", "e");
    assert_eq!(read(&pair.target, "t", 2), "Offset:3 d Offset:6 e");
    // A repetition does not count the producer's record as copied.
    assert_contains(&pair.run("--promote --force", 0), "t 0 6 - -");
}

#[test]
fn a_forced_promotion_ends_the_imports_of_a_killed_mirror() {
    let [from, to] = free_ports();
    let pair = Pair::start(|dir, index| with_registry(dir, [from, to][index]));
    let (mut source, _) = pair.wires();
    source.create_topic("t", 1, &[]);
    write(&mut source, "t", "a");
    let to_registry = format!("--to-registry http://127.0.0.1:{to}");
    let mut mirror = pair.mirror(&format!(
        "--from-registry http://127.0.0.1:{from} {to_registry}"
    ));
    pair.wait_for_offset("t", LATEST, 1);
    mirror.kill();
    import_schema(to, "Listed", 1, None);
    call(to, "PUT /mode/t-value", "", r#"{"mode": "IMPORT"}"#);
    call(to, "PUT /mode/t-key", "", r#"{"mode": "READONLY"}"#);

    let promote = "--promote --force --abandon-source";
    assert_contains(
        &pair.run(promote, 0),
        "repeat this command with --to-registry",
    );
    assert_contains(
        &pair.run(&format!("{promote} {to_registry}"), 0),
        "IMPORT of Listed, t-value",
    );
    assert_eq!(register(to, "t-value", "", "a")["id"], 2);
    assert_eq!(call(to, "GET /mode/t-key", "", "")["mode"], "READONLY");
}

#[test]
fn input_is_neither_deleted_nor_skipped_before_its_results_are_copied() {
    let pair = Pair::start(|dir, _| dir);
    let (mut source, mut target) = pair.wires();
    for topic in ["t", "results"] {
        source.create_topic(topic, 1, &[]);
    }
    write(&mut source, "t", "a b c");
    commit(&mut source, "g", 1);
    delete_records(&pair.source, &pair.dirs[0], 1);
    let mut mirror = pair.mirror("");
    pair.wait_for_offset("t", EARLIEST, 1);
    assert_eq!(committed(&mut target, "g"), Some(1));

    let mut producer = Producer::start(&pair.source, "txn", TV2, 600_000);
    producer.send_ok("results", "b");
    commit(&mut source, "g", 3);
    delete_records(&pair.source, &pair.dirs[0], 3);
    write(&mut source, "t", "d");
    pair.wait_for_status(1, "the cut is held up by results-0");
    assert_eq!(target.list_offset("t", 0, EARLIEST).2, 1);

    mirror.kill();
    pair.run("--promote --force --abandon-source", 0);
    assert_eq!(producer.end(true), 0);
    assert_contains(
        &pair.run("--promote --topics t", 1),
        "the promoted results-0 may lack records",
    );
    assert_eq!(committed(&mut target, "g"), Some(1));
    assert_contains(
        &pair.run("--promote --topics t --exclude results", 0),
        "Copied the offsets of group g",
    );
}

#[test]
fn settings_that_another_process_stores_apply_to_new_and_excluded_topics() {
    let pair = Pair::start(|dir, _| dir);
    let (mut source, mut target) = pair.wires();
    for topic in ["t", "scratch"] {
        source.create_topic(topic, 1, &[]);
    }
    write(&mut source, "t", "a b c");
    let wait_for_setting = |topic: &str, part: &str| {
        until(part, || {
            let configs = tool(
                &pair.target,
                "kafka-configs",
                &["--describe", "--topic", topic],
            );
            configs.1.contains(part).then_some(())
        });
    };
    let mut first = pair.mirror("");
    wait_for_setting("t", r#""standby":false"#);
    let mut once = pair.mirror("--standby");
    wait_for_setting("t", r#""standby":true"#);
    once.kill();
    source.create_topic("new", 1, &[]);
    wait_for_setting("new", r#""standby":true"#);
    first.kill();

    run(&pair.source, "kafka-topics", "--delete --topic scratch");
    source.create_topic("scratch", 1, &[]);
    write(&mut source, "scratch", "x");
    let mut once = pair.mirror("--reconfigure --standby --exclude scratch");
    wait_for_setting("t", r#""exclude":["scratch"]"#);
    once.kill();
    commit(&mut source, "g", 2);
    let _mirror = pair.mirror("");
    wait_for_commit(&mut target, "g", 2);
    pair.wait_for_status(0, "The last cut");
}

#[test]
fn groups_that_are_not_copied_are_named() {
    let pair = Pair::start(|dir, _| dir);
    let (mut source, mut target) = pair.wires();
    source.create_topic("t", 1, &[]);
    write(&mut source, "t", "a b c");
    commit(&mut source, "g", 1);
    let mut mirror = pair.mirror("--standby");
    pair.wait_for_status(0, "The last cut");
    mirror.kill();
    commit(&mut target, "g", 3);
    assert_contains(&pair.run("--dry-run", 1), "group g is further ahead in t-0");
    commit(&mut target, "g", 1);
    pair.run("--dry-run", 0);
    let registries = "--from-registry http://127.0.0.1:1 --to-registry http://127.0.0.1:1/";
    assert_contains(&pair.run(registries, 2), "are the same registry");

    commit(&mut source, "other", 2);
    let _mirror = pair.mirror("--groups g");
    pair.wait_for_status(1, "leaves out these groups: other.");
    pair.run("--status --groups g", 0);
    assert_contains(
        &pair.run("--promote --force --abandon-source", 0),
        "may start at their auto.offset.reset: other.",
    );
}
