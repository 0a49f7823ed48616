//! The syntax tree of a `.proto` file, without comments.

pub const FIELD_NUMBER_MAX: i32 = (1 << 29) - 1;

#[derive(Debug, Clone, Default)]
pub struct File {
    pub syntax: Option<String>,
    pub package: Option<String>,
    pub imports: Vec<String>,
    pub public_imports: Vec<String>,
    pub options: Vec<Opt>,
    pub types: Types,
    pub services: Vec<Service>,
}

impl File {
    pub fn is_proto3(&self) -> bool {
        self.syntax.as_deref() == Some("proto3")
    }

    pub fn scope(&self) -> &str {
        self.package.as_deref().unwrap_or_default()
    }

    pub fn all_imports(&self) -> impl Iterator<Item = &String> {
        self.imports.iter().chain(&self.public_imports)
    }
}

/// The declarations that both a file and a message can contain.
#[derive(Debug, Clone, Default)]
pub struct Types {
    pub messages: Vec<Message>,
    pub enums: Vec<Enum>,
    /// `extend` blocks, each named after the extended message.
    pub extends: Vec<Block>,
}

#[derive(Debug, Clone, Default)]
pub struct Message {
    pub name: String,
    pub reserved: Vec<Ranges>,
    pub options: Vec<Opt>,
    pub fields: Vec<Field>,
    pub oneofs: Vec<Block>,
    pub extensions: Vec<Ranges>,
    pub types: Types,
}

/// A `oneof` or an `extend` block.
#[derive(Debug, Clone, Default)]
pub struct Block {
    pub name: String,
    pub options: Vec<Opt>,
    pub fields: Vec<Field>,
}

#[derive(Debug, Clone, Default)]
pub struct Field {
    pub label: Option<&'static str>,
    /// The key type, if the field is a map. `kind` is then the value type.
    pub key: Option<String>,
    pub kind: String,
    pub name: String,
    pub number: i32,
    /// Includes `default` and `json_name`.
    pub options: Vec<Opt>,
    /// The members, if the field is a group.
    pub group: Option<Vec<Field>>,
}

#[derive(Debug, Clone, Default)]
pub struct Enum {
    pub name: String,
    pub reserved: Vec<Ranges>,
    pub options: Vec<Opt>,
    pub values: Vec<(String, i32, Vec<Opt>)>,
}

/// A `reserved` or an `extensions` statement.
#[derive(Debug, Clone, Default)]
pub struct Ranges {
    pub ranges: Vec<Range>,
    pub options: Vec<Opt>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Range {
    /// The first number and, if the range was written with `to`, the last.
    Numbers(i32, Option<i32>),
    Name(String),
}

#[derive(Debug, Clone, Default)]
pub struct Service {
    pub name: String,
    pub options: Vec<Opt>,
    pub methods: Vec<Method>,
}

#[derive(Debug, Clone, Default)]
pub struct Method {
    pub name: String,
    /// The request and the response: whether it is a stream, and its type.
    pub message_types: [(bool, String); 2],
    pub options: Vec<Opt>,
}

/// An option, such as `(name).path = value`.
#[derive(Debug, Clone)]
pub struct Opt {
    pub name: String,
    pub is_custom: bool,
    /// The names of fields, and of extensions in brackets.
    pub path: Vec<String>,
    pub value: Constant,
}

impl Opt {
    pub fn standard(name: &str, value: Constant) -> Opt {
        Opt {
            name: name.into(),
            is_custom: false,
            path: Vec::new(),
            value,
        }
    }

    /// The value, with the path turned into nested messages.
    pub fn nested_value(&self) -> Constant {
        let wrap = |inner, key: &String| Constant::Message(vec![(key.clone(), inner)]);
        self.path.iter().rev().fold(self.value.clone(), wrap)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Constant {
    Text(String),
    /// A number, a boolean or the name of an enum value.
    Word(String),
    List(Vec<Constant>),
    Message(Vec<(String, Constant)>),
}

/// The text of a standard option.
pub fn option<'a>(options: &'a [Opt], name: &str) -> Option<&'a str> {
    match &options
        .iter()
        .find(|it| !it.is_custom && it.name == name)?
        .value
    {
        Constant::Text(text) | Constant::Word(text) => Some(text),
        _ => None,
    }
}

/// Parses a decimal, octal or hexadecimal integer.
pub fn integer<T: TryFrom<i128>>(word: &str) -> Option<T> {
    let (sign, digits) = word
        .strip_prefix('-')
        .map_or((1, word), |digits| (-1, digits));
    let value = match digits.strip_prefix("0x").or(digits.strip_prefix("0X")) {
        Some(hex) => u64::from_str_radix(hex, 16),
        None => u64::from_str_radix(digits, if digits.starts_with('0') { 8 } else { 10 }),
    };
    T::try_from(sign * i128::from(value.ok()?)).ok()
}
