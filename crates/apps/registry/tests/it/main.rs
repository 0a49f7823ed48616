//! Tests of the registry through its REST layer.

mod api;
mod imports;
mod inherited;
mod memory;
mod replay;
mod resolver;
mod security;
mod topic;

use milena_registry::rest::{Authorize, Request, handle};
use milena_registry::rules::{Record, State};
use milena_schemas::json::Json;

/// A registry whose topic is a vector.
#[derive(Default)]
struct Registry {
    state: State,
    topic: Vec<Record>,
}

impl Registry {
    /// `line` is the method, the target and the body, separated by spaces. Returns the body, or the error code.
    fn call_as(&mut self, authorize: Authorize, line: &str) -> String {
        let mut parts = line.splitn(3, ' ');
        let (method, target) = (parts.next().unwrap(), parts.next().unwrap());
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let request = Request {
            method,
            path,
            query,
            body: parts.next().unwrap_or_default().as_bytes(),
        };
        let outcome = handle(&self.state, &request, authorize);
        assert!(outcome.records.is_empty() || request.may_write());
        for record in outcome.records {
            self.state
                .replay(
                    self.topic.len() as i64,
                    &record.key,
                    record.value.as_deref(),
                )
                .unwrap();
            self.topic.push(record);
        }
        if outcome.response.status < 300 {
            return outcome.response.body;
        }
        let code = Json::parse(&outcome.response.body)
            .unwrap()
            .get("error_code")
            .unwrap()
            .to_string();
        assert!(code.starts_with(&outcome.response.status.to_string()));
        format!("error {code}")
    }

    fn call(&mut self, line: &str) -> String {
        self.call_as(&|_, _| true, line)
    }

    /// Runs lines of the form `request => response`. `..` in a response matches any text.
    fn check_as(&mut self, authorize: Authorize, script: &str) {
        for line in script.trim().lines() {
            let (request, expected) = line.trim().split_once(" =>").unwrap();
            let request = SCHEMAS
                .iter()
                .fold(request.to_owned(), |text, (name, schema)| {
                    text.replace(name, &format!("\"schema\":{}", Json::from(*schema)))
                });
            let actual = self.call_as(authorize, &request);
            assert!(
                matches(expected.trim(), &actual),
                "{line}\n    got {actual}"
            );
        }
    }

    fn check(&mut self, script: &str) {
        self.check_as(&|_, _| true, script);
    }
}

fn matches(pattern: &str, text: &str) -> bool {
    let Some((head, tail)) = pattern.split_once("..") else {
        return pattern == text;
    };
    text.strip_prefix(head).is_some_and(|rest| {
        (0..=rest.len()).any(|at| rest.get(at..).is_some_and(|it| matches(tail, it)))
    })
}

/// Abbreviations for the member `schema` of a request.
const SCHEMAS: [(&str, &str); 8] = [
    ("$int", r#"{"type": "int"}"#),
    ("$long", r#""long""#),
    ("$text", r#""string""#),
    ("$empty", r#"{"type":"record","name":"R","fields":[]}"#),
    (
        "$default",
        r#"{"type":"record","name":"R","fields":[{"name":"a","type":"int","default":0}]}"#,
    ),
    (
        "$required",
        r#"{"type":"record","name":"R","fields":[{"name":"a","type":"int"}]}"#,
    ),
    ("$user", r#"["null","R"]"#),
    (
        "$proto",
        "syntax = \"proto3\"; message M { int32 b = 2; int32 a = 1; }",
    ),
];
