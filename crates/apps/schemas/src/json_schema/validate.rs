//! Checks a value against a JSON Schema.

use std::collections::BTreeSet;

use super::model::{
    Array, Criterion, Id, JsonSchema, Kind, Node, Number, Object, comparable, is_multiple,
};
use crate::error::{Budget, Error, Limit, Result, bad_data};
use crate::format::abridge;
use crate::json::Json;

pub fn validate(schema: &JsonSchema, value: &Json) -> Result<()> {
    let mut validator = Validator {
        schema,
        budget: Budget::for_conversion(),
        resources: Vec::new(),
    };
    validator
        .check(schema.root, &comparable(value), 0)
        .map(drop)
}

struct Validator<'a> {
    schema: &'a JsonSchema,
    budget: Budget,
    /// The resources with dynamic anchors that led to the current node, outermost first.
    resources: Vec<usize>,
}

/// The positions of the members or items that a schema has evaluated. It is empty if the schema has no use for them.
type Evaluated = Vec<usize>;

fn require(holds: bool, keyword: &str) -> Result<()> {
    if holds {
        Ok(())
    } else {
        Err(bad_data(format!("the value violates \"{keyword}\"")))
    }
}

fn with_path<T>(key: impl std::fmt::Display, result: Result<T>) -> Result<T> {
    result.map_err(|error| match error {
        Error::Data(reason) => bad_data(format!("{}: {reason}", abridge(&key.to_string()))),
        other => other,
    })
}

/// The work of comparing or copying a value.
fn weight(value: &Json) -> usize {
    let children = value
        .members()
        .iter()
        .map(|(key, value)| key.len() / 64 + weight(value));
    1 + value.as_str().map_or(0, str::len) / 64
        + children
            .chain(value.items().iter().map(weight))
            .sum::<usize>()
}

impl<'a> Validator<'a> {
    fn accepts(&mut self, id: Id, value: &Json, depth: usize) -> Result<Option<Evaluated>> {
        match self.check(id, value, depth) {
            Err(Error::Data(_)) => Ok(None),
            other => other.map(Some),
        }
    }

    fn check(&mut self, id: Id, value: &Json, depth: usize) -> Result<Evaluated> {
        Limit::Depth.check(depth)?;
        self.budget
            .spend(1 + value.as_str().map_or(0, str::len) / 64)?;
        let outer = self.resources.len();
        let node = self.enter(id)?;
        let evaluated = self.node(node, value, depth + 1);
        let evaluated = evaluated.and_then(|it| self.unevaluated(node, value, it, depth + 1));
        self.resources.truncate(outer);
        evaluated
    }

