//! Avro's schema resolution, as Java's `SchemaCompatibility` checks it.

use std::collections::BTreeMap;

use super::model::{Avro, Body, Field, Named, Primitive, Type, branch_name};
use crate::error::{Budget, Limit, Result};
use crate::format::Findings;

pub fn compare(reader: &Avro, writer: &Avro, budget: &mut Budget) -> Result<Findings> {
    let mut checker = Checker {
        reader: &reader.named,
        writer: &writer.named,
        budget,
        known: BTreeMap::new(),
    };
    let mut findings = checker.types(&reader.root, &writer.root, 0)?;
    for found in findings.0.iter_mut().filter(|found| found.path.is_empty()) {
        found.path.push('/');
    }
    Ok(findings)
}

struct Checker<'a> {
    reader: &'a [Named],
    writer: &'a [Named],
    budget: &'a mut Budget,
    /// Results for pairs of named types. A pair that is still being compared counts as compatible.
    known: BTreeMap<(usize, usize), Findings>,
}

fn promotes(writer: Primitive, reader: Primitive) -> bool {
    use Primitive::{Bytes, Double, Float, Int, Long, String};
    writer == reader
        || matches!(
            (writer, reader),
            (Int, Long | Float | Double)
                | (Long, Float | Double)
                | (Float, Double)
                | (String, Bytes)
                | (Bytes, String)
        )
}

fn names_match(reader: &Named, writer: &Named) -> bool {
    reader.name.simple == writer.name.simple || reader.aliases.contains(&writer.name)
}

