//! A parsed schema of any format.

use std::collections::BTreeSet;

use crate::error::{Budget, Error, Limit, Result, bad_data, invalid};
use crate::format::{Dependency, Findings, Format, Incompatibility, Notation, abridge};
use crate::json::Json;
use crate::{avro, json_schema, protobuf};

/// A parsed schema, together with everything that it references.
#[derive(Debug)]
pub struct Schema(Parsed);

#[derive(Debug)]
enum Parsed {
    Avro(avro::Avro),
    Json(json_schema::JsonSchema),
    Protobuf(Box<protobuf::Protobuf>),
}

impl Schema {
    /// Parses a new schema. `dependencies` holds its direct and indirect references, each after those that it
    /// references itself. A Protobuf schema can also be a base64 `FileDescriptorProto`.
    pub fn parse(format: Format, text: &str, dependencies: &[Dependency]) -> Result<Schema> {
        Schema::new(format, text, dependencies, true)
    }

    /// Parses a schema that a registry has already accepted. Avro's names and default values and Protobuf's reserved
    /// numbers are not validated, because other registries did not validate them.
    pub fn parse_stored(format: Format, text: &str, dependencies: &[Dependency]) -> Result<Schema> {
        Schema::new(format, text, dependencies, false)
    }

    fn new(
        format: Format,
        text: &str,
        dependencies: &[Dependency],
        strict: bool,
    ) -> Result<Schema> {
        Limit::SchemaBytes.check(text.len())?;
        Limit::References.check(dependencies.len())?;
        Limit::ReferenceBytes.check(dependencies.iter().map(|it| it.text.len()).sum())?;
        Ok(Schema(match format {
            Format::Avro => Parsed::Avro(avro::parse(text, dependencies, strict)?),
            Format::Json => Parsed::Json(json_schema::parse(text, dependencies, strict)?),
            Format::Protobuf => {
                Parsed::Protobuf(Box::new(protobuf::parse(text, dependencies, strict)?))
            }
        }))
    }

    /// The text that would be stored for a schema whose syntax is valid, even if [`Schema::parse_stored`] rejects it.
    pub fn unchecked_text(format: Format, text: &str) -> Result<String> {
        Limit::SchemaBytes.check(text.len())?;
        match format {
            Format::Avro => Err(invalid("an Avro schema must be valid to be printed")),
            Format::Json => json_schema::unchecked_text(text),
            Format::Protobuf => protobuf::unlinked_text(text),
        }
    }

    pub fn format(&self) -> Format {
        match self.0 {
            Parsed::Avro(_) => Format::Avro,
            Parsed::Json(_) => Format::Json,
            Parsed::Protobuf(_) => Format::Protobuf,
        }
    }

    /// The text that is stored if `normalize` is off.
    pub fn text(&self) -> &str {
        match &self.0 {
            Parsed::Avro(schema) => &schema.text,
            Parsed::Json(schema) => &schema.text,
            Parsed::Protobuf(schema) => &schema.text,
        }
    }

    /// The text that is stored if `normalize` is on.
    pub fn normalized_text(&self) -> Result<String> {
        match &self.0 {
            Parsed::Avro(schema) => avro::normalized(schema),
            Parsed::Json(schema) => Ok(Json::parse(&schema.text)?.sorted().to_string()),
            Parsed::Protobuf(schema) => Ok(schema.normalized()),
        }
    }

    /// The texts that this registry, its earlier releases or Confluent's registry would store for this schema. If a
    /// subject has several of them, the first applies.
    pub fn known_texts(&self, normalize: bool) -> Result<Vec<String>> {
        Ok(match &self.0 {
            Parsed::Protobuf(schema) => schema.known_texts(normalize),
            _ if normalize => vec![self.normalized_text()?],
            _ => vec![self.text().into()],
        })
    }

    /// A text that is equal for Avro schemas that differ only in the order of their properties and aliases, or in
    /// whether a type is referenced or included. Confluent's registry regards those as one schema.
    pub fn comparable_text(&self) -> Option<String> {
        match &self.0 {
            Parsed::Avro(schema) => avro::comparable(schema).ok(),
            Parsed::Json(_) | Parsed::Protobuf(_) => None,
        }
    }

    /// The fields that the schema's record, object or outermost messages declare themselves.
    pub fn fields(&self) -> BTreeSet<String> {
        match &self.0 {
            Parsed::Avro(schema) => schema.fields(),
            Parsed::Json(schema) => schema.fields.clone(),
            Parsed::Protobuf(schema) => schema.fields(),
        }
    }

