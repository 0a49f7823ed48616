//! Confluent's rules for objects and arrays. They depend on the content model: an open object allows any other
//! property, a closed one allows none, and a partially open one restricts them with a schema.

use super::compatibility::{Checker, bounds, screaming};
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
        for (key, written) in &writer.properties {
            let inner = match reader.properties.get(key) {
                Some(own) => self.nodes(*own, *written)?,
                None => {
                    let content = object_content(reader, key, self.budget)?;
                    self.removed("PROPERTY", content, *written)?
                }
            };
            found.nest(&format!("/properties/{key}"), inner);
        }
        for (key, own) in &reader.properties {
            let is_required = reader.required.contains(key);
            if !writer.properties.contains_key(key) {
                let content = object_content(writer, key, self.budget)?;
                found.nest(
                    &format!("/properties/{key}"),
                    self.added_property(content, *own, is_required)?,
                );
            } else if is_required
                && !writer.required.contains(key)
                && !self.reader.has_default(*own)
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
            (Some(own), Some(written)) => found.nest("/items", self.nodes(own, written)?),
            (Some(_), None) => found.add(
                "SCHEMA_ADDED",
                "/items",
                "the reader restricts the items and the writer does not",
            ),
            (None, _) => {}
        }
        for index in 0..reader.tuple.len().max(writer.tuple.len()) {
            let inner = match (reader.tuple.get(index), writer.tuple.get(index)) {
                (Some(own), Some(written)) => self.nodes(*own, *written)?,
                (Some(own), None) => {
                    self.added("ITEM", "ITEM", tuple_content(writer.rest), *own)?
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
    fn removed(&mut self, what: &str, content: Content, written: Id) -> Result<Findings> {
        let mut found = Findings::default();
        match content {
            Content::Open => {}
            Content::Closed if matches!(self.writer.kind(written), Kind::Nothing) => {}
            Content::Closed => found.add(
                &format!("{what}_REMOVED_FROM_CLOSED_CONTENT_MODEL"),
                "",
                "the writer declares it, and the reader's closed content model does not",
            ),
            Content::Partial(own) => {
                found = self.nodes(own, written)?;
                if !found.is_empty() {
                    let kind =
                        format!("{what}_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL");
                    found.add(&kind, "", "only the writer declares it, and the reader's schema for other content rejects it");
                }
            }
        }
        Ok(found)
    }

    /// Only the reader declares the property or item. `content` is the writer's.
    fn added(
        &mut self,
        what: &str,
        what_if_open: &str,
        content: Content,
        own: Id,
    ) -> Result<Findings> {
        let mut found = Findings::default();
        match content {
            Content::Closed => {}
            Content::Open if matches!(self.reader.kind(own), Kind::Anything) => {}
            Content::Open => found.add(
                &format!("{what_if_open}_ADDED_TO_OPEN_CONTENT_MODEL"),
                "",
                "the reader restricts it, and the writer's open content model allows any value",
            ),
            Content::Partial(written) => {
                found = self.nodes(own, written)?;
                if !found.is_empty() {
                    let kind = format!("{what}_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL");
                    found.add(&kind, "", "only the reader declares it, and the writer's schema for other content allows more");
                }
            }
        }
        Ok(found)
    }

    fn added_property(&mut self, content: Content, own: Id, is_required: bool) -> Result<Findings> {
        let has_default = self.reader.has_default(own);
        let what = match (is_required, has_default) {
            (false, _) => "OPTIONAL_PROPERTY",
            (true, false) => "REQUIRED_PROPERTY",
            (true, true) => "REQUIRED_PROPERTY_WITH_DEFAULT",
        };
        let is_open = matches!(content, Content::Open);
        let mut found = self.added("PROPERTY", what, content, own)?;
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
        for (keyword, own, written) in pairs {
            let path = format!("/{keyword}");
            let change = match (own, written) {
                (None, _) | (_, Some(NOTHING)) => continue,
                (Some(NOTHING), _) => "REMOVED",
                (Some(_), None) => "NARROWED",
                (Some(own), Some(written)) => {
                    found.nest(&path, self.nodes(own, written)?);
                    continue;
                }
            };
            found.add(
                &format!("{}_{change}", screaming(keyword)),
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
        for (key, own) in &reader.dependent_keys {
            self.budget.spend(1 + own.len())?;
            let kind = match writer.dependent_keys.get(key) {
                None => "DEPENDENCY_ARRAY_ADDED",
                Some(written) if own.is_subset(written) => continue,
                Some(written) if own.is_superset(written) => "DEPENDENCY_ARRAY_EXTENDED",
                Some(_) => "DEPENDENCY_ARRAY_CHANGED",
            };
            found.add(
                kind,
                &format!("/dependencies/{key}"),
                "the reader has a dependency that the writer lacks",
            );
        }
        for (key, own) in &reader.dependent_schemas {
            self.budget.spend(1)?;
            let path = format!("/dependencies/{key}");
            match writer.dependent_schemas.get(key) {
                Some(written) => found.nest(&path, self.nodes(*own, *written)?),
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
