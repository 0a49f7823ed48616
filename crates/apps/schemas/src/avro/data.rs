//! Converts between Avro's binary encoding and its JSON encoding.

use std::fmt::{Display, Write};

use super::decimal::DIGITS_MAX;
use super::logical::{Binary, Logical, parse_uuid};
use super::model::{
    Avro, Body, Field, Named, Primitive, Type, branch_name, java_double, java_float,
};
use super::temporal::Temporal;
use crate::error::{Budget, Error, Limit, Result, bad_data};
use crate::format::Notation;
use crate::json::{Json, Quoted};
use crate::wire::{read_long, read_size, take, write_long};

pub fn decode(schema: &Avro, payload: &[u8], notation: Notation) -> Result<String> {
    let mut decoder = Decoder {
        named: &schema.named,
        input: payload,
        out: String::new(),
        budget: Budget::for_conversion(),
        notation,
    };
    if let Type::Primitive(Primitive::Bytes, _) = schema.root {
        // Confluent's serializers write a top-level `bytes` value without its length.
        match Logical::from_schema(&schema.named, &schema.root) {
            Some(Logical::Binary(kind, _)) => decoder.binary(kind, payload.len())?,
            _ => decoder.bytes(payload.len())?,
        }
    } else {
        decoder.value(&schema.root, 0)?;
    }
    if !decoder.input.is_empty() {
        return Err(bad_data(format!(
            "{} bytes follow the Avro value",
            decoder.input.len()
        )));
    }
    Ok(decoder.out)
}

pub fn encode(schema: &Avro, value: &Json, notation: Notation) -> Result<Vec<u8>> {
    let mut encoder = Encoder {
        named: &schema.named,
        out: Vec::new(),
        budget: Budget::for_conversion(),
        notation: Some(notation),
    };
    encoder.value(&schema.root, value, 0)?;
    if let Type::Primitive(Primitive::Bytes, _) = schema.root {
        let mut content = &encoder.out[..];
        read_size(&mut content)?;
        return Ok(content.into());
    }
    Ok(encoder.out)
}

/// The work of converting a decimal with this many bytes or digits.
fn decimal_steps(length: usize) -> usize {
    (length.min(DIGITS_MAX) / 32).pow(2)
}

/// The logical type is searched among the properties, of which there can be any number.
fn property_count(named: &[Named], schema: &Type) -> usize {
    match schema {
        Type::Primitive(_, properties) => properties.len(),
        Type::Named(index) if matches!(named[*index].body, Body::Fixed(_)) => {
            named[*index].properties.len()
        }
        _ => 0,
    }
}

/// Whether a union consists of null and one other type.
fn is_optional(branches: &[Type]) -> bool {
    let is_null = |it: &Type| matches!(it, Type::Primitive(Primitive::Null, _));
    branches.len() == 2 && branches.iter().any(is_null)
}

struct Decoder<'a> {
    named: &'a [Named],
    input: &'a [u8],
    out: String,
    budget: Budget,
    notation: Notation,
}

impl<'a> Decoder<'a> {
    fn emit(&mut self, text: impl Display) -> Result<()> {
        write!(self.out, "{text}").map_err(bad_data)?;
        Limit::RecordBytes.check(self.out.len())
    }

    fn value(&mut self, schema: &Type, depth: usize) -> Result<()> {
        Limit::Depth.check(depth)?;
        self.budget
            .spend(1 + property_count(self.named, schema) / 8)?;
        match Logical::from_schema(self.named, schema) {
            Some(Logical::Temporal(kind)) if self.notation == Notation::Readable => {
                return self.temporal(kind);
            }
            Some(Logical::Binary(kind, size)) => {
                let size = size.map_or_else(|| read_size(&mut self.input), Ok)?;
                return self.binary(kind, size);
            }
            Some(Logical::Temporal(_) | Logical::TextUuid) | None => {}
        }
        match schema {
            Type::Primitive(primitive, _) => self.primitive(*primitive),
            Type::Array(items, _) => self.blocks(items, false, depth),
            Type::Map(values, _) => self.blocks(values, true, depth),
            Type::Named(index) => self.named(&self.named[*index].body, depth),
            Type::Union(branches) => match self.choose(branches)? {
                Type::Primitive(Primitive::Null, _) => self.emit("null"),
                // The name of the underlying type would only mislead.
                branch if is_optional(branches) && self.logical(branch).is_some() => {
                    self.value(branch, depth)
                }
                branch => {
                    self.emit(format_args!(
                        "{{{}:",
                        Quoted(branch_name(self.named, branch))
                    ))?;
                    self.value(branch, depth)?;
                    self.emit('}')
                }
            },
        }
    }

