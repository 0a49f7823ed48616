//! The REST API.

use milena_registry::rest::{Request, handle};

use super::Registry;

#[test]
fn registers_and_reads() {
    Registry::default().check(r#"
        POST /subjects/a%2Fb/versions {$int, "unknown": 1} => {"version":1,"id":1,"guid":"..","schemaType":"AVRO","schema":"\"int\""}
        POST /subjects/a%2Fb/versions {$long} => {"version":2,"id":2,..
        POST /subjects/a%2Fb/versions {$int} => {"version":1,"id":1,..
        POST /subjects/a%2Fb/versions {$text} => error 40901
        POST /subjects/c/versions {$long} => {"version":1,"id":2,..
        POST /subjects/c {$long} => {"subject":"c","version":1,"id":2,..
        POST /subjects/c {$int} => error 40403
        POST /subjects/d {$int} => error 40401
        GET /subjects/ => ["a/b","c"]
        GET /subjects?offset=1&limit=1 => ["c"]
        GET /subjects?subjectPrefix=a => ["a/b"]
        GET /subjects/c/versions/latest/schema => "long"
        GET /subjects/c/versions/2 => error 40402
        GET /subjects/c/versions/0 => error 42202
        GET /schemas/ids/1?fetchMaxId=true => {"guid":"..","schema":"\"int\"","maxId":2}
        GET /schemas/ids/2/versions => [{"subject":"a/b","version":2},{"subject":"c","version":1}]
        GET /schemas/ids/3 => error 40403
        GET /schemas?latestOnly=true&limit=1 => [{"subject":"a/b","version":2,.."\"long\""}]
        GET /schemas/types => ["JSON","PROTOBUF","AVRO"]
        GET /associations/resources/-/orders?resourceType=topic => []
        GET /exporters => error 404
        PUT /subjects => error 405
        POST /subjects/c/versions {"schema": "{"} => error 42201
        POST /subjects/c/versions {$int, "schemaType": "XML"} => error 42201
        POST /subjects/c/versions { => error 400
        POST /subjects/c%00/versions {$int} => error 42208
    "#);
}

#[test]
fn a_guid_is_the_md5_of_the_text() {
    Registry::default().check(
        r#"
        POST /subjects/s/versions {$text} => ..,"guid":"095d71cf-1255-6b9d-5e33-0ad575b3df5d",..
        GET /schemas/guids/095d71cf-1255-6b9d-5e33-0ad575b3df5d/ids => [{"context":".","id":1}]
        GET /schemas/guids/00000000-0000-0000-0000-000000000000 => error 40403
    "#,
    );
}

#[test]
fn each_level_checks_its_versions() {
    // Against the history `$empty`, `$default`: `$required` reads only the latest version's data.
    let levels = [
        ("NONE", "true"),
        ("BACKWARD", "true"),
        ("BACKWARD_TRANSITIVE", "false"),
        ("FORWARD", "true"),
        ("FORWARD_TRANSITIVE", "true"),
        ("FULL", "true"),
        ("FULL_TRANSITIVE", "false"),
    ];
    for (level, verdict) in levels {
        let widening = !level.starts_with('F');
        Registry::default().check(&format!(r#"
            PUT /config {{"compatibility":"{level}"}} => {{"compatibility":"{level}"}}
            POST /subjects/s/versions {{$empty}} => {{"version":1,..
            POST /subjects/s/versions {{$default}} => {{"version":2,..
            POST /compatibility/subjects/s/versions {{$required}} => {{"is_compatible":{verdict}}}
            POST /subjects/n/versions {{$int}} => {{"version":1,..
            POST /compatibility/subjects/n/versions/latest {{$long}} => {{"is_compatible":{widening}}}
        "#));
    }
    Registry::default().check(r#"
        POST /compatibility/subjects/s/versions/latest {$empty} => {"is_compatible":true}
        POST /compatibility/subjects/s/versions/1 {$empty} => error 40402
        POST /subjects/s/versions {$empty} => {"version":1,..
        POST /compatibility/subjects/s/versions/1?verbose=true {$required} => ..false..MISSING_DEFAULT_VALUE..field 'a'..
    "#);
}

#[test]
fn deletes_softly_and_then_permanently() {
    Registry::default().check(
        r#"
        POST /subjects/s/versions {$int} => {"version":1,"id":1,..
        POST /subjects/s/versions {$long} => {"version":2,"id":2,..
        PUT /config/s {"compatibility":"none"} => {"compatibility":"NONE"}
        DELETE /subjects/s/versions/2?permanent=true => error 40407
        DELETE /subjects/s/versions/latest => 2
        DELETE /subjects/s/versions/2 => error 40406
        GET /subjects/s/versions?deletedOnly=true => [2]
        GET /schemas/ids/2/schema => "long"
        POST /subjects/s/versions {$long} => {"version":3,"id":2,..
        GET /subjects/s/versions?deleted=true => [1,3]
        DELETE /subjects/s?permanent=true => error 40405
        DELETE /subjects/s => [1,3]
        DELETE /subjects/s => error 40404
        GET /subjects => []
        GET /subjects?deleted=true => ["s"]
        DELETE /subjects/s?permanent=true => [1,3]
        GET /schemas/ids/2 => error 40403
        GET /config/s => error 40408
        POST /subjects/s/versions {$text} => {"version":1,"id":3,..
    "#,
    );
}

#[test]
fn references_protect_their_targets() {
    Registry::default().check(r#"
        POST /subjects/u/versions {$user,"references":[{"name":"R","subject":"r","version":1}]} => error 42201
        POST /subjects/r/versions {$empty} => {"version":1,"id":1,..
        POST /subjects/u/versions {$user,"references":[{"name":"R","subject":"r","version":-1}]} => ..,"version":1}],..
        GET /subjects/r/versions/1/referencedby => [2]
        GET /schemas/ids/2/schema?format=resolved => ["null",{"type":"record","name":"R","fields":[]}]
        DELETE /subjects/r => error 42206
        DELETE /subjects/u => [1]
        DELETE /subjects/r => [1]
        DELETE /subjects/r?permanent=true => error 42206
    "#);
}

#[test]
fn a_resolved_avro_schema_finds_the_version_with_references() {
    let resolved = r#"{"schema":"[\"null\",{\"type\":\"record\",\"name\":\"R\",\"fields\":[]}]"}"#;
    let other = resolved.replace("null", "int");
    Registry::default().check(&format!(r#"
        POST /subjects/r/versions {{$empty}} => {{"version":1,"id":1,..
        POST /subjects/u/versions {{$user,"references":[{{"name":"R","subject":"r","version":1}}]}} => {{"version":1,"id":2,..
        POST /subjects/u {resolved} => {{"subject":"u","version":1,"id":2,..
        POST /subjects/u/versions {resolved} => {{"version":1,"id":2,..
        POST /subjects/u {other} => error 40403
    "#));
}

#[test]
fn modes_restrict_writes() {
    Registry::default().check(
        r#"
        POST /subjects/s/versions {$int,"id":5} => error 42205
        POST /subjects/s/versions {$int} => {"version":1,"id":1,..
        PUT /mode {"mode":"IMPORT"} => error 42205
        PUT /mode {"mode":"other"} => error 42204
        PUT /mode/t {"mode":"import"} => {"mode":"IMPORT"}
        POST /subjects/t/versions {$long} => error 42205
        POST /subjects/t/versions {$long,"id":1} => error 42205
        POST /subjects/t/versions {$long,"id":50,"version":7} => {"version":7,"id":50,..
        POST /subjects/t/versions {$long,"id":50,"version":7} => {"version":7,"id":50,..
        POST /subjects/t/versions {$text,"id":51,"version":7} => error 42205
        POST /subjects/t/versions {$text,"id":51} => {"version":8,"id":51,..
        DELETE /mode/t => {"mode":"IMPORT"}
        GET /mode/t => error 40409
        POST /subjects/u/versions {$empty} => {"version":1,"id":52,..
        PUT /mode {"mode":"READONLY"} => {"mode":"READONLY"}
        GET /mode/s?defaultToGlobal=true => {"mode":"READONLY"}
        POST /subjects/s/versions {$int} => {"version":1,"id":1,..
        POST /subjects/s/versions {$long} => error 42205
        DELETE /subjects/s => error 42205
        PUT /config {"compatibility":"NONE"} => error 42205
    "#,
    );
}

#[test]
fn contexts_have_their_own_ids_and_settings() {
    Registry::default().check(
        r#"
        POST /subjects/:.:s/versions {$int} => {"version":1,"id":1,..
        POST /contexts/.c/subjects/t/versions {$text} => {"version":1,"id":1,..
        GET /contexts => [".",".c"]
        GET /subjects => [":.c:t","s"]
        GET /subjects?subjectPrefix= => ["s"]
        GET /contexts/c/subjects => [":.c:t"]
        GET /schemas/ids/1/schema => "int"
        GET /schemas/ids/1/schema?subject=t => "string"
        GET /contexts/.c/schemas/ids/1/schema => "string"
        PUT /config/:.c: {"compatibility":"FULL"} => {"compatibility":"FULL"}
        GET /config/:.c:t?defaultToGlobal=true => {"compatibilityLevel":"FULL"}
        GET /config => {"compatibilityLevel":"BACKWARD"}
        DELETE /contexts/.c => error 42211
    "#,
    );
}

#[test]
fn configuration_normalizes_and_aliases() {
    Registry::default().check(
        r#"
        PUT /config/s {"compatibility":"SIDEWAYS"} => error 42203
        PUT /config/s {"normalize":true} => {"normalize":true}
        POST /subjects/s/versions {$proto,"schemaType":"PROTOBUF"} => ..int32 a = 1;..int32 b = 2;..
        POST /subjects/s/versions {$proto,"schemaType":"PROTOBUF"} => {"version":1,..
        POST /subjects/s/versions {$int} => error 40901
        PUT /config/other {"alias":"s"} => {"alias":"s"}
        GET /subjects/other/versions/1 => {"subject":"s",..
        DELETE /config/s => {"normalize":true,"compatibilityLevel":"BACKWARD"}
        POST /subjects/s {$proto,"schemaType":"PROTOBUF"} => error 40403
        POST /subjects/s?normalize=true {$proto,"schemaType":"PROTOBUF"} => {"subject":"s",..
    "#,
    );
}

#[test]
fn metadata_and_rules_are_stored_and_inherited() {
    Registry::default().check(r#"
        PUT /config {"compatibilityGroup":"major"} => {"compatibilityGroup":"major"}
        POST /subjects/s/versions {$int,"metadata":{"properties":{"major":1,"a":"b"}}} => ..{"properties":{"a":"b","major":"1"}}..
        POST /subjects/s/versions {$long} => {"version":2,.."major":"1"..
        POST /subjects/s/versions {$long} => {"version":2,..
        POST /subjects/s/versions {$text} => error 40901
        POST /subjects/s/versions {$text,"metadata":{"properties":{"major":"2"}}} => {"version":3,..
        GET /subjects/s/metadata?key=major&value=1 => {"subject":"s","version":2,..
        POST /subjects/s/versions {"ruleSet":{"domainRules":[{"name":"r"}]}} => error 42210
        POST /subjects/s/versions {"ruleSet":{"domainRules":[{"name":"r","type":"CEL"}]}} => {"version":4,.."CEL"..string..
        POST /subjects/s/versions {$text,"version":9} => error 42201
        POST /subjects/s/versions {$text,"version":5} => {"version":5,.."confluent:version":"5"..
    "#);
}

#[test]
fn a_limit_is_named_in_the_response() {
    let mut registry = Registry::default();
    let link = |it: u32| {
        format!(
            r#"{{"schemaType":"JSON","schema":"true","references":[{{"name":"n{it}","subject":"s{it}","version":1}}]}}"#
        )
    };
    registry.check(r#"POST /subjects/s0/versions {"schemaType":"JSON","schema":"true"} => {.."#);
    for it in 0..64 {
        registry.check(&format!(
            "POST /subjects/s{}/versions {} => {{..",
            it + 1,
            link(it)
        ));
    }
    let body = link(64);
    let request = Request {
        method: "POST",
        path: "/subjects/last/versions",
        query: "",
        body: body.as_bytes(),
    };
    let response = handle(&registry.state, &request, &|_, _| true).response;
    assert_eq!(response.status, 422);
    assert!(
        response
            .body
            .contains("64 schemas in a chain of references")
    );
    registry.state.options.record_bytes_max = 100;
    registry.check("POST /subjects/large/versions {$default} => error 42209");
}

#[test]
fn an_error_names_validate_new_schemas_only_if_that_helps() {
    for (field, is_accepted) in [
        (r#"{"name":"a","type":"int","default":null}"#, true),
        (r#"{"name":"a-b","type":"int"}"#, true),
        (r#"{"name":"a","type":"Unknown"}"#, false),
    ] {
        let mut registry = Registry::default();
        let schema = format!(r#"{{"type":"record","name":"R","fields":[{field}]}}"#);
        let body = format!(r#"{{"schema":{schema:?}}}"#);
        let request = Request {
            method: "POST",
            path: "/subjects/s/versions",
            query: "",
            body: body.as_bytes(),
        };
        let error = handle(&registry.state, &request, &|_, _| true)
            .response
            .body;
        assert!(error.contains("42201"), "{error}");
        assert_eq!(
            error.contains("validateNewSchemas=false"),
            is_accepted,
            "{error}"
        );

        registry.call(r#"PUT /config/s {"validateNewSchemas":false}"#);
        let response = handle(&registry.state, &request, &|_, _| true).response;
        assert_eq!(response.status == 200, is_accepted, "{}", response.body);
    }
}
