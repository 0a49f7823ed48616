//! Errors, and the limits that bound all work on untrusted input.

use std::fmt;

/// Why a schema or a record was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The text is not a valid schema, or not valid JSON.
    #[error("{0}")]
    Invalid(String),
    /// The record does not match its schema.
    #[error("{0}")]
    Data(String),
    #[error("the limit of {0} was exceeded")]
    Limit(Limit),
}

pub(crate) type Result<T> = std::result::Result<T, Error>;

pub(crate) fn invalid(reason: impl fmt::Display) -> Error {
    Error::Invalid(reason.to_string())
}

pub(crate) fn bad_data(reason: impl fmt::Display) -> Error {
    Error::Data(reason.to_string())
}

/// A bound on size or work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limit {
    SchemaBytes,
    NameBytes,
    JsonDepth,
    /// Two bytes of text can become a value that takes 64 bytes of memory.
    JsonValues,
    /// Nesting of Protobuf declarations and options.
    DeclarationDepth,
    /// Protobuf declarations in a schema and its references.
    Declarations,
    /// Reserved and extension ranges of one Protobuf type.
    Ranges,
    /// Nesting of types during a comparison, and of values in a record.
    Depth,
    /// Direct and indirect references of one schema.
    References,
    ReferenceDepth,
    ReferenceBytes,
    /// Avro's full names, and the URIs and constants of a JSON Schema. They can be much larger than their text.
    ExpandedBytes,
    CompatibilitySteps,
    ConversionSteps,
    RecordBytes,
}

impl Limit {
    /// The highest permitted value.
    pub const fn max(self) -> usize {
        let (max, _) = self.row();
        max
    }

    const fn row(self) -> (usize, &'static str) {
        match self {
            Limit::SchemaBytes => (6 << 20, "bytes in a schema"),
            Limit::NameBytes => (1024, "bytes in a full name"),
            Limit::JsonDepth => (200, "levels of JSON nesting"),
            Limit::JsonValues => (1_000_000, "values in a JSON text"),
            Limit::DeclarationDepth => (32, "levels of nested declarations"),
            Limit::Declarations => (100_000, "declarations"),
            Limit::Ranges => (1000, "reserved or extension ranges in a type"),
            Limit::Depth => (100, "levels of nested types or values"),
            Limit::References => (1000, "referenced schemas"),
            Limit::ReferenceDepth => (64, "schemas in a chain of references"),
            Limit::ReferenceBytes => (16 << 20, "bytes in referenced schemas"),
            Limit::ExpandedBytes => (32 << 20, "bytes in expanded names and constants"),
            Limit::CompatibilitySteps => (5_000_000, "steps in a compatibility check"),
            Limit::ConversionSteps => (5_000_000, "steps in the conversion of a value"),
            Limit::RecordBytes => (32 << 20, "bytes in a record or its JSON form"),
        }
    }

    /// Fails if `value` exceeds this limit.
    pub fn check(self, value: usize) -> Result<()> {
        if value > self.max() {
            return Err(Error::Limit(self));
        }
        Ok(())
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (max, unit) = self.row();
        write!(out, "{max} {unit}")
    }
}

/// Counts steps. One budget can span several calls, such as all comparisons of a transitive check.
#[derive(Debug)]
pub struct Budget {
    limit: Limit,
    spent: usize,
}

impl Budget {
    pub fn for_compatibility() -> Budget {
        Budget {
            limit: Limit::CompatibilitySteps,
            spent: 0,
        }
    }

    pub(crate) fn for_conversion() -> Budget {
        Budget {
            limit: Limit::ConversionSteps,
            spent: 0,
        }
    }

    pub fn spend(&mut self, steps: usize) -> Result<()> {
        self.spent = self.spent.saturating_add(steps);
        self.limit.check(self.spent)
    }
}