    /// Follows references, and records the resources on the way.
    fn enter(&mut self, mut id: Id) -> Result<&'a Node> {
        let anchors = &self.schema.dynamic_anchors;
        for _ in 0..=Limit::ReferenceDepth.max() {
            let node = &self.schema.nodes[id];
            self.resources
                .extend(node.resource.filter(|it| !anchors[it].is_empty()));
            let Kind::Reference(target) = node.kind else {
                return Ok(node);
            };
            self.budget.spend(1 + self.resources.len() / 8)?;
            let outermost = |name| self.resources.iter().find_map(|it| anchors[it].get(name));
            id = *node
                .dynamic_anchor
                .as_ref()
                .and_then(outermost)
                .unwrap_or(&target);
        }
        Err(Error::Limit(Limit::ReferenceDepth))
    }

    fn node(&mut self, node: &Node, value: &Json, depth: usize) -> Result<Evaluated> {
        match (&node.kind, value) {
            (Kind::Object(rules), Json::Object(_)) => self.object(rules, value, depth),
            (Kind::Array(rules), Json::Array(items)) => self.array(rules, items, depth),
            (Kind::Combined(criterion, parts), _) => self.combined(*criterion, parts, value, depth),
            (Kind::Not(inner), _) => {
                require(self.accepts(*inner, value, depth)?.is_none(), "not").map(|()| Vec::new())
            }
            (Kind::Conditional([condition, then, otherwise]), _) => {
                match self.accepts(*condition, value, depth)? {
                    Some(evaluated) => Ok([evaluated, self.check(*then, value, depth)?].concat()),
                    None => self.check(*otherwise, value, depth),
                }
            }
            _ => self.scalar(node, value).map(|()| Vec::new()),
        }
    }

    fn scalar(&mut self, node: &Node, value: &Json) -> Result<()> {
        match (&node.kind, value) {
            (Kind::Anything, _) | (Kind::Null, Json::Null) | (Kind::Boolean, Json::Bool(_)) => {
                Ok(())
            }
            (Kind::String { length, pattern }, Json::String(text)) => {
                require(
                    length.contain(text.chars().count() as f64),
                    "minLength or maxLength",
                )?;
                let matches = pattern
                    .as_ref()
                    .map(|it| it.matches(text, &mut self.budget));
                require(matches.unwrap_or(Ok(true))?, "pattern")
            }
            (Kind::Number(rules), Json::Number(_)) => {
                number(rules, value.number().unwrap_or(f64::NAN))
            }
            (Kind::Enum(values), _) => self
                .budget
                .spend(weight(value))
                .and(require(values.contains(value), "enum")),
            (Kind::Const(constant), _) => self
                .budget
                .spend(weight(constant))
                .and(require(constant == value, "const")),
            _ if node.is_inferred => Ok(()),
            (kind, _) => Err(bad_data(format!("expected {}", kind.name()))),
        }
    }

    fn combined(
        &mut self,
        criterion: Criterion,
        parts: &[Id],
        value: &Json,
        depth: usize,
    ) -> Result<Evaluated> {
        let mut matches = Vec::new();
        for part in parts {
            matches.extend(match criterion {
                Criterion::All => Some(self.check(*part, value, depth)?),
                Criterion::Any | Criterion::One => self.accepts(*part, value, depth)?,
            });
        }
        let holds = match criterion {
            Criterion::All => true,
            Criterion::Any => !matches.is_empty(),
            Criterion::One => matches.len() == 1,
        };
        self.budget
            .spend(matches.iter().map(Vec::len).sum::<usize>() / 8)?;
        require(holds, criterion.keyword()).map(|()| matches.concat())
    }

    fn unevaluated(
        &mut self,
        node: &Node,
        value: &Json,
        evaluated: Evaluated,
        depth: usize,
    ) -> Result<Evaluated> {
        let (id, count) = match (value, node.unevaluated_properties, node.unevaluated_items) {
            (Json::Object(members), Some(id), _) => (id, members.len()),
            (Json::Array(items), _, Some(id)) => (id, items.len()),
            _ => return Ok(evaluated),
        };
        self.budget.spend(count)?;
        let evaluated = BTreeSet::from_iter(evaluated);
        for index in (0..count).filter(|it| !evaluated.contains(it)) {
            match value.members().get(index) {
                Some((key, member)) => with_path(key, self.check(id, member, depth))?,
                None => with_path(index, self.check(id, &value.items()[index], depth))?,
            };
        }
        Ok((0..count).collect())
    }

    fn keys(&mut self, rules: &Object, members: &[(String, Json)], depth: usize) -> Result<()> {
        self.budget.spend(members.len() + rules.required.len())?;
        require(
            rules.size.contain(members.len() as f64),
            "minProperties or maxProperties",
        )?;
        let keys: BTreeSet<&String> = members.iter().map(|it| &it.0).collect();
        let dependent = keys
            .iter()
            .filter_map(|key| rules.dependent_keys.get(*key))
            .flatten();
        for key in rules.required.iter().chain(dependent) {
            self.budget.spend(1)?;
            with_path(key, require(keys.contains(key), "required"))?;
        }
        if let Some(id) = rules.names {
            for key in keys {
                with_path(key, self.check(id, &key.as_str().into(), depth))?;
            }
        }
        Ok(())
    }

    fn object(&mut self, rules: &Object, object: &Json, depth: usize) -> Result<Evaluated> {
        self.keys(rules, object.members(), depth)?;
        let mut evaluated = Vec::new();
        for (index, (key, value)) in object.members().iter().enumerate() {
            let mut schemas: Vec<Id> = rules.properties.get(key).copied().into_iter().collect();
            for (pattern, id) in &rules.patterns {
                schemas.extend(pattern.matches(key, &mut self.budget)?.then_some(*id));
            }
            if schemas.is_empty() {
                schemas.extend(rules.rest.declared());
            }
            evaluated.extend((self.schema.has_unevaluated && !schemas.is_empty()).then_some(index));
            for id in schemas {
                with_path(key, self.check(id, value, depth))?;
            }
            if let Some(id) = rules.dependent_schemas.get(key) {
                evaluated.extend(self.check(*id, object, depth)?);
                self.budget.spend(evaluated.len() / 8)?;
            }
        }
        Ok(evaluated)
    }

    fn array(&mut self, rules: &Array, items: &[Json], depth: usize) -> Result<Evaluated> {
        self.budget.spend(items.len())?;
        require(
            rules.size.contain(items.len() as f64),
            "minItems or maxItems",
        )?;
        if rules.is_unique {
            self.budget.spend(items.iter().map(weight).sum())?;
            require(
                items.iter().collect::<BTreeSet<_>>().len() == items.len(),
                "uniqueItems",
            )?;
        }
        let rest = if rules.is_tuple {
            rules.rest.declared()
        } else {
            rules.items
        };
        let mut contained = 0.0;
        let mut evaluated = Vec::new();
        for (index, item) in items.iter().enumerate() {
            let schema = rules.tuple.get(index).copied().or(rest);
            if let Some(id) = schema {
                with_path(index, self.check(id, item, depth))?;
            }
            let is_contained = match rules.contains {
                Some(id) => self.accepts(id, item, depth)?.is_some(),
                None => false,
            };
            contained += f64::from(is_contained);
            let is_evaluated = schema.is_some() || (is_contained && rules.evaluates_contained);
            evaluated.extend((self.schema.has_unevaluated && is_evaluated).then_some(index));
        }
        let is_enough =
            contained >= rules.contained.min.unwrap_or(1.0) && rules.contained.contain(contained);
        require(rules.contains.is_none() || is_enough, "contains").map(|()| evaluated)
    }
}

fn number(rules: &Number, value: f64) -> Result<()> {
    require(!rules.is_integer || value.fract() == 0.0, "type")?;
    require(rules.inclusive.contain(value), "minimum or maximum")?;
    let is_on_bound = [rules.exclusive.min, rules.exclusive.max].contains(&Some(value));
    require(
        rules.exclusive.contain(value) && !is_on_bound,
        "exclusiveMinimum or exclusiveMaximum",
    )?;
    require(
        rules
            .multiple_of
            .is_none_or(|factor| is_multiple(value, factor)),
        "multipleOf",
    )
}
