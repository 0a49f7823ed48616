//! What an id stands for: a schema's text, references, metadata and rules.

use std::fmt;

use md5::{Digest, Md5};
use milena_base::Uuid;
use milena_schemas::Format;
use milena_schemas::json::Json;

use super::contract::{self, member};
use super::error::{Error, Result, wrong_type};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Definition {
    pub format: Format,
    pub text: String,
    pub references: Vec<Reference>,
    /// Null if absent.
    pub metadata: Json,
    /// Null if absent.
    pub rule_set: Json,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reference {
    pub name: String,
    /// As it was written. Without a context, it is in the context of the schema that refers to it.
    pub subject: String,
    pub version: i32,
}

/// The MD5 hash of a definition. Unlike an id, it is the same in every context and every registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Guid(pub [u8; 16]);

impl Guid {
    pub fn parse(text: &str) -> Option<Guid> {
        Uuid::from_hyphenated(text).map(|id| Guid(id.0))
    }
}

impl fmt::Display for Guid {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&Uuid(self.0).hyphenated())
    }
}

/// Reads an optional integer, which may be in quotes.
pub(super) fn integer(json: &Json, key: &str) -> Result<Option<i32>> {
    let read = |value: &Json| value.number().or_else(|| value.as_str()?.parse().ok());
    json.present(key)
        .map(|value| read(value).ok_or_else(|| wrong_type(key, "a 32-bit integer")))
        .transpose()
}

pub(super) fn text<'a>(json: &'a Json, key: &str) -> Result<Option<&'a str>> {
    json.present(key)
        .map(|value| value.as_str().ok_or_else(|| wrong_type(key, "a string")))
        .transpose()
}

impl Reference {
    fn from_json(json: &Json) -> Result<Reference> {
        match (
            text(json, "name")?,
            text(json, "subject")?,
            integer(json, "version")?,
        ) {
            (Some(name), Some(subject), Some(version)) => Ok(Reference {
                name: name.into(),
                subject: subject.into(),
                version,
            }),
            _ => Err(Error::InvalidSchema(
                "a reference needs a name, a subject and a version".into(),
            )),
        }
    }

    fn to_json(&self) -> Json {
        Json::object([
            ("name", self.name.as_str().into()),
            ("subject", self.subject.as_str().into()),
            ("version", self.version.into()),
        ])
    }
}

impl Definition {
    /// Reads the members that requests, responses and records share. Unknown members are ignored.
    pub fn from_json(json: &Json) -> Result<Definition> {
        let format = text(json, "schemaType")?
            .filter(|it| !it.is_empty())
            .unwrap_or("AVRO");
        let references = member(json, "references");
        if !matches!(references, Json::Array(_) | Json::Null) {
            return Err(wrong_type("references", "an array"));
        }
        Ok(Definition {
            format: Format::from_name(format)
                .ok_or_else(|| Error::InvalidSchema(format!("unknown schema type {format}")))?,
            text: text(json, "schema")?.unwrap_or_default().into(),
            references: references
                .items()
                .iter()
                .map(Reference::from_json)
                .collect::<Result<_>>()?,
            metadata: contract::metadata(member(json, "metadata"))?,
            rule_set: contract::rule_set(member(json, "ruleSet"))?,
        })
    }

    /// The inverse of [`Definition::from_json`], for [`Json::object`].
    pub fn members(&self) -> [(&'static str, Json); 5] {
        let references = Json::array(self.references.iter().map(Reference::to_json));
        [
            ("schemaType", self.format.name().into()),
            (
                "references",
                (!self.references.is_empty()).then_some(references).into(),
            ),
            ("metadata", self.metadata.clone()),
            ("ruleSet", self.rule_set.clone()),
            ("schema", self.text.as_str().into()),
        ]
    }

    pub fn guid(&self) -> Guid {
        let mut md5 = Md5::new_with_prefix(&self.text);
        for reference in &self.references {
            md5.update(&reference.name);
            md5.update(&reference.subject);
            md5.update(reference.version.to_be_bytes());
        }
        for part in [&self.metadata, &self.rule_set] {
            if *part != Json::Null {
                md5.update([1]);
                contract::hash(part, false, &mut md5);
            }
        }
        Guid(md5.finalize().into())
    }
}