    fn logical(&self, schema: &Type) -> Option<Logical> {
        let is_readable = self.notation == Notation::Readable;
        is_readable.then(|| Logical::from_schema(self.named, schema))?
    }

    /// A value that has no readable form stays a number.
    fn temporal(&mut self, kind: Temporal) -> Result<()> {
        let value = read_long(&mut self.input)?;
        match kind.format(value) {
            Some(text) => self.emit(Quoted(&text)),
            None => self.emit(value),
        }
    }

    fn binary(&mut self, kind: Binary, size: usize) -> Result<()> {
        if self.notation == Notation::Standard {
            let bytes = take(&mut self.input, size)?;
            return match kind.escaped(bytes) {
                Some(text) => self.emit(text),
                None => self.emit(Quoted(&latin1_text(bytes))),
            };
        }
        self.budget.spend(decimal_steps(size))?;
        let text = kind.format(take(&mut self.input, size)?);
        self.emit(Quoted(
            &text.ok_or_else(|| bad_data("a decimal is invalid or too long"))?,
        ))
    }

    fn choose<'b, T>(&mut self, choices: &'b [T]) -> Result<&'b T> {
        let index = read_size(&mut self.input)?;
        choices
            .get(index)
            .ok_or_else(|| bad_data(format!("the union or enum has no index {index}")))
    }

    fn named(&mut self, body: &Body, depth: usize) -> Result<()> {
        match body {
            Body::Record { fields, .. } => {
                self.emit('{')?;
                for (index, field) in fields.iter().enumerate() {
                    let comma = if index == 0 { "" } else { "," };
                    self.emit(format_args!("{comma}{}:", Quoted(&field.name)))?;
                    self.value(&field.schema, depth + 1)?;
                }
                self.emit('}')
            }
            Body::Enum { symbols, .. } => {
                let symbol = self.choose(symbols)?;
                self.emit(Quoted(symbol))
            }
            Body::Fixed(size) => self.bytes(*size),
            Body::Undefined => unreachable!("the parser rejects undefined types"),
        }
    }

    fn blocks(&mut self, inner: &Type, is_map: bool, depth: usize) -> Result<()> {
        self.emit(if is_map { '{' } else { '[' })?;
        let mut comma = "";
        loop {
            let count = read_long(&mut self.input)?;
            if count == 0 {
                return self.emit(if is_map { '}' } else { ']' });
            }
            if count < 0 {
                // A negative count is followed by the block's size in bytes.
                read_long(&mut self.input)?;
            }
            for _ in 0..count.unsigned_abs() {
                self.emit(std::mem::replace(&mut comma, ","))?;
                if is_map {
                    self.primitive(Primitive::String)?;
                    self.emit(':')?;
                }
                self.value(inner, depth + 1)?;
            }
        }
    }

    fn primitive(&mut self, primitive: Primitive) -> Result<()> {
        let input: &mut &'a [u8] = &mut self.input;
        let value = match primitive {
            Primitive::Null => Json::Null,
            Primitive::Boolean => match take(input, 1)?[0] {
                byte @ (0 | 1) => Json::Bool(byte == 1),
                byte => return Err(bad_data(format!("{byte} is not a boolean"))),
            },
            Primitive::Int => i32::try_from(read_long(input)?)
                .map_err(|_| bad_data("an int exceeds 32 bits"))?
                .into(),
            Primitive::Long => Json::Number(read_long(input)?.to_string()),
            Primitive::Float => java_float(f32::from_le_bytes(
                take(input, 4)?.try_into().map_err(bad_data)?,
            )),
            Primitive::Double => java_double(f64::from_le_bytes(
                take(input, 8)?.try_into().map_err(bad_data)?,
            )),
            Primitive::Bytes => {
                let size = read_size(input)?;
                return self.bytes(size);
            }
            Primitive::String => {
                let size = read_size(input)?;
                let text = String::from_utf8_lossy(take(input, size)?);
                return self.emit(Quoted(&text));
            }
        };
        self.emit(value)
    }

    fn bytes(&mut self, size: usize) -> Result<()> {
        let text = latin1_text(take(&mut self.input, size)?);
        self.emit(Quoted(&text))
    }
}

