//! Parses Avro's JSON form.

use std::collections::{BTreeMap, BTreeSet};

use super::model::{
    Avro, Body, Field, Name, Named, Primitive, Properties, Type, branch_name, java_double,
};
use super::print;
use crate::error::{Budget, Limit, Result, invalid};
use crate::format::Dependency;
use crate::json::Json;

const TYPE_KEYS: &[&str] = &[
    "doc",
    "fields",
    "items",
    "name",
    "namespace",
    "size",
    "symbols",
    "values",
    "type",
    "aliases",
];
const FIELD_KEYS: &[&str] = &["default", "doc", "name", "order", "type", "aliases"];

pub fn parse(text: &str, dependencies: &[Dependency], strict: bool) -> Result<Avro> {
    let referenced: Vec<Json> = dependencies
        .iter()
        .map(|it| document(it.text))
        .collect::<Result<_>>()?;
    let root_json = document(text)?;
    let mut parser = Parser::default();
    for json in &referenced {
        parser.schema(json, "")?;
    }
    let imported: Vec<usize> = (0..parser.named.len()).collect();
    parser.strict = strict;
    let root = parser.schema(&root_json, "")?;
    if let Some(missing) = parser
        .named
        .iter()
        .find(|it| matches!(it.body, Body::Undefined))
    {
        return Err(invalid(format!(
            "the type {} is not defined",
            missing.name.full
        )));
    }
    if strict {
        check_defaults(&parser.named, imported.len())?;
    }
    let mut schema = Avro {
        root,
        named: parser.named,
        imported,
        text: String::new(),
    };
    schema.text = print::stored(&schema)?;
    Ok(schema)
}

fn document(text: &str) -> Result<Json> {
    let double = |digits: &str| java_double(digits.parse().unwrap_or(f64::NAN));
    Ok(Json::parse_with_comments(text)?.with_numbers(double))
}

#[derive(Default)]
struct Parser<'a> {
    /// The JSON that defined each named type.
    sources: BTreeMap<usize, &'a Json>,
    named: Vec<Named>,
    by_name: BTreeMap<String, usize>,
    strict: bool,
    expanded_bytes: usize,
}

impl<'a> Parser<'a> {
    fn schema(&mut self, json: &'a Json, space: &str) -> Result<Type> {
        match json {
            Json::String(name) => self.reference(name, space),
            Json::Array(branches) => self.union(branches, space),
            Json::Object(_) => self.object(json, space),
            _ => Err(invalid(format!("{json} is not a type"))),
        }
    }

    fn reference(&mut self, name: &str, space: &str) -> Result<Type> {
        if let Some(primitive) = Primitive::from_name(name) {
            return Ok(Type::Primitive(primitive, Vec::new()));
        }
        let qualified = Name::new(name, space);
        let known = self.by_name.get(&qualified.full).or(self.by_name.get(name));
        match known {
            Some(index) => Ok(Type::Named(*index)),
            None => self.slot(qualified).map(Type::Named),
        }
    }

    /// Every name has its own copies of the namespace.
    fn count(&mut self, name: &Name) -> Result<()> {
        self.expanded_bytes += size_of::<Name>() + name.full.len() + name.space.len();
        Limit::ExpandedBytes.check(self.expanded_bytes)
    }

    fn slot(&mut self, name: Name) -> Result<usize> {
        Limit::NameBytes.check(name.full.len())?;
        self.count(&name)?;
        let index = *self
            .by_name
            .entry(name.full.clone())
            .or_insert(self.named.len());
        if index == self.named.len() {
            self.named.push(Named {
                name,
                ..Named::default()
            });
        }
        Ok(index)
    }

    fn union(&mut self, branches: &'a [Json], space: &str) -> Result<Type> {
        let mut types = Vec::new();
        let mut seen = BTreeSet::new();
        for branch in branches {
            let branch = self.schema(branch, space)?;
            if matches!(branch, Type::Union(_)) {
                return Err(invalid("a union cannot directly contain a union"));
            }
            let name = branch_name(&self.named, &branch);
            if !seen.insert(name.to_owned()) {
                return Err(invalid(format!("a union contains {name} twice")));
            }
            types.push(branch);
        }
        Ok(Type::Union(types))
    }

    fn object(&mut self, json: &'a Json, space: &str) -> Result<Type> {
        let kind = required_text(json, "type")?;
        let extra = properties(json, TYPE_KEYS);
        if let Some(primitive) = Primitive::from_name(kind) {
            return Ok(Type::Primitive(primitive, extra));
        }
        match kind {
            "array" => Ok(Type::Array(
                Box::new(self.schema(required(json, "items")?, space)?),
                extra,
            )),
            "map" => Ok(Type::Map(
                Box::new(self.schema(required(json, "values")?, space)?),
                extra,
            )),
            "record" | "error" | "enum" | "fixed" => self.definition(json, kind, space, extra),
            // Like Java, treat any other name as a reference and ignore its properties.
            _ => self.reference(kind, space),
        }
    }

