//! Finds the target of a `$ref` in a schema, its references and the meta-schemas.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::dialect::{Dialect, Draft, Keywords};
use super::meta_schemas;
use crate::error::{Limit, Result};
use crate::json::Json;

/// Resolves a URI reference against a base. The result is only ever used as a key in a table.
fn resolve(base: &str, reference: &str) -> String {
    let reference = reference.trim_end_matches('#');
    if reference.is_empty() || reference.starts_with('#') {
        return format!("{base}{reference}");
    }
    if reference
        .split('/')
        .next()
        .is_some_and(|first| first.contains(':'))
    {
        return reference.into();
    }
    let mut parts: Vec<&str> = base.split('/').collect();
    if parts.len() > 3 || !base.contains("://") {
        parts.pop();
    }
    if reference.starts_with('/') {
        parts.truncate(if base.contains("://") { 3 } else { 0 });
    }
    for part in reference
        .split('/')
        .filter(|part| !matches!(*part, "" | "."))
    {
        if part == ".." && parts.last().is_some_and(|last| *last != "..") {
            parts.pop();
        } else {
            parts.push(part);
        }
    }
    parts.extend(reference.ends_with('/').then_some(""));
    parts.join("/")
}

/// Decodes one segment of a JSON pointer in a URI fragment.
fn unescape(segment: &str) -> String {
    let decoded = percent_encoding::percent_decode_str(segment).decode_utf8_lossy();
    decoded.replace("~1", "/").replace("~0", "~")
}

/// Identifies a value by its place in the documents, which do not move while they are loaded.
pub fn address(json: &Json) -> usize {
    std::ptr::from_ref(json).addr()
}

/// A document, or a subschema with a base URI of its own.
struct Resource<'a> {
    base: Rc<str>,
    dialect: Dialect,
    /// `$recursiveAnchor` has the empty name.
    dynamic_anchors: Vec<(&'a str, &'a Json)>,
}

/// What a value is, judging by the keyword above it.
#[derive(Clone, Copy, PartialEq)]
enum Position {
    /// A schema or an array of schemas.
    Schema,
    /// An object whose values are schemas.
    Map,
    /// Below an unknown keyword. Its identifiers apply only if no schema has them.
    Unknown,
    /// A constant. It has no identifiers, but a pointer can reach it.
    Data,
}

impl Position {
    fn below(self, key: &str) -> Position {
        match (self, key) {
            (Position::Map, _) => Position::Schema,
            (Position::Data, _) | (Position::Schema, "const" | "default" | "enum" | "examples") => {
                Position::Data
            }
            (
                Position::Schema,
                "$defs" | "definitions" | "dependencies" | "dependentSchemas" | "patternProperties"
                | "properties",
            ) => Position::Map,
            (
                Position::Schema,
                "additionalItems"
                | "additionalProperties"
                | "allOf"
                | "anyOf"
                | "contains"
                | "contentSchema"
                | "else"
                | "if"
                | "items"
                | "not"
                | "oneOf"
                | "prefixItems"
                | "propertyNames"
                | "then"
                | "unevaluatedItems"
                | "unevaluatedProperties",
            ) => Position::Schema,
            (Position::Schema | Position::Unknown, _) => Position::Unknown,
        }
    }
}

#[derive(Default)]
pub struct Documents<'a> {
    /// Whether the identifiers and anchors of every draft apply in all drafts.
    is_tolerant: bool,
    resources: Vec<Resource<'a>>,
    /// The resource of each object.
    owners: BTreeMap<usize, usize>,
    /// Documents by reference name, and subschemas by identifier or anchor.
    by_uri: BTreeMap<String, (Position, &'a Json)>,
    /// The dialects of the references that are meta-schemas.
    dialects: BTreeMap<String, Dialect>,
    /// The members of the objects that pointers have passed through.
    members: BTreeMap<usize, BTreeMap<&'a str, &'a Json>>,
    expanded_bytes: usize,
}

