//! Confluent's rules for JSON Schema. They compare keywords structurally, so they reject some changes that are safe.
//! They also accept a few that are not: they ignore `if`, `contains` and changes to `patternProperties`.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;

use super::model::{Bounds, Criterion, Id, JsonSchema, Kind, Number, is_multiple};
use super::pattern::Pattern;
use crate::error::{Budget, Result};
use crate::format::Findings;

/// Deeper pairs are compared later, so that a long chain of definitions needs no more stack.
const DEPTH_MAX: usize = 100;

pub fn compare(reader: &JsonSchema, writer: &JsonSchema, budget: &mut Budget) -> Result<Findings> {
    let mut checker = Checker {
        reader,
        writer,
        budget,
        is_negated: false,
        depth: 0,
        known: BTreeMap::new(),
        assumed: BTreeSet::new(),
        deferred: Vec::new(),
    };
    let mut all = Findings::default();
    all.nest("#", checker.compare_to_fixpoint(reader.root, writer.root)?);
    all.0
        .iter_mut()
        .filter(|it| it.path == "#")
        .for_each(|it| it.path.push('/'));
    checker.dynamic_anchors(&mut all)?;
    Ok(all)
}

/// For each anchor that a dynamic reference names, the nodes that have it.
fn dynamic_targets(schema: &JsonSchema) -> BTreeMap<&str, Vec<Id>> {
    let names = schema
        .nodes
        .iter()
        .filter_map(|it| it.dynamic_anchor.as_deref());
    let mut targets: BTreeMap<&str, Vec<Id>> = names.map(|name| (name, Vec::new())).collect();
    for (name, id) in schema.dynamic_anchors.values().flatten() {
        targets.entry(name).and_modify(|ids| ids.push(*id));
    }
    targets
}

type Pair = (bool, Id, Id);

pub struct Checker<'a> {
    pub reader: &'a JsonSchema,
    pub writer: &'a JsonSchema,
    pub budget: &'a mut Budget,
    /// Inside `not`, the two schemas have exchanged their roles.
    is_negated: bool,
    depth: usize,
    /// `None` while the pair is being compared.
    known: BTreeMap<Pair, Option<Findings>>,
    /// The pairs that were taken as compatible, because they are recursive or deferred.
    assumed: BTreeSet<Pair>,
    deferred: Vec<Pair>,
}

