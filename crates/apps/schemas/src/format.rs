//! The types that all three formats share.

/// A schema language.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Format {
    #[default]
    Avro,
    Json,
    Protobuf,
}

impl Format {
    pub const ALL: [Format; 3] = [Format::Json, Format::Protobuf, Format::Avro];

    /// The value of `schemaType` in the REST API.
    pub fn name(self) -> &'static str {
        match self {
            Format::Avro => "AVRO",
            Format::Json => "JSON",
            Format::Protobuf => "PROTOBUF",
        }
    }

    pub fn from_name(name: &str) -> Option<Format> {
        Format::ALL.into_iter().find(|format| format.name() == name)
    }
}

/// How Avro's logical types and Protobuf's zero values appear in JSON.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Notation {
    /// As the specifications define: logical types as their underlying types, and no zero values.
    #[default]
    Standard,
    /// Decimals, dates, times and UUIDs as text, such as `"19.99"` and `"2024-03-01"`. Zero values are included.
    Readable,
}

/// A referenced schema.
#[derive(Debug, Clone, Copy)]
pub struct Dependency<'a> {
    /// Avro's full name, Protobuf's import path, or the target of a `$ref`.
    pub name: &'a str,
    pub text: &'a str,
}

/// One reason why a reader's schema cannot read data of a writer's schema.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Incompatibility {
    /// Confluent's `errorType`, such as `READER_FIELD_MISSING_DEFAULT_VALUE`.
    pub kind: String,
    /// The location in the schema.
    pub path: String,
    /// An explanation in terms of "the reader" and "the writer".
    pub reason: String,
}

/// Shared types can multiply reasons exponentially. Beyond this many, only reasons of a new kind are added, so that a
/// caller that ignores some kinds still sees the others.
const FINDINGS_MAX: usize = 32;

/// The incompatibilities below one location, with paths relative to it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Findings(pub Vec<Incompatibility>);

impl Findings {
    pub fn add(&mut self, kind: &str, path: &str, reason: impl Into<String>) {
        if self.0.len() < FINDINGS_MAX || !self.has_kind(kind) {
            self.0.push(Incompatibility {
                kind: kind.into(),
                path: abridge(path),
                reason: abridge(&reason.into()),
            });
        }
    }

    pub fn nest(&mut self, prefix: &str, inner: Findings) {
        for found in inner.0 {
            self.add(
                &found.kind,
                &format!("{prefix}{}", found.path),
                found.reason,
            );
        }
    }

    pub fn has_kind(&self, kind: &str) -> bool {
        self.0.iter().any(|it| it.kind == kind)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The work of copying these findings.
    pub fn steps(&self) -> usize {
        1 + 4 * self.0.len()
    }
}

/// Shortens a text that contains names from a schema, which can have any length.
pub(crate) fn abridge(text: &str) -> String {
    match text.char_indices().nth(400) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.into(),
    }
}
