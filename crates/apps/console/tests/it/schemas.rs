//! The pages of the schema registry, under the user's ACLs.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_client::ClientConfig;
use milena_console::SchemaSource;
use milena_registry::service::{ClusterUsers, Registry, Settings};

use crate::node::Node;
use crate::{admin_and_alice, allow_alice, start_sasl_node};

const SUBJECT_PATH: &str = "/schemas/orders-value";
const NEW_VERSION_PATH: &str = "/schemas/orders-value/new-version";

pub fn start_registry(node: &Node) -> Registry {
    let login = "org.apache.kafka.common.security.plain.PlainLoginModule required username=node password=node-pw;";
    let keys = [
        ("bootstrap.servers", &*node.address()),
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.jaas.config", login),
        ("schema.registry.listener", "127.0.0.1:0"),
    ];
    let keys = BTreeMap::from(keys.map(|(key, value)| (key.to_owned(), value.to_owned())));
    let client = ClientConfig::new(&keys).unwrap();
    let settings = Settings::new(&keys, &|_| None, client, "localhost").unwrap();
    Registry::start(settings, Arc::new(ClusterUsers::new(&keys).unwrap())).unwrap()
}

#[test]
fn schemas_are_tested_registered_and_configured_under_the_users_acls() {
    let mut node = start_sasl_node();
    let registry = start_registry(&node);
    node.restart_console(SchemaSource::new(&registry));
    let (admin, alice) = admin_and_alice(&node);
    admin.submit_with_token("/new-topic", &[("topic", "orders")]);
    for subject in ["orders-value", "secret-value"] {
        let page = admin.submit_with_token(
            "/new-schema",
            &[("subject", subject), ("schema", "\"int\"")],
        );
        page.assert_contains("was registered with id 1.");
    }
    allow_alice(&admin, "DESCRIBE", "orders");
    let listed = alice.get("/schemas").rows();
    assert_eq!(
        listed[1..],
        [["orders-value", "AVRO", "1", "1", "BACKWARD"]]
    );

    let (long_schema, string_schema) = (("schema", "\"long\""), ("schema", "\"string\""));
    let test_compatibility = |schema| {
        alice
            .submit_with_token(NEW_VERSION_PATH, &[schema, ("test", "yes")])
            .text
    };
    assert!(test_compatibility(long_schema).contains("The schema is compatible."));
    assert!(test_compatibility(string_schema).contains("The schema is not compatible."));
    let denied = alice.submit_with_token(NEW_VERSION_PATH, &[long_schema]);
    assert!(denied.status == 403 && denied.text.contains("&quot;long&quot;</textarea>"));
    let refused = admin.submit_with_token(NEW_VERSION_PATH, &[string_schema]);
    assert!(
        refused.status == 409 && !refused.text.contains("errorType"),
        "{}",
        refused.text
    );
    let invalid = admin.submit_with_token(NEW_VERSION_PATH, &[("schema", "\"lung\"")]);
    invalid.assert_contains("the type lung is not defined");

    allow_alice(&admin, "WRITE", "orders");
    for expected in ["was registered with id 2.", "already has this schema"] {
        let page = alice.submit_with_token(NEW_VERSION_PATH, &[long_schema]);
        page.assert_contains(expected);
    }
    for path in [SUBJECT_PATH, "/schemas"] {
        assert_eq!(
            alice.submit_with_token(path, &[("level", "NONE")]).status,
            403
        );
    }
    admin.submit_with_token(SUBJECT_PATH, &[("level", "NONE")]);
    admin.submit_with_token("/schemas", &[("level", "FULL")]);
    let listed = admin.get("/schemas");
    assert_eq!(listed.row("orders-value")[1..], ["AVRO", "2", "2", "NONE"]);
    assert_eq!(listed.row("secret-value")[4], "FULL");

    let flag = format!(" --schema-registry {}", registry.url);
    admin.get("/topics/orders/records").assert_contains(&flag);
    let form = admin.get("/topics/orders/new-record");
    form.assert_contains(&format!("{flag} --logical-types "));

    let deletion = admin.get("/schemas/orders-value/deletion");
    deletion.assert_contains("with 2 versions");
    assert_eq!(alice.confirm(&deletion, "orders-value").status, 403);
    assert_eq!(
        admin.confirm(&deletion, "orders-value").rows()[1..].concat()[0],
        "secret-value"
    );
}

#[test]
fn produce_starts_from_a_sample_that_the_schema_accepts() {
    let mut node = start_sasl_node();
    let registry = start_registry(&node);
    node.restart_console(SchemaSource::new(&registry));
    let (admin, _) = admin_and_alice(&node);
    let avro = r#"{"type": "record", "name": "Order", "fields": [
        {"name": "id", "type": {"type": "string", "logicalType": "uuid"}},
        {"name": "at", "type": {"type": "long", "logicalType": "timestamp-millis"}},
        {"name": "prices", "type": {"type": "map", "values": {"type": "bytes", "logicalType": "decimal", "precision": 5, "scale": 2}}},
        {"name": "parent", "type": ["null", "Order"]}, {"name": "weight", "type": "double"}]}"#;
    let protobuf = r#"syntax = "proto3"; message Order { Order parent = 1; repeated string tags = 2; double weight = 3; }"#;
    let json = r##"{"properties": {"weight": {"$ref": "#/$defs/kg"}}, "required": ["weight"], "$defs": {"kg": {"type": "number", "minimum": 1}}}"##;
    for (format, schema) in [("AVRO", avro), ("PROTOBUF", protobuf), ("JSON", json)] {
        let subject = format!("{format}-value");
        admin.submit_with_token("/new-topic", &[("topic", format)]);
        admin.submit_with_token(
            "/new-schema",
            &[("subject", &subject), ("type", format), ("schema", schema)],
        );
        let path = format!("/topics/{format}/new-record");
        let form = admin.get(&path).text;
        let (_, sample) = form
            .split_once("</textarea>")
            .unwrap()
            .0
            .rsplit_once('>')
            .unwrap();
        let sample = sample.replace("&quot;", "\"");
        assert!(sample.contains("\"weight\": "), "{format}: {sample}");
        let sent =
            admin.submit_with_token(&path, &[("value", &sample), ("value-subject", &subject)]);
        sent.assert_contains("The record was written");
    }
}

#[test]
fn zero_values_of_protobuf_are_shown() {
    let mut node = start_sasl_node();
    let registry = start_registry(&node);
    node.restart_console(SchemaSource::new(&registry));
    let (admin, _) = admin_and_alice(&node);
    admin.submit_with_token("/new-topic", &[("topic", "stock")]);
    let schema =
        r#"syntax = "proto3"; message Stock { int32 count = 1; optional int32 limit = 2; }"#;
    let subject = ("subject", "stock-value");
    admin.submit_with_token(
        "/new-schema",
        &[subject, ("type", "PROTOBUF"), ("schema", schema)],
    );
    let record = [
        ("value-subject", "stock-value"),
        ("value", "{\n\"count\": 0}"),
    ];
    let command = admin.submit_with_token("/topics/stock/new-record?command=yes", &record);
    assert!(
        command.text.ends_with(r#" <<< '{ "count": 0}'"#),
        "{}",
        command.text
    );
    admin.submit_with_token("/topics/stock/new-record", &record);
    let file = admin.get("/topics/stock/records.jsonl").text;
    assert!(file.contains(r#""value":"{\"count\":0}""#), "{file}");
}