    /// Whether the schema itself has Confluent's inline tags, by which rules select fields. A text that only quotes
    /// such a tag counts too.
    pub fn has_tags(&self) -> bool {
        let text = self.text();
        match self.format() {
            Format::Avro | Format::Json => text.contains(r#""confluent:tags":"#),
            Format::Protobuf => {
                text.contains("_meta).tags")
                    || (text.contains("_meta)") && text.contains(" tags: "))
            }
        }
    }

    /// The additional checks of `validateFields`: a Protobuf schema must be valid for protoc, and the name of a JSON
    /// property must not start with `$$`.
    pub fn validate_fields(&self) -> Result<()> {
        let defect = match &self.0 {
            Parsed::Avro(_) => None,
            Parsed::Json(schema) => {
                let field = schema.fields.iter().find(|it| it.starts_with("$$"));
                field.map(|it| format!("the name of the property {} starts with $$", abridge(it)))
            }
            Parsed::Protobuf(schema) => schema.defect.clone(),
        };
        defect.map_or(Ok(()), |it| Err(invalid(it)))
    }

    /// The text for the REST API's `format` parameter: `resolved` inlines Avro's references, `serialized` returns a
    /// base64 `FileDescriptorProto`, and `ignore_extensions` omits Protobuf's extensions and custom options. Any other
    /// value returns `None`, which means the stored text.
    pub fn formatted(&self, format: &str) -> Result<Option<String>> {
        Ok(match (&self.0, format.to_ascii_lowercase().as_str()) {
            (Parsed::Avro(schema), "resolved") => Some(avro::resolved(schema)?),
            (Parsed::Protobuf(schema), "serialized") => Some(schema.serialized()?),
            (Parsed::Protobuf(schema), "ignore_extensions") => Some(schema.without_extensions()),
            _ => None,
        })
    }

    /// Returns the reasons why this schema cannot read data that was written with `writer`, by Confluent's rules.
    /// The list is empty if the schemas are compatible, and after 32 reasons it omits repeated kinds.
    pub fn check_reads(
        &self,
        writer: &Schema,
        budget: &mut Budget,
    ) -> Result<Vec<Incompatibility>> {
        let findings = match (&self.0, &writer.0) {
            (Parsed::Avro(reader), Parsed::Avro(writer)) => avro::compare(reader, writer, budget)?,
            (Parsed::Json(reader), Parsed::Json(writer)) => {
                json_schema::compare(reader, writer, budget)?
            }
            (Parsed::Protobuf(reader), Parsed::Protobuf(writer)) => {
                protobuf::compare(reader, writer, budget)?
            }
            _ => {
                let mut findings = Findings::default();
                findings.add(
                    "SCHEMA_TYPE_CHANGED",
                    "/",
                    "Incompatible because of different schema type",
                );
                findings
            }
        };
        Ok(findings.0)
    }

    /// Converts a payload, which is what follows the schema id, to compact JSON. Avro uses the JSON encoding of its
    /// specification, in which a union names its branch. Protobuf uses its canonical JSON mapping.
    pub fn decode(&self, payload: &[u8]) -> Result<String> {
        self.decode_as(payload, Notation::Standard)
    }

    /// Like [`Schema::decode`], with a choice of notation.
    pub fn decode_as(&self, payload: &[u8], notation: Notation) -> Result<String> {
        Limit::RecordBytes.check(payload.len())?;
        match &self.0 {
            Parsed::Avro(schema) => avro::decode(schema, payload, notation),
            Parsed::Json(_) => {
                Ok(record_json(str::from_utf8(payload).map_err(bad_data)?)?.to_string())
            }
            Parsed::Protobuf(schema) => protobuf::decode(schema, payload, notation),
        }
    }

    /// An example record, as JSON that a user can edit and pass to [`Schema::encode_as`].
    pub fn sample(&self, notation: Notation) -> Result<String> {
        match &self.0 {
            Parsed::Avro(schema) => self.decode_as(&avro::sample(schema)?, notation),
            Parsed::Protobuf(schema) => self.decode_as(&protobuf::sample(schema)?, notation),
            Parsed::Json(schema) => json_schema::sample(&schema.text),
        }
    }

    /// Validates JSON against this schema and converts it to a payload. An Avro union may omit its branch's name.
    /// `message` is the name of a Protobuf message; the default is the first message of the file.
    pub fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>> {
        self.encode_as(json, message, Notation::Standard)
    }

    /// Like [`Schema::encode`], with a choice of notation for Avro's logical types.
    pub fn encode_as(
        &self,
        json: &str,
        message: Option<&str>,
        notation: Notation,
    ) -> Result<Vec<u8>> {
        Limit::RecordBytes.check(json.len())?;
        match &self.0 {
            Parsed::Protobuf(schema) => protobuf::encode(schema, json, message),
            _ if message.is_some() => Err(bad_data("only a Protobuf schema has named messages")),
            Parsed::Avro(schema) => {
                let value = Json::parse_with_escapes(json).map_err(in_record)?;
                avro::encode(schema, &value, notation)
            }
            Parsed::Json(schema) => {
                let value = record_json(json)?;
                json_schema::validate(schema, &value)?;
                Ok(value.to_string().into_bytes())
            }
        }
    }
}

fn record_json(text: &str) -> Result<Json> {
    Json::parse(text).map_err(in_record)
}

fn in_record(error: Error) -> Error {
    match error {
        Error::Invalid(reason) => Error::Data(reason),
        other => other,
    }
}
