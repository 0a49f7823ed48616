//! The reserved fields of `validateFields`. A schema's metadata lists them, separated by commas.

use std::collections::BTreeSet;

use milena_schemas::json::Json;

use super::contract;
use super::definition::Definition;
use super::register::Candidate;

const PROPERTY: &str = "confluent:reserved";
const MESSAGES_MAX: usize = 32;

fn names(definition: &Definition) -> BTreeSet<&str> {
    let list = contract::property(&definition.metadata, PROPERTY).unwrap_or_default();
    list.split(',')
        .map(str::trim)
        .filter(|it| !it.is_empty())
        .collect()
}

fn describe(kind: &str, problem: &str, name: &str) -> String {
    format!("{{errorType:'{kind}', description:'The new schema {problem} {name:.200}'}}")
}

/// A schema must not declare a reserved field, and must keep the reservations of the previous version.
pub(super) fn conflicts(new: &Candidate, previous: Option<&Definition>) -> Vec<String> {
    let previous_names = previous.map(names).unwrap_or_default();
    // A schema without metadata inherits it when it is registered.
    let current = match new.definition.metadata {
        Json::Null => previous_names.clone(),
        _ => names(&new.definition),
    };
    let removed = previous_names.difference(&current).map(|name| {
        describe(
            "RESERVED_FIELD_REMOVED",
            "no longer reserves the field",
            name,
        )
    });
    let fields = new.schema.fields();
    let declared = current
        .iter()
        .filter(|name| fields.contains(**name))
        .map(|name| {
            describe(
                "FIELD_CONFLICTS_WITH_RESERVED_FIELD",
                "declares the reserved field",
                name,
            )
        });
    removed.chain(declared).take(MESSAGES_MAX).collect()
}
