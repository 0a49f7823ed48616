//! The ACLs of the versions that a topic's schema refers to.

use milena_registry::rest::{Operation, Request, Resource, handle};

use super::Registry;

const TO_UNIT: &str = r#""references":[{"name":"R","subject":"unit","version":1}]"#;
const TO_MONEY: &str = r#""references":[{"name":"M","subject":"money","version":1}]"#;

fn expand(script: &str) -> String {
    script
        .replace("TO_UNIT", TO_UNIT)
        .replace("TO_MONEY", TO_MONEY)
}

/// `orders-value` refers to `money`, which refers to the first of two versions of `unit`.
fn registry() -> Registry {
    let mut registry = Registry::default();
    registry.check(&expand(
        r#"
        POST /subjects/unit/versions {$empty} => {"version":1,"id":1,..
        POST /subjects/unit/versions {$default} => {"version":2,"id":2,..
        POST /subjects/money/versions {$user,TO_UNIT} => {"version":1,"id":3,..
        POST /subjects/orders-value/versions {$int,TO_MONEY} => {"version":1,"id":4,..
    "#,
    ));
    registry
}

fn producer(operation: Operation, resource: Resource<'_>) -> bool {
    resource == Resource::Topic("orders") && operation != Operation::Alter
}

#[test]
fn a_topics_users_read_exactly_its_imports() {
    let mut registry = registry();
    registry.check_as(
        &producer,
        &expand(
            r#"
        GET /subjects/money/versions/latest => {"subject":"money",..
        GET /subjects/unit/versions/1?deleted=true => {"subject":"unit",..
        GET /subjects/unit/versions/1/schema => {"type":"record",..
        GET /schemas/ids/1 => {"guid":..
        GET /schemas/ids/4?format=resolved => {"guid":..
        POST /subjects/money {$user,TO_UNIT} => {"subject":"money","version":1,"id":3,..
        POST /subjects/money/versions {$user,TO_UNIT} => {"version":1,"id":3,..
        POST /subjects/unit/versions {$empty} => {"version":1,"id":1,..
        GET /subjects/unit/versions/2 => error 40301
        GET /subjects/unit/versions/latest => error 40301
        GET /schemas/ids/2 => error 40301
        GET /subjects/unit/versions => error 40301
        GET /subjects/unit/versions/1/referencedby => error 40301
        POST /compatibility/subjects/unit/versions {$empty} => error 40301
        DELETE /subjects/unit/versions/1 => error 40301
        GET /subjects => ["orders-value"]
    "#,
        ),
    );
    assert_eq!(registry.topic.len(), 4);

    let denied = "GET /subjects/unit/versions/1 => error 40301";
    registry.check_as(&|_, resource| resource == Resource::Topic("other"), denied);
    registry.check("DELETE /subjects/orders-value => [1]");
    registry.check_as(&producer, denied);
}

#[test]
fn every_miss_gets_the_response_of_a_missing_subject() {
    let empty = Registry::default();
    let filled = registry();
    let hidden = registry().call("GET /schemas/ids/2");
    let other_id = registry()
        .call("GET /schemas/ids/1")
        .replacen('{', r#"{"id":2,"#, 1);
    for (method, path) in [
        ("POST", "/subjects/unit"),
        ("POST", "/subjects/unit/versions"),
        ("GET", "/subjects/unit/versions/2"),
        ("GET", "/subjects/unit/versions/3"),
    ] {
        for body in [
            hidden.as_str(),
            &other_id,
            r#"{"schema":"\"int\""}"#,
            r#"{"schema":"{"}"#,
            "{}",
            "{",
        ] {
            let request = Request {
                method,
                path,
                query: "",
                body: body.as_bytes(),
            };
            let outcome = handle(&filled.state, &request, &producer);
            assert_eq!(outcome, handle(&empty.state, &request, &producer));
            assert_eq!(outcome.response.status, 403);
            assert!(outcome.response.body.contains("'unit'"), "{outcome:?}");
        }
    }
}

#[test]
fn a_new_version_may_keep_references_but_not_add_any() {
    registry().check_as(&producer, &expand(r#"
        POST /subjects/orders-value/versions {$int,TO_MONEY} => {"version":1,..
        POST /compatibility/subjects/orders-value/versions {$long,TO_MONEY} => {"is_compatible":true}
        POST /subjects/orders-value/versions {$long,TO_MONEY} => {"version":2,..
        POST /subjects/orders-key/versions {$long,TO_MONEY} => error 40301
        POST /subjects/orders-value/versions {$long,TO_UNIT} => error 40301
        POST /subjects/orders-value/versions {$long,"references":[{"name":"R","subject":"unit","version":-1}]} => error 40301
        POST /subjects/orders-value/versions {$long,"references":[{"name":"M","subject":"money","version":9}]} => error 40301
    "#));
}

#[test]
fn the_subject_of_another_topic_keeps_its_acls() {
    for secret in ["secret-value", ":.linked:secret-value"] {
        let to_secret = TO_MONEY.replace("money", secret);
        let to_unit = TO_UNIT.replace("unit", ":.:unit");
        let mut registry = Registry::default();
        registry.check(&format!(
            r#"
            POST /subjects/unit/versions {{$empty}} => {{"version":1,..
            POST /subjects/{secret}/versions {{$user,{to_unit}}} => {{"version":1,..
            POST /subjects/orders-value/versions {{$int,{to_secret}}} => {{"version":1,..
        "#
        ));
        registry.check_as(
            &producer,
            &format!(
                "
            GET /subjects/{secret}/versions/1 => error 40301
            GET /subjects/unit/versions/1 => error 40301
            GET /subjects/orders-value/versions/1?format=resolved => error 40301
            POST /subjects/orders-value/versions {{$long,{to_secret}}} => error 40301
        "
            ),
        );
    }
}
