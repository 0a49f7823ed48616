//! The keywords beside a `$ref` that concern the properties of its target. Confluent's rules compare the target and
//! those keywords separately, and would miss these changes.

use std::collections::BTreeSet;

use super::compatibility::Checker;
use super::model::{Id, JsonSchema, Kind, NOTHING, Object};
use crate::error::{Budget, Result};
use crate::format::Findings;

impl Checker<'_> {
    /// Finds newly required properties that the object does not declare itself.
    pub fn required_beside_reference(
        &mut self,
        found: &mut Findings,
        reader: &Object,
        writer: &Object,
    ) -> Result<()> {
        if !reader.is_beside_reference {
            return Ok(());
        }
        self.budget
            .spend(reader.required.len() + writer.required.len())?;
        let added = reader.required.difference(&writer.required);
        for key in added.filter(|key| !reader.properties.contains_key(*key)) {
            found.add(
                "REQUIRED_ATTRIBUTE_ADDED",
                &format!("/required/{key}"),
                "the reader requires it, and the writer does not",
            );
        }
        Ok(())
    }

    /// Finds properties that were removed from a target that `unevaluatedProperties: false` closes.
    pub fn closed_beside_reference(
        &mut self,
        found: &mut Findings,
        reader: Id,
        writer: Id,
    ) -> Result<()> {
        if self.reader.nodes[reader].unevaluated_properties != Some(NOTHING) {
            return Ok(());
        }
        let reader_objects = applied_objects(self.reader, reader, self.budget)?;
        let is_open = |it: &&Object| it.rest.is_declared || !it.patterns.is_empty();
        if reader_objects.iter().any(is_open)
            || !reader_objects.iter().any(|it| it.is_beside_reference)
        {
            return Ok(());
        }
        let declared: BTreeSet<&String> = reader_objects
            .iter()
            .flat_map(|it| it.properties.keys())
            .collect();
        let writer_objects = applied_objects(self.writer, writer, self.budget)?;
        for (key, id) in writer_objects.iter().flat_map(|it| &it.properties) {
            if !declared.contains(key) && !matches!(self.writer.kind(*id), Kind::Nothing) {
                found.add(
                    "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL",
                    &format!("/properties/{key}"),
                    "the writer declares it, and the reader's closed content model does not",
                );
            }
        }
        Ok(())
    }
}

/// The objects that can evaluate the properties of a value for which `root` is the schema.
fn applied_objects<'a>(
    schema: &'a JsonSchema,
    root: Id,
    budget: &mut Budget,
) -> Result<Vec<&'a Object>> {
    let mut objects = Vec::new();
    let mut seen = BTreeSet::new();
    let mut pending = vec![root];
    while let Some(id) = pending.pop() {
        budget.spend(1)?;
        if !seen.insert(schema.target(id)) {
            continue;
        }
        match schema.kind(id) {
            Kind::Combined(_, parts) => pending.extend(parts),
            Kind::Conditional(parts) => pending.extend(parts),
            Kind::Object(object) => {
                budget.spend(object.properties.len())?;
                pending.extend(object.dependent_schemas.values());
                objects.push(object.as_ref());
            }
            _ => {}
        }
    }
    Ok(objects)
}