impl<'a> Documents<'a> {
    pub fn new(
        root: &'a Json,
        referenced: &'a [(&str, Json)],
        is_tolerant: bool,
    ) -> Result<Documents<'a>> {
        let mut documents = Documents {
            is_tolerant,
            ..Documents::default()
        };
        for (name, json) in referenced {
            let uris = [Some(*name), json.text("$id")].into_iter().flatten();
            let dialect = Dialect::custom(json);
            documents
                .dialects
                .extend(uris.filter_map(|uri| Some((resolve("", uri), dialect?))));
        }
        documents.add(root, "", Dialect::default())?;
        let dialect = documents.resources[0].dialect;
        for (name, json) in referenced {
            documents.add(json, &resolve("", name), dialect)?;
        }
        Ok(documents)
    }

    pub fn count(&mut self, bytes: usize) -> Result<()> {
        self.expanded_bytes += bytes;
        Limit::ExpandedBytes.check(self.expanded_bytes)
    }

    /// The resource of a schema object, and its keywords.
    pub fn scope(&self, json: &'a Json) -> (usize, Keywords<'a>) {
        let resource = self.owners[&address(json)];
        let dialect = self.resources[resource].dialect;
        (resource, Keywords { json, dialect })
    }

    pub fn dynamic_anchors(&self, resource: usize) -> Vec<(&'a str, &'a Json)> {
        self.resources[resource].dynamic_anchors.clone()
    }

    fn dialect(&self, json: &Json) -> Option<Dialect> {
        let uri = json.text("$schema")?;
        Dialect::standard(uri).or_else(|| self.dialects.get(&resolve("", uri)).copied())
    }

    fn add(&mut self, json: &'a Json, uri: &str, inherited: Dialect) -> Result<()> {
        self.name(uri.into(), Position::Schema, json)?;
        let resource = self.open(uri, self.dialect(json).unwrap_or(inherited));
        self.index(json, resource, Position::Schema, true)
    }

    fn open(&mut self, base: &str, dialect: Dialect) -> usize {
        self.resources.push(Resource {
            base: base.into(),
            dialect,
            dynamic_anchors: Vec::new(),
        });
        self.resources.len() - 1
    }

    fn name(&mut self, uri: String, position: Position, json: &'a Json) -> Result<()> {
        Limit::NameBytes.check(uri.split('#').next().map_or(0, str::len))?;
        self.count(2 * uri.len())?;
        let known = self.by_uri.entry(uri).or_insert((position, json));
        if known.0 == Position::Unknown && position == Position::Schema {
            *known = (position, json);
        }
        Ok(())
    }

    fn index(
        &mut self,
        json: &'a Json,
        mut resource: usize,
        position: Position,
        is_root: bool,
    ) -> Result<()> {
        if let Json::Object(_) = json {
            if self.is_tolerant || matches!(position, Position::Schema | Position::Unknown) {
                resource = self.identify(json, resource, position, is_root)?;
            }
            self.owners.insert(address(json), resource);
        }
        for (key, value) in json.members() {
            self.index(value, resource, position.below(key), false)?;
        }
        json.items()
            .iter()
            .try_for_each(|item| self.index(item, resource, position, false))
    }

    /// Registers the identifier and the anchors of a schema. Returns its resource.
    fn identify(
        &mut self,
        json: &'a Json,
        mut resource: usize,
        position: Position,
        is_root: bool,
    ) -> Result<usize> {
        let dialect = self
            .dialect(json)
            .unwrap_or(self.resources[resource].dialect);
        let keywords = Keywords {
            json,
            dialect: if self.is_tolerant {
                Dialect::default()
            } else {
                dialect
            },
        };
        let has_plain_id = self.is_tolerant || dialect.draft == Some(Draft::V4);
        let mut starts_resource = is_root;
        if let Some(id) = keywords
            .text("$id")
            .or(keywords.text("id").filter(|_| has_plain_id))
        {
            let uri = resolve(&self.resources[resource].base, id);
            let base = uri.split('#').next().unwrap_or_default();
            // Before draft 2019-09, `$ref` hides an identifier. That of a document is commonly meant to apply anyway.
            let is_hidden = json.text("$ref").is_some()
                && !(is_root || self.is_tolerant || dialect.has_siblings());
            if !is_hidden && *base != *self.resources[resource].base {
                resource = self.open(base, dialect);
                starts_resource = true;
            }
            self.name(uri, position, json)?;
        }
        let dynamic = keywords.text("$dynamicAnchor");
        for anchor in keywords.text("$anchor").into_iter().chain(dynamic) {
            self.name(
                format!("{}#{anchor}", self.resources[resource].base),
                position,
                json,
            )?;
        }
        let is_recursive =
            starts_resource && keywords.get("$recursiveAnchor") == Some(&Json::Bool(true));
        let anchors = dynamic.into_iter().chain(is_recursive.then_some(""));
        if position == Position::Schema {
            self.resources[resource]
                .dynamic_anchors
                .extend(anchors.map(|name| (name, json)));
        }
        Ok(resource)
    }

    /// Finds the target of a reference in the schema object `from`.
    pub fn find(&mut self, from: &'a Json, reference: &str) -> Result<Option<&'a Json>> {
        let base = self.resources[self.scope(from).0].base.clone();
        let (document, fragment) = reference.split_once('#').unwrap_or((reference, ""));
        let uri = resolve(&base, document);
        if let Some(json) = meta_schemas::find(&uri).filter(|_| !self.by_uri.contains_key(&uri)) {
            self.add(json, &uri, Dialect::default())?;
        }
        let is_pointer = fragment.is_empty() || fragment.starts_with('/');
        let name = if is_pointer { document } else { reference };
        // The name of a reference is usually the text of the `$ref`, whatever the base is.
        let by_name = || self.by_uri.get(&resolve("", name));
        let Some((_, json)) = self
            .by_uri
            .get(&resolve(&base, name))
            .or_else(by_name)
            .copied()
        else {
            return Ok(None);
        };
        // Confluent's registry also looks for `$defs` among the `definitions`.
        let older = fragment
            .strip_prefix("/$defs/")
            .map(|rest| format!("/definitions/{rest}"));
        Ok(self
            .follow(json, fragment)
            .or_else(|| self.follow(json, &older?)))
    }

    fn follow(&mut self, mut json: &'a Json, pointer: &str) -> Option<&'a Json> {
        for segment in pointer.split('/').skip(1).map(unescape) {
            json = match json {
                Json::Array(items) => items.get(segment.parse::<usize>().ok()?)?,
                _ => {
                    let index = || {
                        json.members()
                            .iter()
                            .map(|(key, value)| (key.as_str(), value))
                            .collect()
                    };
                    *self
                        .members
                        .entry(address(json))
                        .or_insert_with(index)
                        .get(segment.as_str())?
                }
            };
        }
        Some(json)
    }
}
