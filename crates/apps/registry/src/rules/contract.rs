//! A schema's `metadata` and `ruleSet`. The registry stores them and clients execute the rules.
//!
//! Both are kept as JSON in one canonical form: known members only, in the order in which they are hashed, with sorted
//! maps and sets, and without empty members. `Json::Null` means absent.

use std::collections::{BTreeMap, BTreeSet};

use md5::{Digest, Md5};
use milena_schemas::json::Json;

use super::error::{Error, Result, wrong_type};

/// The metadata property that holds a schema's own version.
pub const VERSION_PROPERTY: &str = "confluent:version";
const RULE_LISTS: [&str; 3] = ["migrationRules", "domainRules", "encodingRules"];

fn non_empty(json: Json) -> Json {
    match &json {
        Json::Array(items) if items.is_empty() => Json::Null,
        Json::Object(members) if members.is_empty() => Json::Null,
        _ => json,
    }
}

/// Like Jackson, accepts a number or a boolean in place of a string.
fn string(json: &Json, key: &str) -> Result<Json> {
    match json {
        Json::Array(_) | Json::Object(_) => Err(wrong_type(key, "a string")),
        Json::Number(_) | Json::Bool(_) => Ok(json.to_string().into()),
        Json::String(_) | Json::Escaped(_) | Json::Null => Ok(json.clone()),
    }
}

fn set(json: &Json, key: &str) -> Result<Json> {
    if !matches!(json, Json::Array(_) | Json::Null) {
        return Err(wrong_type(key, "an array"));
    }
    let items: BTreeSet<Json> = json
        .items()
        .iter()
        .map(|it| string(it, key))
        .collect::<Result<_>>()?;
    Ok(non_empty(Json::array(items)))
}

fn map(json: &Json, key: &str, value: fn(&Json, &str) -> Result<Json>) -> Result<Json> {
    let members = object(json, key)?
        .members()
        .iter()
        .map(|(name, it)| Ok((name.as_str(), value(it, key)?)));
    Ok(non_empty(Json::object(
        members.collect::<Result<BTreeMap<_, _>>>()?,
    )))
}

fn object<'a>(json: &'a Json, key: &str) -> Result<&'a Json> {
    if matches!(json, Json::Object(_) | Json::Null) {
        Ok(json)
    } else {
        Err(wrong_type(key, "an object"))
    }
}

pub fn member<'a>(json: &'a Json, key: &str) -> &'a Json {
    json.get(key).unwrap_or(&Json::Null)
}

pub fn metadata(json: &Json) -> Result<Json> {
    if *object(json, "metadata")? == Json::Null {
        return Ok(Json::Null);
    }
    Ok(Json::object([
        ("tags", map(member(json, "tags"), "tags", set)?),
        (
            "properties",
            map(member(json, "properties"), "properties", string)?,
        ),
        ("sensitive", set(member(json, "sensitive"), "sensitive")?),
    ]))
}

pub fn rule_set(json: &Json) -> Result<Json> {
    if *object(json, "ruleSet")? == Json::Null {
        return Ok(Json::Null);
    }
    let mut members = Vec::new();
    for key in RULE_LISTS {
        let list = member(json, key);
        if !matches!(list, Json::Array(_) | Json::Null) {
            return Err(wrong_type(key, "an array"));
        }
        let rules = list.items().iter().map(rule).collect::<Result<_>>()?;
        members.push((key, non_empty(Json::Array(rules))));
    }
    members.push(("enableAt", string(member(json, "enableAt"), "enableAt")?));
    Ok(Json::object(members))
}

fn rule(json: &Json) -> Result<Json> {
    object(json, "rule")?;
    let text = |key: &'static str| string(member(json, key), key).map(|value| (key, value));
    Ok(Json::object([
        text("name")?,
        text("doc")?,
        ("kind", json.text("kind").unwrap_or("TRANSFORM").into()),
        ("mode", json.text("mode").unwrap_or("WRITEREAD").into()),
        text("type")?,
        ("tags", set(member(json, "tags"), "tags")?),
        ("params", map(member(json, "params"), "params", string)?),
        text("expr")?,
        text("onSuccess")?,
        text("onFailure")?,
        (
            "disabled",
            (*member(json, "disabled") == Json::Bool(true)).into(),
        ),
    ]))
}

