//! A loaded JSON Schema. Nodes are in a table and refer to each other by index.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

use regex_lite::{Regex, RegexBuilder};

use crate::error::{Budget, Result, invalid};
use crate::json::Json;

pub type Id = usize;

pub const ANYTHING: Id = 0;
pub const NOTHING: Id = 1;

#[derive(Debug)]
pub struct JsonSchema {
    pub nodes: Vec<Node>,
    pub root: Id,
    pub text: String,
}

impl JsonSchema {
    /// Follows references. The loader shortens every chain to one step.
    pub fn target(&self, id: Id) -> Id {
        match self.nodes[id].kind {
            Kind::Reference(target) => target,
            _ => id,
        }
    }

    pub fn kind(&self, id: Id) -> &Kind {
        &self.nodes[self.target(id)].kind
    }

    pub fn has_default(&self, id: Id) -> bool {
        self.nodes[id].has_default || self.nodes[self.target(id)].has_default
    }
}

#[derive(Debug, Default)]
pub struct Node {
    pub kind: Kind,
    pub has_default: bool,
    /// The kind was inferred from keywords, without `type`, so values of other types are valid.
    pub is_inferred: bool,
    /// Kafka Connect marks binary values, whose JSON type can change.
    pub is_connect_bytes: bool,
}

/// A schema that uses keywords of several kinds becomes an `allOf` of one node for each kind.
#[derive(Debug, Default)]
pub enum Kind {
    #[default]
    Anything,
    Nothing,
    Null,
    Boolean,
    String {
        length: Bounds,
        pattern: Option<Pattern>,
    },
    Number(Box<Number>),
    Enum(BTreeSet<Json>),
    Const(Json),
    Object(Box<Object>),
    Array(Box<Array>),
    Combined(Criterion, Vec<Id>),
    Not(Id),
    /// `if`, `then` and `else`.
    Conditional([Id; 3]),
    Reference(Id),
}

impl Kind {
    pub fn name(&self) -> &'static str {
        match self {
            Kind::Anything => "any value",
            Kind::Nothing => "no value",
            Kind::Null => "null",
            Kind::Boolean => "a boolean",
            Kind::String { .. } => "a string",
            Kind::Number(number) if number.is_integer => "an integer",
            Kind::Number(_) => "a number",
            Kind::Enum(_) => "a value of an enum",
            Kind::Const(_) => "a constant",
            Kind::Object(_) => "an object",
            Kind::Array(_) => "an array",
            Kind::Combined(criterion, _) => criterion.keyword(),
            Kind::Not(_) => "a negation",
            Kind::Conditional(_) => "a conditional",
            Kind::Reference(_) => "a reference",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Criterion {
    All,
    Any,
    One,
}

impl Criterion {
    pub fn keyword(self) -> &'static str {
        match self {
            Criterion::All => "allOf",
            Criterion::Any => "anyOf",
            Criterion::One => "oneOf",
        }
    }
}

#[derive(Debug, Clone, Copy, Default)]
pub struct Bounds {
    pub min: Option<f64>,
    pub max: Option<f64>,
}

impl Bounds {
    pub fn contain(self, value: f64) -> bool {
        self.min.is_none_or(|min| min <= value) && self.max.is_none_or(|max| value <= max)
    }
}

#[derive(Debug)]
pub struct Number {
    pub is_integer: bool,
    pub inclusive: Bounds,
    pub exclusive: Bounds,
    pub multiple_of: Option<f64>,
}

#[derive(Debug, Default)]
pub struct Object {
    pub properties: BTreeMap<String, Id>,
    pub patterns: Vec<(Pattern, Id)>,
    pub rest: Rest,
    pub required: BTreeSet<String>,
    pub size: Bounds,
    pub names: Option<Id>,
    pub dependent_keys: BTreeMap<String, BTreeSet<String>>,
    pub dependent_schemas: BTreeMap<String, Id>,
}

#[derive(Debug)]
pub struct Array {
    pub items: Option<Id>,
    pub tuple: Vec<Id>,
    pub rest: Rest,
    pub size: Bounds,
    pub is_unique: bool,
    pub contains: Option<Id>,
    pub contained: Bounds,
}

/// The schemas for the properties or items that have no schema of their own.
#[derive(Debug, Clone, Copy, Default)]
pub struct Rest {
    pub additional: Option<Id>,
    pub unevaluated: Option<Id>,
}

impl Rest {
    /// `None` if anything is allowed.
    pub fn schema(self) -> Option<Id> {
        self.additional.or(self.unevaluated)
    }
}

/// A regular expression that is compiled on first use. Schemas can use syntax that `regex-lite` lacks, such as
/// look-ahead, and most operations only compare the source.
#[derive(Debug)]
pub struct Pattern {
    pub source: String,
    compiled: OnceLock<Option<Regex>>,
}

impl Pattern {
    pub fn new(source: &str) -> Pattern {
        Pattern {
            source: source.into(),
            compiled: OnceLock::new(),
        }
    }

    pub fn matches(&self, text: &str, budget: &mut Budget) -> Result<bool> {
        // Counted repetitions make the compiled form much larger than the source.
        let size = if self.source.contains('{') { 512 } else { 0 } + self.source.len();
        budget.spend(size * (text.len() + 64) / 64)?;
        if self.compiled.get().is_none() {
            // The compiled form stays in memory.
            budget.spend(16 * size)?;
        }
        let compile = || {
            RegexBuilder::new(&self.source)
                .size_limit(256 << 10)
                .build()
                .ok()
        };
        let regex = self.compiled.get_or_init(compile).as_ref();
        let regex = regex.ok_or_else(|| {
            invalid(format!(
                "the pattern {} is invalid, too large or not supported",
                self.source
            ))
        })?;
        Ok(regex.is_match(text))
    }
}

/// A form in which equal values are identical: 1.0 equals 1, and the order of members does not matter.
pub fn comparable(value: &Json) -> Json {
    let number =
        |digits: &str| Json::Number((digits.parse().unwrap_or(f64::NAN) + 0.0).to_string());
    value.clone().with_numbers(number).sorted()
}

/// Tolerates the rounding of decimal fractions such as 0.1.
pub fn is_multiple(value: f64, factor: f64) -> bool {
    let quotient = value / factor;
    (quotient - quotient.round()).abs() <= 4.0 * f64::EPSILON * quotient.abs()
}
