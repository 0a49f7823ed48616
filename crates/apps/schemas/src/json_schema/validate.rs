//! Checks a value against a JSON Schema.

use std::collections::BTreeSet;

use super::model::{
    Array, Criterion, Id, JsonSchema, Kind, Number, Object, comparable, is_multiple,
};
use crate::error::{Budget, Error, Limit, Result, bad_data};
use crate::format::abridge;
use crate::json::Json;

pub fn validate(schema: &JsonSchema, value: &Json) -> Result<()> {
    let mut validator = Validator {
        schema,
        budget: Budget::for_conversion(),
    };
    validator.check(schema.root, &comparable(value), 0)
}

struct Validator<'a> {
    schema: &'a JsonSchema,
    budget: Budget,
}

fn require(holds: bool, keyword: &str) -> Result<()> {
    if holds {
        Ok(())
    } else {
        Err(bad_data(format!("the value violates \"{keyword}\"")))
    }
}

fn at(key: impl std::fmt::Display, result: Result<()>) -> Result<()> {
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

impl Validator<'_> {
    fn accepts(&mut self, id: Id, value: &Json, depth: usize) -> Result<bool> {
        match self.check(id, value, depth) {
            Err(Error::Data(_)) => Ok(false),
            other => other.map(|()| true),
        }
    }

    fn check(&mut self, id: Id, value: &Json, depth: usize) -> Result<()> {
        Limit::Depth.check(depth)?;
        self.budget
            .spend(1 + value.as_str().map_or(0, str::len) / 64)?;
        let node = &self.schema.nodes[self.schema.target(id)];
        let depth = depth + 1;
        match (&node.kind, value) {
            (Kind::Anything, _) | (Kind::Null, Json::Null) | (Kind::Boolean, Json::Bool(_)) => {
                Ok(())
            }
            (Kind::String { length, pattern }, Json::String(text)) => {
                require(
                    length.contain(text.chars().count() as f64),
                    "minLength or maxLength",
                )?;
                require(
                    pattern
                        .as_ref()
                        .map_or(Ok(true), |it| it.matches(text, &mut self.budget))?,
                    "pattern",
                )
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
            (Kind::Object(rules), Json::Object(_)) => self.object(rules, value, depth),
            (Kind::Array(rules), Json::Array(items)) => self.array(rules, items, depth),
            (Kind::Combined(Criterion::All, parts), _) => parts
                .iter()
                .try_for_each(|part| self.check(*part, value, depth)),
            (Kind::Combined(criterion, parts), _) => {
                let mut count = 0;
                for part in parts {
                    count += usize::from(self.accepts(*part, value, depth)?);
                }
                require(
                    count == 1 || (count > 1 && *criterion == Criterion::Any),
                    criterion.keyword(),
                )
            }
            (Kind::Not(inner), _) => require(!self.accepts(*inner, value, depth)?, "not"),
            (Kind::Conditional([condition, then, otherwise]), _) => {
                let branch = if self.accepts(*condition, value, depth)? {
                    then
                } else {
                    otherwise
                };
                self.check(*branch, value, depth)
            }
            _ if node.is_inferred => Ok(()),
            (kind, _) => Err(bad_data(format!("expected {}", kind.name()))),
        }
    }

    fn object(&mut self, rules: &Object, object: &Json, depth: usize) -> Result<()> {
        let members = object.members();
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
            at(key, require(keys.contains(key), "required"))?;
        }
        for (key, value) in members {
            let mut schemas: Vec<Id> = rules.properties.get(key).copied().into_iter().collect();
            for (pattern, id) in &rules.patterns {
                schemas.extend(pattern.matches(key, &mut self.budget)?.then_some(*id));
            }
            if schemas.is_empty() {
                schemas.extend(rules.rest.schema());
            }
            at(
                key,
                schemas
                    .into_iter()
                    .try_for_each(|id| self.check(id, value, depth)),
            )?;
            if let Some(id) = rules.names {
                at(key, self.check(id, &key.as_str().into(), depth))?;
            }
            if let Some(id) = rules.dependent_schemas.get(key) {
                self.check(*id, object, depth)?;
            }
        }
        Ok(())
    }

    fn array(&mut self, rules: &Array, items: &[Json], depth: usize) -> Result<()> {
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
        // `additionalItems` has no effect without a tuple.
        let rest = if rules.tuple.is_empty() {
            rules.items.or(rules.rest.unevaluated)
        } else {
            rules.rest.schema()
        };
        let mut contained = 0.0;
        for (index, item) in items.iter().enumerate() {
            if let Some(id) = rules.tuple.get(index).copied().or(rest) {
                at(index, self.check(id, item, depth))?;
            }
            if let Some(id) = rules.contains {
                contained += f64::from(self.accepts(id, item, depth)?);
            }
        }
        let is_enough =
            contained >= rules.contained.min.unwrap_or(1.0) && rules.contained.contain(contained);
        require(rules.contains.is_none() || is_enough, "contains")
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
