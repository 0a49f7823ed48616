//! A parsed Avro schema. Named types are in a table, so that recursive types need no cycles of pointers.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::java::double_text;

use crate::json::Json;

pub type Properties = Vec<(String, Json)>;

#[derive(Debug)]
pub struct Avro {
    pub root: Type,
    pub named: Vec<Named>,
    /// The named types that referenced schemas define.
    pub imported: Vec<usize>,
    pub text: String,
}

impl Avro {
    /// The names of the fields, if the schema is a record.
    pub fn fields(&self) -> BTreeSet<String> {
        if let Type::Named(index) = self.root
            && let Body::Record { fields, .. } = &self.named[index].body
        {
            return fields.iter().map(|it| it.name.clone()).collect();
        }
        BTreeSet::new()
    }
}

#[derive(Debug)]
pub enum Type {
    Primitive(Primitive, Properties),
    Array(Box<Type>, Properties),
    Map(Box<Type>, Properties),
    Union(Vec<Type>),
    Named(usize),
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Primitive {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
}

const PRIMITIVES: [(Primitive, &str); 8] = [
    (Primitive::Null, "null"),
    (Primitive::Boolean, "boolean"),
    (Primitive::Int, "int"),
    (Primitive::Long, "long"),
    (Primitive::Float, "float"),
    (Primitive::Double, "double"),
    (Primitive::Bytes, "bytes"),
    (Primitive::String, "string"),
];

impl Primitive {
    pub fn name(self) -> &'static str {
        let (_, name) = PRIMITIVES[self as usize];
        name
    }

    pub fn from_name(name: &str) -> Option<Primitive> {
        PRIMITIVES
            .iter()
            .find(|(_, known)| *known == name)
            .map(|(primitive, _)| *primitive)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    /// Empty if the type has no namespace.
    pub space: String,
    pub simple: String,
    pub full: String,
}

impl Name {
    pub fn new(name: &str, enclosing: &str) -> Name {
        let (space, simple) = name.rsplit_once('.').unwrap_or((enclosing, name));
        let dot = if space.is_empty() { "" } else { "." };
        Name {
            space: space.into(),
            simple: simple.into(),
            full: format!("{space}{dot}{simple}"),
        }
    }
}

#[derive(Debug, Default)]
pub struct Named {
    pub name: Name,
    pub doc: Option<String>,
    pub aliases: Vec<Name>,
    pub properties: Properties,
    pub body: Body,
    /// The position of each field or symbol.
    pub positions: BTreeMap<String, usize>,
}

#[derive(Debug, Default)]
pub enum Body {
    /// The name has been used, and its definition has not been read yet.
    #[default]
    Undefined,
    Record {
        fields: Vec<Field>,
        is_error: bool,
    },
    Enum {
        symbols: Vec<String>,
        default: Option<String>,
    },
    Fixed(usize),
}

#[derive(Debug)]
pub struct Field {
    pub name: String,
    pub schema: Type,
    pub doc: Option<String>,
    pub default: Option<Json>,
    /// `None` means ascending.
    pub order: Option<String>,
    pub aliases: Vec<String>,
    pub properties: Properties,
}

/// The name that identifies a type among the branches of a union.
pub fn branch_name<'a>(named: &'a [Named], schema: &Type) -> &'a str {
    match schema {
        Type::Primitive(primitive, _) => primitive.name(),
        Type::Array(..) => "array",
        Type::Map(..) => "map",
        Type::Union(_) => "union",
        Type::Named(index) => &named[*index].name.full,
    }
}

/// A double as Jackson prints it: Java's `Double.toString`, in quotes if it is not finite.
pub fn java_double(value: f64) -> Json {
    java_number(double_text(value), value.is_finite())
}

pub fn java_float(value: f32) -> Json {
    java_number(double_text(value), value.is_finite())
}

fn java_number(text: String, is_finite: bool) -> Json {
    if is_finite {
        Json::Number(text)
    } else {
        text.into()
    }
}