impl Checker<'_> {
    fn types(&mut self, reader: &Type, writer: &Type, depth: usize) -> Result<Findings> {
        Limit::Depth.check(depth)?;
        self.budget.spend(1)?;
        let mut found = Findings::default();
        match (reader, writer) {
            (_, Type::Union(branches)) => {
                for (index, branch) in branches.iter().enumerate() {
                    found.nest(&format!("/{index}"), self.types(reader, branch, depth)?);
                }
            }
            (Type::Union(branches), _) => {
                for branch in branches {
                    // Skipping branches by name keeps wide unions cheap.
                    if let (Type::Named(reader_side), Type::Named(writer_side)) = (branch, writer)
                        && !names_match(&self.reader[*reader_side], &self.writer[*writer_side])
                        && !self.known.contains_key(&(*reader_side, *writer_side))
                    {
                        self.budget
                            .spend(1 + self.reader[*reader_side].aliases.len())?;
                        continue;
                    }
                    if self.types(branch, writer, depth)?.is_empty() {
                        return Ok(found);
                    }
                }
                let name = branch_name(self.writer, writer);
                found.add(
                    "MISSING_UNION_BRANCH",
                    "",
                    format!("no branch of the reader's union can read the writer's {name}"),
                );
            }
            (Type::Primitive(reader, _), Type::Primitive(writer, _))
                if promotes(*writer, *reader) => {}
            (Type::Array(reader, _), Type::Array(writer, _)) => {
                found.nest("/items", self.types(reader, writer, depth + 1)?)
            }
            (Type::Map(reader, _), Type::Map(writer, _)) => {
                found.nest("/values", self.types(reader, writer, depth + 1)?)
            }
            (Type::Named(reader), Type::Named(writer)) => {
                return self.named_cached(*reader, *writer, depth);
            }
            _ => {
                return Ok(mismatch(
                    branch_name(self.reader, reader),
                    branch_name(self.writer, writer),
                ));
            }
        }
        Ok(found)
    }

    fn named_cached(&mut self, reader: usize, writer: usize, depth: usize) -> Result<Findings> {
        if let Some(known) = self.known.get(&(reader, writer)) {
            self.budget.spend(known.steps())?;
            return Ok(known.clone());
        }
        self.known.insert((reader, writer), Findings::default());
        let found = self.named(&self.reader[reader], &self.writer[writer], depth)?;
        self.budget.spend(8 * found.steps())?;
        self.known.insert((reader, writer), found.clone());
        Ok(found)
    }

    fn named(&mut self, reader: &Named, writer: &Named, depth: usize) -> Result<Findings> {
        let reader_side = &reader.name.full;
        let writer_side = &writer.name.full;
        if std::mem::discriminant(&reader.body) != std::mem::discriminant(&writer.body) {
            return Ok(mismatch(reader_side, writer_side));
        }
        let mut found = Findings::default();
        self.budget.spend(reader.aliases.len())?;
        if !names_match(reader, writer) {
            found.add(
                "NAME_MISMATCH",
                "/name",
                format!("the reader's type {reader_side} is not named or aliased {writer_side}"),
            );
        }
        match (&reader.body, &writer.body) {
            (Body::Fixed(reader_side), Body::Fixed(writer_side)) if reader_side != writer_side => {
                found.add(
                    "FIXED_SIZE_MISMATCH",
                    "/size",
                    format!(
                        "the reader expects {reader_side} bytes and the writer has {writer_side}"
                    ),
                );
            }
            (Body::Enum { default: None, .. }, Body::Enum { symbols, .. }) => {
                self.budget.spend(symbols.len())?;
                let missing = symbols
                    .iter()
                    .filter(|it| !reader.positions.contains_key(*it));
                let missing = missing.map(String::as_str).collect::<Vec<_>>().join(", ");
                if !missing.is_empty() {
                    found.add(
                        "MISSING_ENUM_SYMBOLS",
                        "/symbols",
                        format!(
                            "the reader's enum {reader_side} has no default and lacks [{missing}]"
                        ),
                    );
                }
            }
            (
                Body::Record { fields, .. },
                Body::Record {
                    fields: writer_fields,
                    ..
                },
            ) => {
                for (index, field) in fields.iter().enumerate() {
                    let inner = self.field(field, writer, writer_fields, depth)?;
                    if !inner.is_empty() {
                        found.nest(&format!("/fields/{index}"), inner);
                    }
                }
            }
            _ => {}
        }
        Ok(found)
    }

    fn field(
        &mut self,
        field: &Field,
        writer: &Named,
        writer_fields: &[Field],
        depth: usize,
    ) -> Result<Findings> {
        self.budget.spend(1 + field.aliases.len())?;
        let name = &field.name;
        let mut sources = std::iter::once(name)
            .chain(&field.aliases)
            .filter_map(|name| writer.positions.get(name));
        let mut found = Findings::default();
        match (sources.next(), sources.next()) {
            (None, _) if field.default.is_some() => {}
            (None, _) => found.add(
                missing_field_kind(self.reader, field),
                "",
                format!("the reader's field '{name}' has no default value and the writer lacks it"),
            ),
            (Some(source), None) => {
                found.nest(
                    "/type",
                    self.types(&field.schema, &writer_fields[*source].schema, depth + 1)?,
                );
                for inner in found
                    .0
                    .iter_mut()
                    .filter(|inner| !inner.reason.contains("field '"))
                {
                    inner.reason = format!("in field '{name}', {}", inner.reason);
                }
            }
            (Some(_), Some(_)) => found.add(
                "AMBIGUOUS_FIELD_ALIAS",
                "",
                format!("the reader's field '{name}' matches several fields of the writer"),
            ),
        }
        Ok(found)
    }
}

/// Java reports a type mismatch if the field's type is an enum that has a default symbol.
fn missing_field_kind(named: &[Named], field: &Field) -> &'static str {
    match field.schema {
        Type::Named(index)
            if matches!(
                named[index].body,
                Body::Enum {
                    default: Some(_),
                    ..
                }
            ) =>
        {
            "TYPE_MISMATCH"
        }
        _ => "READER_FIELD_MISSING_DEFAULT_VALUE",
    }
}

fn mismatch(reader: &str, writer: &str) -> Findings {
    let mut found = Findings::default();
    found.add(
        "TYPE_MISMATCH",
        "",
        format!("the reader's type {reader} cannot read the writer's type {writer}"),
    );
    found
}