    fn definition(
        &mut self,
        json: &'a Json,
        kind: &str,
        space: &str,
        mut properties: Properties,
    ) -> Result<Type> {
        let name = self.name(
            required_text(json, "name")?,
            json.text("namespace").unwrap_or(space),
        )?;
        if Primitive::from_name(&name.full).is_some() {
            return Err(invalid(format!("a type cannot be named {}", name.full)));
        }
        let index = self.slot(name.clone())?;
        if let Some(first) = self.sources.insert(index, json) {
            // Like Java, accept a repeated definition if it is the same. Two references often share a type.
            let keys = ["type", "fields", "symbols", "size"];
            if keys.iter().any(|key| first.get(key) != json.get(key)) {
                return Err(invalid(format!("the type {} is defined twice", name.full)));
            }
            return Ok(Type::Named(index));
        }
        let body = match kind {
            "enum" => {
                properties.retain(|(key, _)| key != "default");
                self.enumeration(json)?
            }
            "fixed" => {
                let size = required(json, "size")?
                    .number::<i32>()
                    .and_then(|it| it.try_into().ok());
                Body::Fixed(
                    size.ok_or_else(|| invalid(format!("the size of {} is invalid", name.full)))?,
                )
            }
            _ => {
                let fields = array(json, "fields")?
                    .iter()
                    .map(|field| self.field(field, &name.space));
                Body::Record {
                    fields: fields.collect::<Result<_>>()?,
                    is_error: kind == "error",
                }
            }
        };
        let mut seen = BTreeSet::new();
        let aliases = aliases(json)?
            .into_iter()
            .map(|alias| self.name(&alias, &name.space));
        let mut aliases = aliases.collect::<Result<Vec<_>>>()?;
        aliases.retain(|alias| seen.insert(alias.full.clone()));
        let positions = positions(&name, &body)?;
        let doc = json.text("doc").map(Into::into);
        self.named[index] = Named {
            name,
            doc,
            aliases,
            properties,
            body,
            positions,
        };
        Ok(Type::Named(index))
    }

    fn enumeration(&self, json: &Json) -> Result<Body> {
        let symbols = strings(array(json, "symbols")?)?;
        symbols
            .iter()
            .try_for_each(|symbol| self.check_identifier(symbol))?;
        let default = json.text("default").map(String::from);
        if let Some(default) = default.as_ref().filter(|it| !symbols.contains(it)) {
            return Err(invalid(format!(
                "the default {default} is not a symbol of its enum"
            )));
        }
        Ok(Body::Enum { symbols, default })
    }

    fn field(&mut self, json: &'a Json, space: &str) -> Result<Field> {
        let name = required_text(json, "name")?;
        self.check_identifier(name)?;
        let schema = self.schema(required(json, "type")?, space)?;
        let order = json
            .get("order")
            .map(|it| it.as_str().unwrap_or_default().to_lowercase());
        if !matches!(
            order.as_deref(),
            None | Some("ascending" | "descending" | "ignore")
        ) {
            return Err(invalid(format!("the order of field {name} is invalid")));
        }
        let default = match (json.get("default"), &schema) {
            (
                Some(Json::String(text)),
                Type::Primitive(Primitive::Float | Primitive::Double, _),
            ) => {
                let number = text
                    .trim()
                    .parse()
                    .map_err(|_| invalid(format!("the default of field {name} is not a number")))?;
                Some(java_double(number))
            }
            (default, _) => default.cloned(),
        };
        Ok(Field {
            name: name.into(),
            schema,
            doc: json.text("doc").map(Into::into),
            default,
            order: order.filter(|order| order != "ascending"),
            aliases: aliases(json)?,
            properties: properties(json, FIELD_KEYS),
        })
    }

    fn name(&mut self, name: &str, space: &str) -> Result<Name> {
        let name = Name::new(name, space);
        Limit::NameBytes.check(name.full.len())?;
        self.count(&name)?;
        name.full
            .split('.')
            .try_for_each(|part| self.check_identifier(part))?;
        Ok(name)
    }

    fn check_identifier(&self, name: &str) -> Result<()> {
        Limit::NameBytes.check(name.len())?;
        let valid = name.starts_with(|c: char| !c.is_ascii_digit())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        if self.strict && !valid {
            return Err(invalid(format!("\"{name}\" is not a valid name")));
        }
        Ok(())
    }
}

