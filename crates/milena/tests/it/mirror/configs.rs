//! The configs of promoted topics and of subjects.

use milena_client::configs::{Detail, describe_request};
use milena_config::ConfigSource;

use super::*;

#[test]
fn the_marks_of_a_promoted_topic_are_no_overrides() {
    let pair = Pair::start(|dir, _| dir);
    let (mut source, _) = pair.wires();
    source.create_topic("t", 1, &[("retention.ms", "86400000")]);
    write(&mut source, "t", "a");
    let _mirror = pair.mirror("");
    pair.wait_for_offset("t", LATEST, 1);
    let describe = || run(&pair.target, "kafka-topics", "--describe --topic t");
    assert_contains(&describe(), "mirror.started=true");
    pair.run("--promote", 0);
    assert_contains(&describe(), "retention.ms=86400000");
    assert!(!describe().contains("mirror."));

    let request = describe_request(TOPIC_CONFIG, &["t".into()], None, Detail::Value);
    let mut response = Wire::connect(&pair.target.address).call(&request, 4);
    let configs = response.results.remove(0).configs;
    let marks = configs.iter().filter(|it| it.name.starts_with("mirror."));
    assert_eq!(
        Vec::from_iter(marks.map(|it| it.config_source)),
        [ConfigSource::Default.id(); 5]
    );
}

/// Two clusters with the ports of their registries, and the flags that name those.
fn with_registries() -> (Pair, [u16; 2], String) {
    let [from, to] = free_ports();
    let pair = Pair::start(|dir, index| with_registry(dir, [from, to][index]));
    pair.wires().0.create_topic("t", 1, &[]);
    let flags =
        format!("--from-registry http://127.0.0.1:{from} --to-registry http://127.0.0.1:{to}");
    (pair, [from, to], flags)
}

fn set_config(port: u16, path: &str, config: Value) {
    let response = call(port, &format!("PUT /config{path}"), "", &config.to_string());
    assert!(response["error_code"].is_null(), "{response}");
}

fn wait_until_equal(ports: [u16; 2], path: &str) {
    until(path, || {
        let [source, target] = ports.map(|port| call(port, &format!("GET {path}"), "", ""));
        (source == target).then_some(())
    });
}

#[test]
fn the_configs_of_subjects_are_followed_and_global_ones_fill_those_that_are_unset() {
    let (pair, ports @ [from, to], flags) = with_registries();
    register(from, "s", "", "a");
    register(from, ":.team:s", "", "a");
    set_config(from, "", json!({"compatibility": "FULL_TRANSITIVE"}));
    set_config(from, "/:.team:", json!({"normalize": true}));
    set_config(to, "", json!({"compatibility": "BACKWARD"}));
    let _mirror = pair.mirror(&flags);
    for config in [
        json!({"normalize": true, "compatibilityGroup": "major"}),
        json!({"compatibilityGroup": null, "defaultMetadata": {"properties": {"owner": "shop"}}}),
    ] {
        set_config(from, "/s", config);
        wait_until_equal(ports, "/config/s");
    }
    register(from, "s", "", "b");
    wait_until_equal(ports, "/subjects/s/versions");
    call(from, "DELETE /config/s", "", "");
    wait_until_equal(ports, "/config/s");

    pair.wait_for_status(0, "global settings were not compared");
    wait_until_equal(ports, "/config/:.team:");
    let kept = "is FULL_TRANSITIVE in the source, but BACKWARD in the target";
    assert_contains(&pair.run(&format!("--status {flags}"), 0), kept);

    call(to, "DELETE /config", "", "");
    assert!(
        !pair
            .run(&format!("--promote {flags}"), 0)
            .contains("global")
    );
    assert_eq!(
        call(to, "GET /config", "", "")["compatibilityLevel"],
        "FULL_TRANSITIVE"
    );
}

#[test]
fn a_copied_global_config_follows_the_source_until_the_target_gets_its_own() {
    let (pair, ports @ [from, to], flags) = with_registries();
    set_config(
        from,
        "",
        json!({"compatibility": "NONE", "compatibilityGroup": "major"}),
    );
    let mut mirror = pair.mirror(&flags);
    wait_until_equal(ports, "/config");
    set_config(
        from,
        "",
        json!({"compatibility": "FORWARD", "compatibilityGroup": null}),
    );
    wait_until_equal(ports, "/config");
    mirror.kill();

    set_config(from, "", json!({"compatibility": "FULL"}));
    let _mirror = pair.mirror(&flags);
    wait_until_equal(ports, "/config");
    set_config(to, "", json!({"compatibility": "NONE"}));
    assert_contains(
        &pair.run(&format!("--promote {flags}"), 0),
        "is FULL in the source, but NONE in the target",
    );
}

#[test]
fn aliases_are_copied_with_the_versions_that_they_hide() {
    let (pair, ports @ [from, to], flags) = with_registries();
    for subject in ["early", "late", "new"] {
        register(from, subject, "", subject);
    }
    for path in ["/early", "/t-value"] {
        set_config(from, path, json!({"alias": "new"}));
    }
    let _mirror = pair.mirror(&flags);
    for path in ["/config/early", "/config/t-value"] {
        wait_until_equal(ports, path);
    }
    set_config(from, "/late", json!({"alias": "new"}));
    wait_until_equal(ports, "/config/late");
    call(from, "DELETE /config/early", "", "");
    register(from, "early", "", "again");
    wait_until_equal(ports, "/subjects/early/versions");
    pair.run(&format!("--promote {flags}"), 0);
    for (subject, id) in [("early", 1), ("late", 3), ("t-value", 3)] {
        let version = call(to, &format!("GET /subjects/{subject}/versions/1"), "", "");
        assert_eq!(version["id"], id, "{subject}");
    }
}

#[test]
fn a_config_that_only_the_target_has_is_kept() {
    let (pair, [from, to], flags) = with_registries();
    register(from, "s", "", "a");
    set_config(to, "/s", json!({"compatibility": "FULL"}));
    let output = pair.run(&format!("--promote {flags}"), 0);
    assert_eq!(
        call(to, "GET /config/s", "", "")["compatibilityLevel"],
        "FULL"
    );
    assert_contains(&output, "Subject s has a config only in the target");
}

#[test]
fn a_schema_that_cannot_be_parsed_is_copied_and_stops_no_records() {
    let (pair, [from, to], flags) = with_registries();
    let text = "edition = \"2023\"; message M {}";
    let body = json!({"id": 7, "schemaType": "PROTOBUF", "schema": text});
    call(from, "PUT /mode", "", r#"{"mode": "IMPORT"}"#);
    assert_eq!(
        call(from, "POST /subjects/s/versions", "", &body.to_string())["id"],
        7
    );
    write(&mut pair.wires().0, "t", "a");

    let _mirror = pair.mirror(&flags);
    pair.wait_for_offset("t", LATEST, 1);
    assert_eq!(call(to, "GET /schemas/ids/7", "", "")["schema"], text);
}