impl Checker<'_> {
    /// Compares two nodes. If an assumption was wrong, the results that can have relied on it are computed again.
    fn compare_to_fixpoint(&mut self, reader: Id, writer: Id) -> Result<Findings> {
        let mut deep = Findings::default();
        loop {
            let mut found = self.nodes(reader, writer)?;
            while let Some((is_negated, reader, writer)) = self.deferred.pop() {
                self.set_negated(is_negated);
                let inner = self.nodes(reader, writer)?;
                self.set_negated(false);
                if !is_negated {
                    deep.nest("/...", inner);
                }
            }
            let assumed = std::mem::take(&mut self.assumed);
            let is_incompatible =
                |known: &Option<Findings>| known.as_ref().is_some_and(|it| !it.is_empty());
            if !assumed
                .iter()
                .any(|pair| is_incompatible(&self.known[pair]))
            {
                // An incompatible result is not computed again, so it can lack what the deferred pairs have added.
                deep.0
                    .retain(|it| !found.is_empty() && !found.has_kind(&it.kind));
                found.nest("", deep);
                return Ok(found);
            }
            self.budget.spend(self.known.len())?;
            self.known.retain(|_, known| is_incompatible(known));
        }
    }

    /// The nodes are compared by their static targets. This compares the targets that can override those.
    fn dynamic_anchors(&mut self, found: &mut Findings) -> Result<()> {
        let written = dynamic_targets(self.writer);
        for (name, reader_side) in dynamic_targets(self.reader) {
            let writer_side = written.get(name).map_or(&[][..], Vec::as_slice);
            if reader_side.len().max(writer_side.len()) <= 1 {
                continue;
            }
            if reader_side.len() != writer_side.len() {
                let reason = "the dynamic anchor has other definitions in the reader, which cannot be compared";
                found.add("DYNAMIC_ANCHOR_CHANGED", &format!("#{name}"), reason);
                continue;
            }
            for (reader, writer) in reader_side.iter().zip(writer_side) {
                found.nest(
                    &format!("#{name}"),
                    self.compare_to_fixpoint(*reader, *writer)?,
                );
            }
        }
        Ok(())
    }

    pub fn nodes(&mut self, reader: Id, writer: Id) -> Result<Findings> {
        let reader = self.reader.target(reader);
        let writer = self.writer.target(writer);
        let pair = (self.is_negated, reader, writer);
        if let Some(known) = self.known.get(&pair) {
            self.assumed.extend(known.is_none().then_some(pair));
            let known = known.clone().unwrap_or_default();
            self.budget.spend(known.steps())?;
            return Ok(known);
        }
        if self.depth == DEPTH_MAX {
            self.budget.spend(4)?;
            self.assumed.insert(pair);
            self.deferred.push(pair);
            return Ok(Findings::default());
        }
        self.known.insert(pair, None);
        self.depth += 1;
        let found = if self.fits_a_branch(reader, writer)? {
            Findings::default()
        } else {
            let mut found = self.kinds(reader, writer)?;
            self.closed_beside_reference(&mut found, reader, writer)?;
            found
        };
        self.depth -= 1;
        self.budget.spend(4 * found.steps())?;
        self.known.insert(pair, Some(found.clone()));
        Ok(found)
    }

    /// If only one side is a combination, one of its branches can be enough.
    fn fits_a_branch(&mut self, reader: Id, writer: Id) -> Result<bool> {
        let pairs: Vec<(Id, Id)> = match (self.reader.kind(reader), self.writer.kind(writer)) {
            (Kind::Combined(..), Kind::Combined(..)) => Vec::new(),
            (Kind::Combined(criterion, parts), _)
                if parts.len() == 1 || *criterion != Criterion::All =>
            {
                parts.iter().map(|it| (*it, writer)).collect()
            }
            (_, Kind::Combined(criterion, parts))
                if parts.len() == 1 || *criterion == Criterion::All =>
            {
                parts.iter().map(|it| (reader, *it)).collect()
            }
            _ => Vec::new(),
        };
        self.budget.spend(pairs.len() / 16)?;
        for (reader, writer) in pairs {
            if self.nodes(reader, writer)?.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn kinds(&mut self, reader: Id, writer: Id) -> Result<Findings> {
        let reader = &self.reader.nodes[reader];
        let writer = &self.writer.nodes[writer];
        let mut found = Findings::default();
        match (&reader.kind, &writer.kind) {
            (Kind::Anything, _) | (_, Kind::Nothing) => {}
            (
                Kind::String { length, pattern },
                Kind::String {
                    length: written,
                    pattern: writer_side,
                },
            ) => {
                bounds(&mut found, ["minLength", "maxLength"], *length, *written);
                patterns(&mut found, pattern.as_ref(), writer_side.as_ref());
            }
            (Kind::Number(reader_side), Kind::Number(writer_side)) => {
                numbers(&mut found, reader_side, writer_side)
            }
            (Kind::Enum(reader_side), Kind::Enum(writer_side)) => {
                self.budget.spend(reader_side.len() + writer_side.len())?;
                if let Some(missing) = writer_side.difference(reader_side).next() {
                    let kind = if reader_side.is_subset(writer_side) {
                        "ENUM_ARRAY_NARROWED"
                    } else {
                        "ENUM_ARRAY_CHANGED"
                    };
                    found.add(
                        kind,
                        "/enum",
                        format!("the reader's enum lacks the writer's value {missing}"),
                    );
                }
            }
            (Kind::Const(reader_side), Kind::Const(writer_side)) if reader_side != writer_side => {
                found.add(
                    "ENUM_ARRAY_CHANGED",
                    "/const",
                    "the reader's constant differs from the writer's",
                );
            }
            (Kind::Object(reader_side), Kind::Object(writer_side)) => {
                return self.objects(reader_side, writer_side);
            }
            (Kind::Array(reader_side), Kind::Array(writer_side)) => {
                return self.arrays(reader_side, writer_side);
            }
            (Kind::Combined(reader_side, parts), Kind::Combined(writer_side, written)) => {
                return self.combined((*reader_side, parts), (*writer_side, written));
            }
            (Kind::Not(reader_side), Kind::Not(writer_side)) => {
                return self.negations(*reader_side, *writer_side);
            }
            (reader_side, writer_side)
                if discriminant(reader_side) == discriminant(writer_side) => {}
            _ if reader.is_connect_bytes && writer.is_connect_bytes => {}
            (reader_side, writer_side) => found.add(
                "TYPE_CHANGED",
                "",
                format!(
                    "the reader expects {} and the writer has {}",
                    reader_side.name(),
                    writer_side.name()
                ),
            ),
        }
        Ok(found)
    }

    fn negations(&mut self, reader: Id, writer: Id) -> Result<Findings> {
        self.set_negated(!self.is_negated);
        let inner = self.nodes(writer, reader)?;
        self.set_negated(!self.is_negated);
        let mut found = Findings::default();
        if !inner.is_empty() {
            found.add(
                "NOT_TYPE_EXTENDED",
                "/not",
                "the reader excludes values that the writer allows",
            );
        }
        Ok(found)
    }

    fn set_negated(&mut self, is_negated: bool) {
        if std::mem::replace(&mut self.is_negated, is_negated) != is_negated {
            std::mem::swap(&mut self.reader, &mut self.writer);
        }
    }

    fn combined(
        &mut self,
        (reader_side, parts): (Criterion, &[Id]),
        (writer_side, written): (Criterion, &[Id]),
    ) -> Result<Findings> {
        let mut found = Findings::default();
        let is_wider = reader_side == writer_side
            || reader_side == Criterion::Any
            || (written.len() == 1 && (parts.len() == 1 || reader_side == Criterion::One))
            || (parts.len() == 1 && writer_side == Criterion::All);
        if !is_wider {
            found.add(
                "COMBINED_TYPE_CHANGED",
                "",
                format!(
                    "the reader has {} and the writer has {}",
                    reader_side.keyword(),
                    writer_side.keyword()
                ),
            );
            return Ok(found);
        }
        if parts.len() > written.len() && reader_side == Criterion::All {
            found.add(
                "PRODUCT_TYPE_EXTENDED",
                "",
                "the reader's allOf has more subschemas than the writer's",
            );
        } else if parts.len() < written.len() && writer_side != Criterion::All {
            found.add(
                "SUM_TYPE_NARROWED",
                "",
                "the reader has fewer alternatives than the writer",
            );
        }
        let mut edges = vec![Vec::new(); written.len()];
        for (readers, writer) in edges.iter_mut().zip(written) {
            for (index, reader) in parts.iter().enumerate() {
                readers.extend(self.nodes(*reader, *writer)?.is_empty().then_some(index));
            }
        }
        if matching_size(&edges, parts.len(), self.budget)? < parts.len().min(written.len()) {
            let reason = format!(
                "a subschema of the writer's {} has no compatible counterpart in the reader",
                writer_side.keyword()
            );
            found.add("COMBINED_TYPE_SUBSCHEMAS_CHANGED", "", reason);
        }
        Ok(found)
    }
}

/// The size of a maximum bipartite matching. `edges[left]` lists the right vertices that `left` can be paired with.
fn matching_size(edges: &[Vec<usize>], right_count: usize, budget: &mut Budget) -> Result<usize> {
    let mut left_of: Vec<Option<usize>> = vec![None; right_count];
    let mut right_of: Vec<Option<usize>> = vec![None; edges.len()];
    for start in 0..edges.len() {
        let mut reached_from = vec![None; right_count];
        let mut pending = vec![start];
        let mut free = None;
        while free.is_none()
            && let Some(left) = pending.pop()
        {
            budget.spend(1 + edges[left].len() / 8)?;
            for &right in &edges[left] {
                if reached_from[right].is_none() {
                    reached_from[right] = Some(left);
                    pending.extend(left_of[right]);
                    free = free.or(left_of[right].is_none().then_some(right));
                }
            }
        }
        while let Some(right) = free
            && let Some(left) = reached_from[right]
        {
            left_of[right] = Some(left);
            free = right_of[left].replace(right);
        }
    }
    Ok(right_of.iter().flatten().count())
}

/// Converts a keyword such as `maxLength` to the prefix of an error type, such as `MAX_LENGTH`.
pub fn screaming_snake_case(keyword: &str) -> String {
    let parts = keyword.chars().flat_map(|c| {
        [
            c.is_ascii_uppercase().then_some('_'),
            Some(c.to_ascii_uppercase()),
        ]
    });
    parts.flatten().collect()
}

pub fn bounds(found: &mut Findings, [min, max]: [&str; 2], reader: Bounds, writer: Bounds) {
    let sides = [
        (max, reader.max, writer.max, -1.0, "DECREASED"),
        (min, reader.min, writer.min, 1.0, "INCREASED"),
    ];
    for (keyword, reader_side, writer_side, sign, tightened) in sides {
        let Some(reader_side) = reader_side else {
            continue;
        };
        let (change, written) = match writer_side {
            None => ("ADDED", "absent".into()),
            Some(writer_side) if sign * reader_side > sign * writer_side => {
                (tightened, writer_side.to_string())
            }
            Some(_) => continue,
        };
        let reason =
            format!("{keyword} is {reader_side} in the reader and {written} in the writer");
        found.add(
            &format!("{}_{change}", screaming_snake_case(keyword)),
            &format!("/{keyword}"),
            reason,
        );
    }
}

fn patterns(found: &mut Findings, reader: Option<&Pattern>, writer: Option<&Pattern>) {
    if let Some(reader_side) = reader
        && writer.is_none_or(|it| it.source != reader_side.source)
    {
        let kind = if writer.is_some() {
            "PATTERN_CHANGED"
        } else {
            "PATTERN_ADDED"
        };
        found.add(
            kind,
            "/pattern",
            "the reader requires a pattern that the writer does not",
        );
    }
}

fn numbers(found: &mut Findings, reader: &Number, writer: &Number) {
    bounds(
        found,
        ["minimum", "maximum"],
        reader.inclusive,
        writer.inclusive,
    );
    bounds(
        found,
        ["exclusiveMinimum", "exclusiveMaximum"],
        reader.exclusive,
        writer.exclusive,
    );
    let change = match (reader.multiple_of, writer.multiple_of) {
        (None, _) => None,
        (Some(_), None) => Some("MULTIPLE_OF_ADDED"),
        (Some(reader_side), Some(writer_side)) if is_multiple(writer_side, reader_side) => None,
        (Some(reader_side), Some(writer_side)) if is_multiple(reader_side, writer_side) => {
            Some("MULTIPLE_OF_EXPANDED")
        }
        _ => Some("MULTIPLE_OF_CHANGED"),
    };
    if let Some(kind) = change {
        found.add(
            kind,
            "/multipleOf",
            "the writer allows numbers that are not multiples of the reader's factor",
        );
    }
    if reader.is_integer && !writer.is_integer {
        found.add(
            "TYPE_NARROWED",
            "",
            "the reader expects an integer and the writer has any number",
        );
    }
}
