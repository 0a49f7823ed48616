//! Confluent's rules for objects and arrays. They depend on the content model: an open object allows any other
//! property, a closed one allows none, and a partially open one restricts them with a schema.

use super::compatibility::{Checker, bounds, screaming_snake_case};
use super::model::{Array, Id, Kind, NOTHING, Object, Rest};
use crate::error::{Budget, Result};
use crate::format::Findings;

/// What an object or a tuple allows at a key or position that it does not declare.
enum Content {
    Open,
    Closed,
    Partial(Id),
}

fn tuple_content(rest: Rest) -> Content {
    match rest.schema() {
        None => Content::Open,
        Some(NOTHING) => Content::Closed,
        Some(id) => Content::Partial(id),
    }
}

fn object_content(object: &Object, key: &str, budget: &mut Budget) -> Result<Content> {
    for (pattern, id) in &object.patterns {
        if pattern.matches(key, budget)? {
            return Ok(Content::Partial(*id));
        }
    }
    Ok(match tuple_content(object.rest) {
        // Confluent does not regard an object with patterns as open, even for keys that match none of them.
        Content::Open if !object.patterns.is_empty() => Content::Closed,
        content => content,
    })
}

impl Checker<'_> {
    pub fn objects(&mut self, reader: &Object, writer: &Object) -> Result<Findings> {
        self.budget
            .spend(reader.properties.len() + writer.properties.len())?;
        let mut found = Findings::default();
        for (key, writer_side) in &writer.properties {
            let inner = match reader.properties.get(key) {
                Some(reader_side) => self.nodes(*reader_side, *writer_side)?,
                None => {
                    let content = object_content(reader, key, self.budget)?;
                    self.removed("PROPERTY", content, *writer_side)?
                }
            };
            found.nest(&format!("/properties/{key}"), inner);
        }
        for (key, reader_side) in &reader.properties {
            let is_required = reader.required.contains(key);
            if !writer.properties.contains_key(key) {
                let content = object_content(writer, key, self.budget)?;
                found.nest(
                    &format!("/properties/{key}"),
                    self.added_property(content, *reader_side, is_required)?,
                );
            } else if is_required
                && !writer.required.contains(key)
                && !self.reader.has_default(*reader_side)
            {
                let reason = format!(
                    "the reader requires '{key}' without a default, and the writer does not require it"
                );
                found.add(
                    "REQUIRED_ATTRIBUTE_ADDED",
                    &format!("/required/{key}"),
                    reason,
                );
            }
        }
        self.required_beside_reference(&mut found, reader, writer)?;
        self.dependencies(&mut found, reader, writer)?;
        self.rest(
            &mut found,
            ["additionalProperties", "unevaluatedProperties"],
            reader.rest,
            writer.rest,
        )?;
        bounds(
            &mut found,
            ["minProperties", "maxProperties"],
            reader.size,
            writer.size,
        );
        Ok(found)
    }

    pub fn arrays(&mut self, reader: &Array, writer: &Array) -> Result<Findings> {
        self.budget.spend(reader.tuple.len() + writer.tuple.len())?;
        let mut found = Findings::default();
        match (reader.items, writer.items) {
            (Some(reader_side), Some(writer_side)) => {
                found.nest("/items", self.nodes(reader_side, writer_side)?)
            }
            (Some(_), None) => found.add(
                "SCHEMA_ADDED",
                "/items",
                "the reader restricts the items and the writer does not",
            ),
            (None, _) => {}
        }
        for index in 0..reader.tuple.len().max(writer.tuple.len()) {
            let inner = match (reader.tuple.get(index), writer.tuple.get(index)) {
                (Some(reader_side), Some(writer_side)) => self.nodes(*reader_side, *writer_side)?,
                (Some(reader_side), None) => {
                    self.added("ITEM", "ITEM", tuple_content(writer.rest), *reader_side)?
                }
                (None, _) => {
                    self.removed("ITEM", tuple_content(reader.rest), writer.tuple[index])?
                }
            };
            found.nest(&format!("/items/{index}"), inner);
        }
        self.rest(
            &mut found,
            ["additionalItems", "unevaluatedItems"],
            reader.rest,
            writer.rest,
        )?;
        bounds(
            &mut found,
            ["minItems", "maxItems"],
            reader.size,
            writer.size,
        );
        bounds(
            &mut found,
            ["minContains", "maxContains"],
            reader.contained,
            writer.contained,
        );
        if reader.is_unique && !writer.is_unique {
            found.add(
                "UNIQUE_ITEMS_ADDED",
                "/uniqueItems",
                "the reader requires unique items and the writer does not",
            );
        }
        Ok(found)
    }

    /// Only the writer declares the property or item. `content` is the reader's.
    fn removed(&mut self, prefix: &str, content: Content, writer_side: Id) -> Result<Findings> {
        let mut found = Findings::default();
        match content {
            Content::Open => {}
            Content::Closed if matches!(self.writer.kind(writer_side), Kind::Nothing) => {}
            Content::Closed => found.add(
                &format!("{prefix}_REMOVED_FROM_CLOSED_CONTENT_MODEL"),
                "",
                "the writer declares it, and the reader's closed content model does not",
            ),
            Content::Partial(reader_side) => {
                found = self.nodes(reader_side, writer_side)?;
                if !found.is_empty() {
                    let kind =
                        format!("{prefix}_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL");
                    found.add(&kind, "", "only the writer declares it, and the reader's schema for other content rejects it");
                }
            }
        }
        Ok(found)
    }

    /// Only the reader declares the property or item. `content` is the writer's.
    fn added(
        &mut self,
        prefix: &str,
        prefix_if_open: &str,
        content: Content,
        reader_side: Id,
    ) -> Result<Findings> {
        let mut found = Findings::default();
        match content {
            Content::Closed => {}
            Content::Open if matches!(self.reader.kind(reader_side), Kind::Anything) => {}
            Content::Open => found.add(
                &format!("{prefix_if_open}_ADDED_TO_OPEN_CONTENT_MODEL"),
                "",
                "the reader restricts it, and the writer's open content model allows any value",
            ),
            Content::Partial(writer_side) => {
                found = self.nodes(reader_side, writer_side)?;
                if !found.is_empty() {
                    let kind =
                        format!("{prefix}_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL");
                    found.add(&kind, "", "only the reader declares it, and the writer's schema for other content allows more");
                }
            }
        }
        Ok(found)
    }

    fn added_property(
        &mut self,
        content: Content,
        reader_side: Id,
        is_required: bool,
    ) -> Result<Findings> {
        let has_default = self.reader.has_default(reader_side);
        let prefix = match (is_required, has_default) {
            (false, _) => "OPTIONAL_PROPERTY",
            (true, false) => "REQUIRED_PROPERTY",
            (true, true) => "REQUIRED_PROPERTY_WITH_DEFAULT",
        };
        let is_open = matches!(content, Content::Open);
        let mut found = self.added("PROPERTY", prefix, content, reader_side)?;
        if !is_open && is_required && !has_default {
            found.add(
                "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL",
                "",
                "the reader requires it without a default, and the writer lacks it",
            );
        }
        Ok(found)
    }

    fn rest(
        &mut self,
        found: &mut Findings,
        [additional, unevaluated]: [&str; 2],
        reader: Rest,
        writer: Rest,
    ) -> Result<()> {
        let pairs = [
            (additional, reader.additional, writer.additional),
            (unevaluated, reader.unevaluated, writer.unevaluated),
        ];
        for (keyword, reader_side, writer_side) in pairs {
            let path = format!("/{keyword}");
            let change = match (reader_side, writer_side) {
                (None, _) | (_, Some(NOTHING)) => continue,
                (Some(NOTHING), _) => "REMOVED",
                (Some(_), None) => "NARROWED",
                (Some(reader_side), Some(writer_side)) => {
                    found.nest(&path, self.nodes(reader_side, writer_side)?);
                    continue;
                }
            };
            found.add(
                &format!("{}_{change}", screaming_snake_case(keyword)),
                &path,
                format!("the reader allows fewer {keyword} than the writer"),
            );
        }
        Ok(())
    }

    fn dependencies(
        &mut self,
        found: &mut Findings,
        reader: &Object,
        writer: &Object,
    ) -> Result<()> {
        for (key, reader_side) in &reader.dependent_keys {
            self.budget.spend(1 + reader_side.len())?;
            let kind = match writer.dependent_keys.get(key) {
                None => "DEPENDENCY_ARRAY_ADDED",
                Some(writer_side) if reader_side.is_subset(writer_side) => continue,
                Some(writer_side) if reader_side.is_superset(writer_side) => {
                    "DEPENDENCY_ARRAY_EXTENDED"
                }
                Some(_) => "DEPENDENCY_ARRAY_CHANGED",
            };
            found.add(
                kind,
                &format!("/dependencies/{key}"),
                "the reader has a dependency that the writer lacks",
            );
        }
        for (key, reader_side) in &reader.dependent_schemas {
            self.budget.spend(1)?;
            let path = format!("/dependencies/{key}");
            match writer.dependent_schemas.get(key) {
                Some(writer_side) => found.nest(&path, self.nodes(*reader_side, *writer_side)?),
                None => found.add(
                    "DEPENDENCY_SCHEMA_ADDED",
                    &path,
                    "the reader has a dependency that the writer lacks",
                ),
            }
        }
        Ok(())
    }
}
