//! The records of `_schemas`: their format, other registries' records, and compaction.

use std::assert_matches;
use std::collections::BTreeMap;

use milena_base::Prng;
use milena_registry::rules::{Record, Skipped, State};
use milena_schemas::json::Json;

use super::Registry;

fn lines(records: &[Record]) -> Vec<String> {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    records
        .iter()
        .map(|it| {
            format!(
                "{} {}",
                text(&it.key),
                text(it.value.as_deref().unwrap_or(b"null"))
            )
        })
        .collect()
}

#[test]
fn writes_confluents_format() {
    let mut registry = Registry::default();
    registry.check(
        r#"
        PUT /config {"compatibility":"FULL"} => ..
        POST /subjects/s/versions {$int} => ..
        DELETE /subjects/s => [1]
        PUT /mode/s {"mode":"READONLY"} => ..
    "#,
    );
    assert_eq!(
        lines(&registry.topic),
        [
            r#"{"keytype":"CONFIG","magic":0} {"compatibilityLevel":"FULL"}"#,
            r#"{"keytype":"SCHEMA","subject":"s","version":1,"magic":1} {"subject":"s","version":1,"id":1,"schema":"\"int\"","deleted":false}"#,
            r#"{"keytype":"DELETE_SUBJECT","subject":"s","magic":0} {"subject":"s","version":1}"#,
            r#"{"keytype":"MODE","subject":"s","magic":0} {"subject":"s","mode":"READONLY"}"#,
        ]
    );
}

