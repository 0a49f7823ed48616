//! An example value. It has the schema's structure, but may violate a constraint such as a pattern.

use crate::error::{Budget, Result};
use crate::json::Json;

/// Deeper values are null, which ends a recursive reference.
const DEPTH_MAX: usize = 8;

pub fn sample(text: &str) -> Result<String> {
    let root = Json::parse(text)?;
    Ok(value(&root, &root, 0, &mut Budget::for_conversion())?.to_string())
}

fn value(root: &Json, schema: &Json, depth: usize, budget: &mut Budget) -> Result<Json> {
    budget.spend(1)?;
    let first = |key| schema.get(key)?.items().first();
    let given = schema
        .get("const")
        .or(first("examples"))
        .or(schema.get("default"))
        .or(first("enum"));
    if let Some(given) = given {
        budget.spend(given.to_string().len())?;
        return Ok(given.clone());
    }
    if depth == DEPTH_MAX {
        return Ok(Json::Null);
    }

    let mut child = |schema: &Json| value(root, schema, depth + 1, budget);
    if let Some(properties) = schema.get("properties") {
        let members = properties
            .members()
            .iter()
            .map(|(name, it)| Ok((name.clone(), child(it)?)));
        return members.collect::<Result<_>>().map(Json::Object);
    }
    let branches = ["oneOf", "anyOf", "allOf"]
        .into_iter()
        .filter_map(|key| schema.get(key));
    let branch = branches
        .flat_map(Json::items)
        .find(|it| it.text("type") != Some("null"));
    if let Some(other) = referenced(root, schema).or(branch) {
        return child(other);
    }
    let mut types = schema
        .get("type")
        .into_iter()
        .flat_map(Json::items)
        .filter_map(Json::as_str);
    Ok(
        match schema.text("type").or(types.find(|it| *it != "null")) {
            Some("string") => "".into(),
            Some("integer" | "number") => schema
                .get("minimum")
                .cloned()
                .unwrap_or(Json::Number("0".into())),
            Some("boolean") => Json::Bool(false),
            Some("array") => {
                Json::Array(Vec::from_iter(schema.get("items").map(child).transpose()?))
            }
            Some("null") => Json::Null,
            _ => Json::Object(Vec::new()),
        },
    )
}

/// The target of a reference within the document.
fn referenced<'a>(root: &'a Json, schema: &Json) -> Option<&'a Json> {
    let pointer = schema.text("$ref")?.strip_prefix('#')?;
    pointer.split('/').skip(1).try_fold(root, Json::get)
}
