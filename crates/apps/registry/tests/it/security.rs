//! The ACL rules.

use milena_registry::rest::{Operation, Resource};

use super::Registry;

#[test]
fn a_producer_of_one_topic_sees_only_its_subjects() {
    let mut registry = Registry::default();
    registry.check(
        r#"
        POST /subjects/secret-value/versions {$empty} => {"version":1,"id":1,..
        POST /subjects/secret-key/versions {$int} => {"version":1,"id":2,..
        POST /subjects/:.c:orders-value/versions {$text} => {"version":1,"id":1,..
        PUT /config/orders-key {"alias":"secret-key"} => {"alias":"secret-key"}
    "#,
    );
    let producer = |operation, resource: Resource<'_>| {
        resource == Resource::Topic("orders") && operation != Operation::Alter
    };
    registry.check_as(&producer, r#"
        GET /subjects/orders-value/versions/1 => error 40401
        GET /schemas/ids/1?subject=orders-value => error 40301
        GET /schemas/ids/2 => error 40301
        POST /subjects/orders-value/versions {$user,"references":[{"name":"R","subject":"secret-value","version":1}]} => error 40301
        POST /subjects/orders-value/versions {$int} => {"version":1,"id":2,..
        GET /schemas/ids/2/subjects => ["orders-value"]
        GET /schemas/ids/2?subject=secret-key => {"subject":"orders-value",..
        GET /subjects => ["orders-value"]
        GET /schemas?offset=1 => []
        GET /contexts => ["."]
        GET /subjects/orders-key/versions => error 40301
        GET /subjects/missing/versions => error 40301
        POST /subjects/orders/versions {$int} => error 40301
        POST /compatibility/subjects/secret-key/versions {$int} => error 40301
        DELETE /subjects/orders-value => error 40301
        PUT /config/orders-value {"compatibility":"NONE"} => error 40301
        GET /config => error 40301
    "#);
}

#[test]
fn forcing_an_incompatible_schema_needs_alter() {
    let mut registry = Registry::default();
    registry.check_as(
        &|operation, _| operation != Operation::Alter,
        r#"
        POST /subjects/orders-value/versions {$int} => {"version":1,..
        POST /subjects/orders-value/versions {$text} => error 40901
        POST /subjects/orders-value/versions?force=true {$text} => error 40301
    "#,
    );
    registry.check(r#"POST /subjects/orders-value/versions?force=true {$text} => {"version":2,.."#);
}

#[test]
fn the_owner_of_a_topic_cannot_choose_ids() {
    Registry::default().check_as(
        &|_, resource| resource == Resource::Topic("orders"),
        r#"
        PUT /mode/orders-value {"mode":"IMPORT"} => {"mode":"IMPORT"}
        POST /subjects/orders-value/versions {$int,"id":2147483647} => error 40301
    "#,
    );
}