fn positions(owner: &Name, body: &Body) -> Result<BTreeMap<String, usize>> {
    let names: Vec<&String> = match body {
        Body::Record { fields, .. } => fields.iter().map(|field| &field.name).collect(),
        Body::Enum { symbols, .. } => symbols.iter().collect(),
        Body::Fixed(_) | Body::Undefined => Vec::new(),
    };
    let mut positions = BTreeMap::new();
    for (position, name) in names.into_iter().enumerate() {
        if positions.insert(name.clone(), position).is_some() {
            return Err(invalid(format!("{} contains {name} twice", owner.full)));
        }
    }
    Ok(positions)
}

fn required<'a>(json: &'a Json, key: &str) -> Result<&'a Json> {
    json.get(key)
        .ok_or_else(|| invalid(format!("\"{key}\" is missing")))
}

fn required_text<'a>(json: &'a Json, key: &str) -> Result<&'a str> {
    required(json, key)?
        .as_str()
        .ok_or_else(|| invalid(format!("\"{key}\" must be a string")))
}

fn array<'a>(json: &'a Json, key: &str) -> Result<&'a [Json]> {
    match required(json, key)? {
        Json::Array(items) => Ok(items),
        _ => Err(invalid(format!("\"{key}\" must be an array"))),
    }
}

fn strings(items: &[Json]) -> Result<Vec<String>> {
    let text = |item: &Json| {
        item.as_str()
            .map(String::from)
            .ok_or_else(|| invalid(format!("{item} must be a string")))
    };
    items.iter().map(text).collect()
}

fn aliases(json: &Json) -> Result<Vec<String>> {
    if json.get("aliases").is_none() {
        return Ok(Vec::new());
    }
    let mut seen = BTreeSet::new();
    let mut aliases = strings(array(json, "aliases")?)?;
    aliases.retain(|alias| seen.insert(alias.clone()));
    Ok(aliases)
}

fn properties(json: &Json, reserved: &[&str]) -> Properties {
    json.members()
        .iter()
        .filter(|(key, _)| !reserved.contains(&key.as_str()))
        .cloned()
        .collect()
}

fn check_defaults(named: &[Named], first: usize) -> Result<()> {
    let mut defaults = Defaults {
        named,
        budget: Budget::for_conversion(),
    };
    for record in &named[first..] {
        let Body::Record { fields, .. } = &record.body else {
            continue;
        };
        for field in fields {
            if let Some(default) = &field.default
                && !defaults.fits(&field.schema, default, 0)?
            {
                return Err(invalid(format!(
                    "the default of field {}.{} does not match its type",
                    record.name.full, field.name
                )));
            }
        }
    }
    Ok(())
}

struct Defaults<'a> {
    named: &'a [Named],
    budget: Budget,
}

impl<'a> Defaults<'a> {
    /// Like Java, accepts any string for an enum or a fixed, and any branch of a union.
    fn fits(&mut self, schema: &'a Type, value: &'a Json, depth: usize) -> Result<bool> {
        Limit::Depth.check(depth)?;
        self.budget.spend(1 + value.members().len())?;
        let parts: Vec<(&Type, Option<&Json>)> = match (schema, value) {
            (Type::Primitive(primitive, _), _) => return Ok(fits_primitive(*primitive, value)),
            (Type::Union(branches), _) => {
                for branch in branches {
                    if self.fits(branch, value, depth + 1)? {
                        return Ok(true);
                    }
                }
                return Ok(false);
            }
            (Type::Array(inner, _), Json::Array(items)) => {
                items.iter().map(|it| (&**inner, Some(it))).collect()
            }
            (Type::Map(inner, _), Json::Object(members)) => members
                .iter()
                .map(|(_, value)| (&**inner, Some(value)))
                .collect(),
            (Type::Named(index), _) => match (&self.named[*index].body, value) {
                (Body::Record { fields, .. }, Json::Object(members)) => {
                    self.budget.spend(fields.len() * members.len() / 16)?;
                    fields
                        .iter()
                        .map(|it| (&it.schema, value.get(&it.name).or(it.default.as_ref())))
                        .collect()
                }
                (Body::Enum { .. } | Body::Fixed(_), Json::String(_)) => return Ok(true),
                _ => return Ok(false),
            },
            _ => return Ok(false),
        };
        self.budget.spend(parts.len())?;
        for (schema, value) in parts {
            if !value.map_or(Ok(false), |value| self.fits(schema, value, depth + 1))? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

fn fits_primitive(primitive: Primitive, value: &Json) -> bool {
    match primitive {
        Primitive::Null => *value == Json::Null,
        Primitive::Boolean => matches!(value, Json::Bool(_)),
        Primitive::Int => value.number::<i32>().is_some(),
        Primitive::Long => value.number::<i64>().is_some(),
        Primitive::Float | Primitive::Double => {
            matches!(value, Json::Number(_))
                || matches!(value.as_str(), Some("NaN" | "Infinity" | "-Infinity"))
        }
        Primitive::Bytes | Primitive::String => value.as_str().is_some(),
    }
}