struct Encoder<'a> {
    named: &'a [Named],
    out: Vec<u8>,
    budget: Budget,
    /// `None` inside a field's default, which is always in the standard notation and is not checked.
    notation: Option<Notation>,
}

fn expected(type_name: &str) -> Error {
    bad_data(format!("expected a value of type {type_name}"))
}

fn latin1_text(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| char::from(*byte)).collect()
}

/// In Avro's JSON encoding, each character of a string is one byte.
fn latin1(value: &Json) -> Option<Vec<u8>> {
    value
        .as_str()?
        .chars()
        .map(|c| u8::try_from(c).ok())
        .collect()
}

fn float<T: std::str::FromStr>(value: &Json) -> Option<T> {
    match value.as_str() {
        Some(text @ ("NaN" | "Infinity" | "-Infinity")) => text.parse().ok(),
        _ => value.number(),
    }
}

impl Encoder<'_> {
    fn value(&mut self, schema: &Type, value: &Json, depth: usize) -> Result<()> {
        Limit::Depth.check(depth)?;
        Limit::RecordBytes.check(self.out.len())?;
        self.budget
            .spend(1 + value.as_str().map_or(0, str::len) / 64)?;
        self.budget.spend(property_count(self.named, schema) / 8)?;
        match (Logical::from_schema(self.named, schema), self.notation) {
            (Some(logical), Some(Notation::Readable)) => {
                self.readable(logical, schema, value, depth)
            }
            (Some(Logical::Binary(kind, _)), Some(Notation::Standard)) => {
                let bytes = latin1(value).unwrap_or_default();
                self.budget.spend(decimal_steps(bytes.len()))?;
                kind.check(&bytes)?;
                if let (Json::String(text), Some(escaped)) = (value, kind.escaped(&bytes)) {
                    return Err(bad_data(format!(
                        "{} looks like a number, but each character would be one byte of the decimal. If you mean \
                         these bytes, write {escaped}",
                        Quoted(text)
                    )));
                }
                self.underlying(schema, value, depth)
            }
            _ => self.underlying(schema, value, depth),
        }
    }

    /// A date or a time can also be given as its underlying number.
    fn readable(
        &mut self,
        logical: Logical,
        schema: &Type,
        value: &Json,
        depth: usize,
    ) -> Result<()> {
        match (logical, value) {
            (Logical::Temporal(_), Json::Number(_)) => self.underlying(schema, value, depth)?,
            (Logical::Temporal(kind), _) => {
                let units = value.as_str().and_then(|text| kind.parse(text));
                let mismatch = || bad_data(format!("expected {}", kind.description()));
                write_long(&mut self.out, units.ok_or_else(mismatch)?);
            }
            (Logical::Binary(kind, size), _) => {
                let bytes = kind.parse(value, size)?;
                self.budget.spend(decimal_steps(bytes.len()))?;
                match size {
                    Some(_) => self.out.extend(bytes),
                    None => self.sized(&bytes),
                }
            }
            (Logical::TextUuid, _) => {
                parse_uuid(value)?;
                self.underlying(schema, value, depth)?;
            }
        }
        Ok(())
    }

    fn underlying(&mut self, schema: &Type, value: &Json, depth: usize) -> Result<()> {
        match (schema, value) {
            (Type::Primitive(primitive, _), _) => self
                .primitive(*primitive, value)
                .ok_or_else(|| expected(primitive.name())),
            (Type::Array(inner, _), Json::Array(items)) => {
                self.block(inner, items.iter().map(|it| (None, it)), depth)
            }
            (Type::Map(inner, _), Json::Object(members)) => self.block(
                inner,
                members.iter().map(|(key, value)| (Some(key), value)),
                depth,
            ),
            (Type::Union(branches), _) => self.union(branches, value, depth),
            (Type::Named(index), _) => self.named(&self.named[*index], value, depth),
            _ => Err(expected(branch_name(self.named, schema))),
        }
    }

    fn block<'b>(
        &mut self,
        inner: &Type,
        entries: impl ExactSizeIterator<Item = (Option<&'b String>, &'b Json)>,
        depth: usize,
    ) -> Result<()> {
        if entries.len() > 0 {
            write_long(&mut self.out, entries.len() as i64);
        }
        for (key, value) in entries {
            if let Some(key) = key {
                self.budget.spend(key.len() / 64)?;
                self.sized(key.as_bytes());
            }
            self.value(inner, value, depth + 1)?;
        }
        self.out.push(0);
        Ok(())
    }

    /// Uses the branch that the value names, or else the first branch that accepts it.
    fn union(&mut self, branches: &[Type], value: &Json, depth: usize) -> Result<()> {
        self.budget.spend(branches.len())?;
        if let [(name, inner)] = value.members()
            && let Some(index) = branches
                .iter()
                .position(|it| branch_name(self.named, it) == name)
        {
            write_long(&mut self.out, index as i64);
            return self.value(&branches[index], inner, depth);
        }
        let start = self.out.len();
        let mut last = bad_data("it has no branches");
        for (index, branch) in branches.iter().enumerate() {
            write_long(&mut self.out, index as i64);
            match self.value(branch, value, depth) {
                // That a value is not null explains less than the error of any other branch.
                Err(Error::Data(_))
                    if index > 0 && matches!(branch, Type::Primitive(Primitive::Null, _)) => {}
                Err(error @ Error::Data(_)) => last = error,
                result => return result,
            }
            self.out.truncate(start);
        }
        Err(bad_data(format!("no branch of the union matches: {last}")))
    }

    fn named(&mut self, named: &Named, value: &Json, depth: usize) -> Result<()> {
        let mismatch = || expected(&named.name.full);
        match (&named.body, value) {
            (Body::Record { fields, .. }, Json::Object(members)) => {
                self.budget.spend(members.len() + fields.len())?;
                let mut values: Vec<Option<&Json>> = vec![None; fields.len()];
                for (key, value) in members {
                    let position = named.positions.get(key).ok_or_else(|| {
                        bad_data(format!("{} has no field '{key}'", named.name.full))
                    })?;
                    values[*position] = Some(value);
                }
                for (field, value) in fields.iter().zip(values) {
                    self.field(field, value, depth + 1)?;
                }
            }
            (Body::Enum { .. }, Json::String(symbol) | Json::Escaped(symbol)) => {
                write_long(
                    &mut self.out,
                    *named.positions.get(symbol).ok_or_else(mismatch)? as i64,
                );
            }
            (Body::Fixed(size), _) => self.out.extend(
                latin1(value)
                    .filter(|it| it.len() == *size)
                    .ok_or_else(mismatch)?,
            ),
            _ => return Err(mismatch()),
        }
        Ok(())
    }

    fn field(&mut self, field: &Field, value: Option<&Json>, depth: usize) -> Result<()> {
        let missing = || bad_data(format!("the field '{}' is missing", field.name));
        let notation = self.notation;
        self.notation = value.and(notation);
        let value = value.or(field.default.as_ref());
        let result = value.map(|value| self.value(&field.schema, value, depth));
        self.notation = notation;
        result.ok_or_else(missing)?.map_err(|error| match error {
            Error::Data(reason) => bad_data(format!("{}: {reason}", field.name)),
            other => other,
        })
    }

    fn primitive(&mut self, primitive: Primitive, value: &Json) -> Option<()> {
        match (primitive, value) {
            (Primitive::Null, Json::Null) => {}
            (Primitive::Boolean, Json::Bool(value)) => self.out.push((*value).into()),
            (Primitive::Int, _) => write_long(&mut self.out, value.number::<i32>()?.into()),
            (Primitive::Long, _) => write_long(&mut self.out, value.number()?),
            (Primitive::Float, _) => self.out.extend(float::<f32>(value)?.to_le_bytes()),
            (Primitive::Double, _) => self.out.extend(float::<f64>(value)?.to_le_bytes()),
            (Primitive::Bytes, _) => self.sized(&latin1(value)?),
            (Primitive::String, Json::String(text) | Json::Escaped(text)) => {
                self.sized(text.as_bytes())
            }
            _ => return None,
        }
        Some(())
    }

    fn sized(&mut self, bytes: &[u8]) {
        write_long(&mut self.out, bytes.len() as i64);
        self.out.extend_from_slice(bytes);
    }
}
