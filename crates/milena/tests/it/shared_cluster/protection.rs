//! Protection exists where an administrator expects it, or the tools report that it does not.

use super::*;
use crate::schema_registry::call;

const PROTECTED: &str = "topic.policy.protected.pattern";
const MANUAL: &str = include_str!("../../../../../docs/security/shared-cluster.md");

/// Returns the tool's standard error.
fn protect(node: &Node, pattern: &str) -> String {
    let line = format!("{CLUSTER} {PROTECTED}={pattern}");
    let (status, out, errors) = tool(node, "kafka-configs", &Vec::from_iter(line.split(' ')));
    assert_eq!(status, 0, "{errors}");
    assert_eq!(
        out,
        "Completed updating default config for brokers in the cluster.\n"
    );
    errors
}

fn set_from_file(node_dir: &NodeDir, node: &Node, text: &str) -> (i32, String) {
    let path = node_dir.path().join("policy.properties");
    fs::write(&path, text).expect("a file");
    try_run(
        node,
        &format!("kafka-configs {CLUSTER}-file {}", path.display()),
    )
}

fn expect_advice(node: &Node, text: &str) {
    let line = until(text, || {
        let report = try_run(node, "doctor").1;
        report
            .lines()
            .find(|line| line.contains(text))
            .map(str::to_owned)
    });
    assert!(line.starts_with("ADVICE"), "{line}");
}

#[test]
fn a_pattern_is_stored_as_written_and_its_matches_are_shown() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    for name in ["ledger-1", "ledger-2", "other"] {
        run(&node, &format!("kafka-topics --create --topic {name}"));
    }
    for name in ["ledger-2", "other"] {
        run(
            &node,
            &format!("kafka-configs --alter --topic {name} --add-config retention.on.full=true"),
        );
    }
    for pattern in ["[ledger-1,ledger-2]", "'ledger.*'", "ledger*"] {
        assert!(
            protect(&node, pattern).contains("matches 0 of 3 topics"),
            "{pattern}"
        );
    }
    expect_advice(&node, "ledger* matches no topic");
    for pattern in [
        "ledger-[0-9]+",
        "[a-z]+-[0-9]",
        r"[ledger-\d{1,3}]",
        "[ledger-[0-9]]",
    ] {
        let errors = protect(&node, pattern);
        assert!(
            errors.contains("matches 2 of 3 topics: ledger-1, ledger-2."),
            "{errors}"
        );
        assert!(
            errors.contains("retention.on.full=true: ledger-2."),
            "{errors}"
        );
        assert_eq!(
            errors.contains("outer brackets"),
            pattern.starts_with("[ledger")
        );
        assert!(
            try_run(&node, "kafka-topics --delete --topic ledger-1")
                .1
                .contains("is protected")
        );
    }
    expect_advice(&node, "retention.on.full=true: ledger-2.");

    let (status, output) = try_run(&node, &format!("kafka-configs {CLUSTER} {PROTECTED}=a,b"));
    assert!(status == 1 && output.contains("a|b"), "{output}");
    let (status, output) = set_from_file(&node_dir, &node, &format!(r"{PROTECTED}=ledger-\d+"));
    assert!(
        status == 1 && output.contains(r"Write ledger-\\d+"),
        "{output}"
    );
    let (status, output) = set_from_file(&node_dir, &node, &format!(r"{PROTECTED}=ledger-\\d+"));
    assert!(status == 0 && output.contains("matches 2 of 3"), "{output}");
}

#[test]
fn the_schemas_of_a_protected_topic_cannot_be_deleted_permanently() {
    let [port] = free_ports();
    let node_dir = with_registry(NodeDir::new(), port);
    let node = node_dir.start();
    let delete = |path: &str| call(port, &format!("DELETE /subjects/{path}"), "", "");
    let put = |path: &str, body| call(port, &format!("PUT {path}"), "", body);
    protect(&node, "ledger");
    for subject in [
        "ledger-key",
        "ledger-value",
        ":.team:ledger-value",
        "other-value",
    ] {
        assert_eq!(register(port, subject, "", "a")["id"], 1);
        assert_eq!(delete(subject), json!([1]));
    }
    assert_eq!(delete("other-value?permanent=true"), json!([1]));
    put("/config/short", r#"{"alias": "ledger-value"}"#);
    for response in [
        delete("ledger-key?permanent=true"),
        delete("ledger-value/versions/1?permanent=true"),
        delete(":.team:ledger-value?permanent=true"),
        delete("short?permanent=true"),
        put("/mode/ledger-value", r#"{"mode": "IMPORT"}"#),
        put("/mode", r#"{"mode": "IMPORT"}"#),
    ] {
        assert_eq!(response["error_code"], 42205, "{response}");
        assert!(
            response["message"]
                .to_string()
                .contains("ledger is protected"),
            "{response}"
        );
    }
    assert!(call(port, "GET /schemas/ids/1", "", "")["schema"].is_string());
    assert_eq!(register(port, "ledger-value", "", "a")["id"], 1);
    protect(&node, "other");
    assert_eq!(delete("ledger-key?permanent=true"), json!([1]));
}

/// The interop part `manual-policy` runs the programs that create such topics.
#[test]
fn the_patterns_of_the_manual_admit_the_topics_of_frameworks() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    let patterns = Vec::from_iter(MANUAL.lines().filter(|line| line.contains(".pattern=")));
    assert_eq!(set_from_file(&node_dir, &node, &patterns.join("\n")).0, 0);
    let mut wire = Wire::connect(&node.address);
    for name in [
        "payments.app-KTABLE-FK-JOIN-SUBSCRIPTION-REGISTRATION-0000000006-topic",
        "payments.app-join-subscription-response-topic",
        "payments.app-KSTREAM-AGGREGATE-STATE-STORE-0000000002-changelog",
        "payments.orders-retry-1000",
        "payments.orders.DLT",
        "dlq.payments.jobs",
        "connect-offsets",
    ] {
        assert_eq!(create(&mut wire, name), ErrorCode::None, "{name}");
    }
    assert_eq!(create(&mut wire, "other"), ErrorCode::PolicyViolation);
}
