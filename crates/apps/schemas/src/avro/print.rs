//! Prints a schema like Java's `Schema.toString`.

use super::model::{Avro, Body, Field, Name, Named, Primitive, Properties, Type, java_double};
use crate::error::{Limit, Result};
use crate::json::Json;

pub fn stored(schema: &Avro) -> Result<String> {
    print(schema, &schema.imported, Form::Stored)
}

/// Sorts properties and aliases. Unlike Parsing Canonical Form, it keeps documentation and defaults.
pub fn normalized(schema: &Avro) -> Result<String> {
    print(schema, &schema.imported, Form::Normalized)
}

/// Includes the definitions of referenced types.
pub fn resolved(schema: &Avro) -> Result<String> {
    print(schema, &[], Form::Stored)
}

/// Is equal for two schemas if Java's `Schema.equals` holds and they have the same documentation and aliases.
pub fn comparable(schema: &Avro) -> Result<String> {
    print(schema, &[], Form::Sorted)
}

#[derive(Clone, Copy, PartialEq)]
enum Form {
    Stored,
    Sorted,
    Normalized,
}

fn print(schema: &Avro, known: &[usize], form: Form) -> Result<String> {
    let mut printed = vec![false; schema.named.len()];
    known.iter().for_each(|index| printed[*index] = true);
    let mut printer = Printer {
        named: &schema.named,
        printed,
        normalize: form == Form::Normalized,
        sort: form != Form::Stored,
    };
    Ok(printer.schema(&schema.root, "", 0)?.to_string())
}

struct Printer<'a> {
    named: &'a [Named],
    printed: Vec<bool>,
    normalize: bool,
    /// Whether properties and aliases are sorted.
    sort: bool,
}

fn put(members: &mut Properties, key: &str, value: impl Into<Json>) {
    let value = value.into();
    if value != Json::Null {
        members.push((key.into(), value));
    }
}

/// The shortest name that refers to `name` from inside the namespace `space`.
fn relative<'a>(name: &'a Name, space: &str) -> &'a str {
    let is_keyword = Primitive::from_name(&name.simple).is_some()
        || ["record", "enum", "array", "map", "union", "fixed"].contains(&name.simple.as_str());
    if name.space == space && !is_keyword {
        &name.simple
    } else {
        &name.full
    }
}

impl Printer<'_> {
    /// `depth` counts JSON levels. Forward references can make the output deeper than the input.
    fn schema(&mut self, schema: &Type, space: &str, depth: usize) -> Result<Json> {
        Limit::JsonDepth.check(depth + 2)?;
        let (kind, inner, properties) = match schema {
            Type::Primitive(primitive, properties) if properties.is_empty() => {
                return Ok(primitive.name().into());
            }
            Type::Primitive(primitive, properties) => (primitive.name(), None, properties),
            Type::Array(items, properties) => ("array", Some(("items", items)), properties),
            Type::Map(values, properties) => ("map", Some(("values", values)), properties),
            Type::Union(branches) => {
                let branches = branches
                    .iter()
                    .map(|branch| self.schema(branch, space, depth + 1));
                return branches.collect::<Result<_>>().map(Json::Array);
            }
            Type::Named(index) => return self.named(*index, space, depth),
        };
        let mut members = vec![("type".into(), kind.into())];
        if let Some((key, inner)) = inner {
            put(&mut members, key, self.schema(inner, space, depth + 1)?);
        }
        members.extend(self.properties(properties));
        Ok(Json::Object(members))
    }

    fn named(&mut self, index: usize, space: &str, depth: usize) -> Result<Json> {
        let named = &self.named[index];
        if std::mem::replace(&mut self.printed[index], true) {
            return Ok(relative(&named.name, space).into());
        }
        let kind = match named.body {
            Body::Record { is_error: true, .. } if !self.sort => "error",
            Body::Record { .. } | Body::Undefined => "record",
            Body::Enum { .. } => "enum",
            Body::Fixed(_) => "fixed",
        };
        let mut members = Vec::new();
        put(&mut members, "type", kind);
        put(&mut members, "name", named.name.simple.as_str());
        put(
            &mut members,
            "namespace",
            Some(named.name.space.as_str()).filter(|namespace| *namespace != space),
        );
        put(
            &mut members,
            "doc",
            named
                .doc
                .as_deref()
                .filter(|doc| !self.normalize || !doc.is_empty()),
        );
        match &named.body {
            Body::Record { fields, .. } => {
                let fields = fields
                    .iter()
                    .map(|field| self.field(field, &named.name.space, depth + 2));
                put(
                    &mut members,
                    "fields",
                    Json::Array(fields.collect::<Result<_>>()?),
                );
            }
            Body::Enum { symbols, default } => {
                put(&mut members, "symbols", Json::array(symbols.clone()));
                put(&mut members, "default", default.as_deref());
            }
            Body::Fixed(size) => put(&mut members, "size", Json::Number(size.to_string())),
            Body::Undefined => {}
        }
        members.extend(self.properties(&named.properties));
        let mut aliases: Vec<&Name> = named.aliases.iter().collect();
        if self.sort {
            aliases.sort_by_key(|alias| &alias.full);
        }
        if !aliases.is_empty() {
            put(
                &mut members,
                "aliases",
                Json::array(aliases.iter().map(|it| relative(it, &named.name.space))),
            );
        }
        Ok(Json::Object(members))
    }

    fn field(&mut self, field: &Field, space: &str, depth: usize) -> Result<Json> {
        let mut members = Vec::new();
        put(&mut members, "name", field.name.as_str());
        put(
            &mut members,
            "type",
            self.schema(&field.schema, space, depth + 1)?,
        );
        put(&mut members, "doc", field.doc.as_deref());
        if let Some(default) = &field.default {
            let is_float = matches!(
                field.schema,
                Type::Primitive(Primitive::Float | Primitive::Double, _)
            );
            let number = default.number().filter(|_| self.normalize && is_float);
            members.push((
                "default".into(),
                number.map_or_else(|| self.value(default), java_double),
            ));
        }
        put(&mut members, "order", field.order.as_deref());
        let mut aliases = field.aliases.clone();
        if self.sort {
            aliases.sort();
        }
        put(
            &mut members,
            "aliases",
            (!aliases.is_empty()).then(|| Json::array(aliases)),
        );
        members.extend(self.properties(&field.properties));
        Ok(Json::Object(members))
    }

    fn value(&self, value: &Json) -> Json {
        if self.sort {
            value.clone().sorted()
        } else {
            value.clone()
        }
    }

    fn properties(&self, properties: &Properties) -> Properties {
        let mut properties: Properties = properties
            .iter()
            .map(|(key, value)| (key.clone(), self.value(value)))
            .collect();
        if self.sort {
            // A logical type and a decimal's parameters come before the other properties.
            let logical = properties
                .iter()
                .find(|(name, _)| name == "logicalType")
                .and_then(|(_, value)| value.as_str());
            let first: &[&str] = match logical {
                Some("decimal") => &["logicalType", "precision", "scale"],
                Some(name) if is_logical_type(name) => &["logicalType"],
                _ => &[],
            };
            let is_leading = |key: &str, value: &Json| {
                first.contains(&key) && (key, value.number()) != ("scale", Some(0))
            };
            properties.sort_by_cached_key(|(key, value)| (!is_leading(key, value), key.clone()));
        }
        properties
    }
}

fn is_logical_type(name: &str) -> bool {
    let name = name.strip_prefix("local-").unwrap_or(name);
    ["uuid", "date", "duration", "big-decimal"].contains(&name)
        || name.starts_with("time-")
        || name.starts_with("timestamp-")
}