/// Checks a rule set from a request. Stored rule sets are not checked.
pub fn check_rule_set(rule_set: &Json) -> Result<()> {
    for list in RULE_LISTS {
        let is_migration = list == "migrationRules";
        let modes = if is_migration {
            ["UPGRADE", "DOWNGRADE", "UPDOWN"]
        } else {
            ["WRITE", "READ", "WRITEREAD"]
        };
        let mut names = BTreeSet::new();
        for rule in member(rule_set, list).items() {
            let text = |key| rule.text(key).unwrap_or_default();
            let name = text("name");
            let is_name = name.starts_with(|c: char| c.is_alphabetic() || c == '_')
                && name
                    .chars()
                    .all(|c| c.is_alphanumeric() || c == '_' || c == '-');
            let problem = if !is_name || name.len() > 64 {
                "has an invalid name"
            } else if !names.insert(name) {
                "appears twice"
            } else if text("type").is_empty() {
                "has no type"
            } else if !matches!(text("kind"), "TRANSFORM" | "CONDITION") {
                "has an unknown kind"
            } else if !modes.contains(&text("mode")) {
                "has a mode that its list does not allow"
            } else {
                continue;
            };
            return Err(Error::InvalidRuleSet(format!(
                "the rule '{name}' in {list} {problem}"
            )));
        }
    }
    Ok(())
}

/// Merges two metadata objects or two rule sets. Map entries and rules of `overlay` replace those with the same name.
pub fn merge(base: &Json, overlay: &Json) -> Json {
    match (base, overlay) {
        (_, Json::Null) => base.clone(),
        (Json::Object(_), Json::Object(_)) => {
            let mut members: BTreeMap<&str, Json> = base
                .members()
                .iter()
                .map(|(key, it)| (key.as_str(), it.clone()))
                .collect();
            for (key, value) in overlay.members() {
                let old = members.entry(key).or_default();
                // The tags of one path are replaced as a whole.
                let is_tag_list = matches!(value, Json::Array(_))
                    && key != "sensitive"
                    && !RULE_LISTS.contains(&key.as_str());
                *old = if is_tag_list {
                    value.clone()
                } else {
                    merge(old, value)
                };
            }
            Json::object(members)
        }
        (Json::Array(old), Json::Array(new)) => {
            let replaced: BTreeSet<&str> = new.iter().filter_map(|it| it.text("name")).collect();
            let retained = old
                .iter()
                .filter(|it| it.text("name").is_none_or(|name| !replaced.contains(name)));
            Json::array(retained.chain(new).cloned())
        }
        _ => overlay.clone(),
    }
}

pub fn property<'a>(metadata: &'a Json, name: &str) -> Option<&'a str> {
    metadata.get("properties")?.text(name)
}

/// Sets [`VERSION_PROPERTY`], or removes it if `version` is `None`. The result is never null.
pub fn with_version(old: &Json, version: Option<i32>) -> Result<Json> {
    let others = member(old, "properties")
        .members()
        .iter()
        .filter(|it| it.0 != VERSION_PROPERTY);
    let others = others.map(|(key, value)| (key.as_str(), value.clone()));
    let properties =
        Json::object(others.chain([(VERSION_PROPERTY, version.map(|it| it.to_string()).into())]));
    metadata(&Json::object([
        ("tags", member(old, "tags").clone()),
        ("properties", properties),
        ("sensitive", member(old, "sensitive").clone()),
    ]))
}

/// Feeds all texts to the hash. Keys count only in maps, where they are data.
pub fn hash(json: &Json, is_map: bool, md5: &mut Md5) {
    match json {
        Json::String(text) => md5.update(text),
        Json::Bool(true) => md5.update([1]),
        Json::Array(items) => items.iter().for_each(|item| hash(item, false, md5)),
        Json::Object(members) => {
            for (key, value) in members {
                md5.update(if is_map { key.as_str() } else { "" });
                hash(
                    value,
                    matches!(key.as_str(), "tags" | "properties" | "params"),
                    md5,
                );
            }
        }
        _ => {}
    }
}
