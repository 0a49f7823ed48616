//! A loaded JSON Schema. Nodes are in a table and refer to each other by index.

use std::collections::{BTreeMap, BTreeSet};

use super::pattern::Pattern;
use crate::json::Json;

pub type Id = usize;

pub const ANYTHING: Id = 0;
pub const NOTHING: Id = 1;

#[derive(Debug)]
pub struct JsonSchema {
    pub nodes: Vec<Node>,
    pub root: Id,
    /// For each node, the end of its chain of references.
    pub targets: Vec<Id>,
    /// For each resource, its dynamic anchors. `$recursiveAnchor` has the empty name.
    pub dynamic_anchors: BTreeMap<usize, BTreeMap<String, Id>>,
    /// Whether validation must track which properties and items it has evaluated.
    pub has_unevaluated: bool,
    /// The properties that the root declares itself.
    pub fields: BTreeSet<String>,
    pub text: String,
}

impl JsonSchema {
    /// Follows references to their static targets.
    pub fn target(&self, id: Id) -> Id {
        self.targets[id]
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
    /// The document or identified subschema that contains the node. The parts of a node have none.
    pub resource: Option<usize>,
    /// For a reference: the outermost resource with this anchor overrides its target.
    pub dynamic_anchor: Option<String>,
    /// These apply after all parts of the node.
    pub unevaluated_properties: Option<Id>,
    pub unevaluated_items: Option<Id>,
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
    /// Whether these keywords are beside a `$ref`, whose target can declare the properties that they concern.
    pub is_beside_reference: bool,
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
    /// `additionalItems` has no effect without a tuple, which can be empty.
    pub is_tuple: bool,
    pub rest: Rest,
    pub size: Bounds,
    pub is_unique: bool,
    pub contains: Option<Id>,
    pub contained: Bounds,
    /// Whether `unevaluatedItems` skips the items that match `contains`.
    pub evaluates_contained: bool,
}

/// The schemas for the properties or items that have no schema of their own.
#[derive(Debug, Clone, Copy, Default)]
pub struct Rest {
    pub additional: Option<Id>,
    /// Whether the keyword for `additional` is present, even if it allows anything.
    pub is_declared: bool,
    pub unevaluated: Option<Id>,
}

impl Rest {
    /// `None` if anything is allowed.
    pub fn schema(self) -> Option<Id> {
        self.additional.or(self.unevaluated)
    }

    /// The schema of the keyword for `additional`, if that is present.
    pub fn declared(self) -> Option<Id> {
        self.is_declared
            .then(|| self.additional.unwrap_or(ANYTHING))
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