#[test]
fn reads_what_other_registries_wrote() {
    let karapace = r#"{"subject":"k","version":1,"magic":1,"keytype":"SCHEMA"}"#;
    let redpanda = |seq| {
        format!(
            r#"{{"keytype":"SCHEMA","subject":"r","version":1,"magic":1,"seq":{seq},"node":0}}"#
        )
    };
    let sorted = r#"{"deleted":false,"id":7,"schema":"{\"fields\":[],\"name\":\"R\",\"type\":\"record\"}","ts":5}"#;
    let mut registry = Registry::default();
    let mut replay = |offset, key: &str, value: &str| {
        registry
            .state
            .replay(offset, key.as_bytes(), Some(value.as_bytes()))
    };
    assert_eq!(replay(0, karapace, sorted), Ok(()));
    assert_eq!(
        replay(1, &redpanda(1), r#"{"id":8,"schema":"\"int\""}"#),
        Ok(())
    );
    assert_eq!(
        replay(2, &redpanda(1), r#"{"id":8,"schema":"\"long\""}"#),
        Err(Skipped::LostRace(1))
    );
    assert_eq!(
        replay(3, &redpanda(3), r#"{"id":7,"schema":"\"long\""}"#),
        Err(Skipped::IdConflict(7))
    );
    assert_eq!(
        replay(
            4,
            r#"{"keytype":"CONFIG","subject":null,"magic":0}"#,
            r#"{"compatibilityLevel":"NONE"}"#
        ),
        Ok(())
    );
    assert_eq!(
        replay(5, r#"{"keytype":"ASSOC"}"#, "{}"),
        Err(Skipped::UnknownType("ASSOC".into()))
    );
    assert_matches!(replay(6, karapace, "{"), Err(Skipped::Malformed(_)));
    registry.check(
        r#"
        GET /config => {"compatibilityLevel":"NONE"}
        GET /schemas/ids/8/schema => "int"
        GET /schemas/ids/7/schema => {"fields":[],"name":"R","type":"record"}
        POST /subjects/k/versions {$empty} => {"version":1,"id":7,..
        DELETE /subjects/k => [1]
        DELETE /subjects/k?permanent=true => [1]
        POST /subjects/n/versions {$text} => {"version":1,"id":9,..
    "#,
    );
    assert!(lines(&registry.topic).contains(&format!("{karapace} null")));
}

/// The state that a new node reads after compaction has removed superseded records and all tombstones.
fn compacted(topic: &[Record]) -> State {
    let last: BTreeMap<&[u8], usize> = topic
        .iter()
        .enumerate()
        .map(|(offset, it)| (&it.key[..], offset))
        .collect();
    let mut state = State::default();
    for (offset, record) in topic
        .iter()
        .enumerate()
        .filter(|(offset, it)| last[&it.key[..]] == *offset)
    {
        if let Some(value) = &record.value {
            state
                .replay(offset as i64, &record.key, Some(value))
                .unwrap();
        }
    }
    state
}

#[test]
fn compaction_changes_nothing_and_no_id_is_reused() {
    for seed in 0..30 {
        let (mut registry, mut prng, mut texts) =
            (Registry::default(), Prng::new(seed), BTreeMap::new());
        registry.call(r#"PUT /config {"compatibility":"NONE"}"#);
        for _ in 0..80 {
            let (subject, number) = (format!("/subjects/s{}", prng.below(3)), 1 + prng.below(5));
            let permanent = prng.chance(1, 2);
            match prng.below(4) {
                0 => drop(registry.call(&format!("DELETE {subject}?permanent={permanent}"))),
                1 => drop(registry.call(&format!(
                    "DELETE {subject}/versions/{number}?permanent={permanent}"
                ))),
                _ => {
                    let body =
                        format!(r#"{{"schemaType":"JSON","schema":"{{\"const\":{number}}}"}}"#);
                    let response =
                        Json::parse(&registry.call(&format!("POST {subject}/versions {body}")))
                            .unwrap();
                    assert_eq!(
                        *texts.entry(response.get("id").cloned()).or_insert(number),
                        number
                    );
                }
            }
            let before = (
                registry.call("GET /schemas?deleted=true"),
                registry.state.max_id("."),
            );
            registry.state = compacted(&registry.topic);
            assert_eq!(
                (
                    registry.call("GET /schemas?deleted=true"),
                    registry.state.max_id(".")
                ),
                before,
                "seed {seed}"
            );
        }
    }
}

#[test]
fn an_id_is_not_reused_after_another_registry_deleted_a_higher_one() {
    let mut registry = Registry::default();
    let key = br#"{"keytype":"SCHEMA","subject":"other","version":1,"magic":1}"#;
    registry.check(r#"POST /subjects/s/versions {$int} => {"version":1,"id":1,.."#);
    for value in [Some(&br#"{"id":2,"schema":"\"long\""}"#[..]), None] {
        registry.state.replay(1, key, value).unwrap();
    }
    registry.check("DELETE /subjects/s => [1]\nDELETE /subjects/s?permanent=true => [1]");
    registry.state = compacted(&registry.topic);
    registry.check(r#"POST /subjects/s/versions {$text} => {"version":1,"id":3,.."#);
}

#[test]
fn mutated_records_and_requests_never_panic() {
    let mut registry = Registry::default();
    let body = r#"{"schema":"[\"null\",\"R\"]","references":[{"name":"R","subject":"r","version":1}],"metadata":{"tags":{"a":["b"]}}}"#;
    registry.check("POST /subjects/r/versions {$empty} => {..");
    registry.check(&format!("POST /subjects/u/versions {body} => {{.."));
    let mut prng = Prng::new(1);
    let mut mutate = |bytes: &[u8]| {
        let mut bytes = bytes.to_vec();
        let [at, from] = [0, 1].map(|_| prng.below(bytes.len() as u64) as usize);
        bytes[at] = bytes[from] ^ prng.below(2) as u8;
        bytes
    };
    let mut accepted = 0;
    for round in 0..2000 {
        let record = &registry.topic[round % 2];
        let key = if round % 3 == 0 {
            mutate(&record.key)
        } else {
            record.key.clone()
        };
        let value = mutate(record.value.as_ref().unwrap());
        accepted += usize::from(registry.state.replay(0, &key, Some(&value)).is_ok());
        registry.call(&format!(
            "POST /subjects/u/versions {}",
            String::from_utf8_lossy(&mutate(body.as_bytes()))
        ));
    }
    assert!((100..1900).contains(&accepted), "{accepted}");
}

#[test]
fn a_list_of_large_schemas_must_be_paged() {
    let mut registry = Registry::default();
    let value = format!(r#"{{"id":1,"schema":"{}"}}"#, "x".repeat(990_000));
    for number in 1..=70 {
        let key = format!(r#"{{"keytype":"SCHEMA","subject":"s","version":{number},"magic":1}}"#);
        registry
            .state
            .replay(number, key.as_bytes(), Some(value.as_bytes()))
            .unwrap();
    }
    assert!(registry.call("GET /schemas") == "error 400");
    assert!(
        registry
            .call("GET /schemas?offset=69")
            .starts_with(r#"[{"subject":"s","version":70,"#)
    );
}

#[test]
fn a_version_takes_little_more_memory_than_its_text() {
    const VERSIONS: i64 = 5000;
    let mut state = State::default();
    let padding = r#"{\"name\":\"a_field\",\"type\":\"string\"},"#.repeat(28);
    let used = allocation_counter::measure(|| {
        for id in 0..VERSIONS {
            // One subject for each version is the most expensive case. Replay does not parse the text.
            let key = format!(
                r#"{{"keytype":"SCHEMA","subject":"topic-{id}-value","version":1,"magic":1}}"#
            );
            let value = format!(r#"{{"id":{id},"schema":"{padding}{id}","deleted":false}}"#);
            state
                .replay(id, key.as_bytes(), Some(value.as_bytes()))
                .unwrap();
        }
    });
    // The texts have about 1,000 bytes, and 100,000 versions must fit into 200 MiB.
    assert!(
        used.bytes_current / VERSIONS < (200 << 20) / 100_000,
        "{}",
        used.bytes_current / VERSIONS
    );
}

/// `Registry::call` panics if replay skips a record that a request has produced.
#[test]
fn any_text_in_a_change_is_stored_or_refused() {
    let requests = [
        r#"POST /subjects/TEXT/versions {"schema":"\"int\""}"#,
        r#"POST /contexts/.TEXT/subjects/s/versions {"schema":"\"int\""}"#,
        r#"POST /subjects/s/versions {"schema":"\"int\"","metadata":{"properties":{"TEXT":"TEXT"}}}"#,
        r#"POST /subjects/s/versions {"schema":"\"int\"","ruleSet":{"domainRules":[{"name":"r","type":"TEXT"}]}}"#,
        r#"PUT /config/TEXT {"compatibility":"NONE"}"#,
        r#"PUT /config/s {"alias":"TEXT"}"#,
        r#"PUT /mode/TEXT {"mode":"READONLY"}"#,
        "DELETE /config/TEXT",
        "DELETE /mode/TEXT",
        "DELETE /contexts/.TEXT",
        "DELETE /subjects/TEXT",
    ];
    let record_bytes_max = 50_000;
    for text in [
        "x".repeat(32_768),
        "x".repeat(record_bytes_max),
        "%FF".repeat(1000),
        "\\u0000%00".into(),
    ] {
        for request in requests {
            let mut registry = Registry::default();
            registry.state.options.record_bytes_max = record_bytes_max;
            registry.call(&request.replace("TEXT", &text));
            for record in &registry.topic {
                let bytes = record.key.len() + record.value.as_ref().map_or(0, Vec::len);
                assert!(bytes <= record_bytes_max, "{request}: {bytes}");
            }
        }
    }
}
