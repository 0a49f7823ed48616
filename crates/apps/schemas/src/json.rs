//! JSON that keeps the order of members and the digits of numbers, and that prints like Jackson.
//!
//! A schema's GUID is a hash of its text, so the text must equal Confluent's byte for byte. `serde_json` can keep
//! order and digits only through features that would change its behavior for the whole workspace.

use std::collections::BTreeMap;
use std::fmt::{self, Write};

use crate::error::{Error, Limit, Result, invalid};

/// A JSON value. `Display` prints it without white space.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Json {
    #[default]
    Null,
    Bool(bool),
    /// A number as it was written.
    Number(String),
    String(String),
    /// A string that begins with a `\u` escape. Only `Json::parse_with_escapes` distinguishes it.
    Escaped(String),
    Array(Vec<Json>),
    Object(Vec<(String, Json)>),
}

impl Json {
    /// Parses one value, which can follow a byte order mark. If a key is repeated, its last value takes its first position.
    pub fn parse(text: &str) -> Result<Json> {
        Parser {
            text,
            position: 0,
            values: 0,
            comments: false,
            marks_escapes: false,
        }
        .document()
    }

    pub(crate) fn parse_with_escapes(text: &str) -> Result<Json> {
        Parser {
            text,
            position: 0,
            values: 0,
            comments: false,
            marks_escapes: true,
        }
        .document()
    }

    pub(crate) fn parse_with_comments(text: &str) -> Result<Json> {
        Parser {
            text,
            position: 0,
            values: 0,
            comments: true,
            marks_escapes: false,
        }
        .document()
    }

    /// Builds an object, omitting the members that are null.
    pub fn object<'a>(members: impl IntoIterator<Item = (&'a str, Json)>) -> Json {
        let present = members
            .into_iter()
            .filter(|(_, value)| *value != Json::Null);
        Json::Object(present.map(|(key, value)| (key.into(), value)).collect())
    }

    pub fn array<T: Into<Json>>(items: impl IntoIterator<Item = T>) -> Json {
        Json::Array(items.into_iter().map(Into::into).collect())
    }

    pub fn get(&self, key: &str) -> Option<&Json> {
        self.members()
            .iter()
            .find(|(name, _)| name == key)
            .map(|(_, value)| value)
    }

    /// Like [`Json::get`], but treats null as absent.
    pub fn present(&self, key: &str) -> Option<&Json> {
        self.get(key).filter(|value| **value != Json::Null)
    }

    /// The member `key`, if it is a string.
    pub fn text(&self, key: &str) -> Option<&str> {
        self.get(key)?.as_str()
    }

    /// The members of an object; empty for any other value.
    pub fn members(&self) -> &[(String, Json)] {
        match self {
            Json::Object(members) => members,
            _ => &[],
        }
    }

    /// The items of an array; empty for any other value.
    pub fn items(&self) -> &[Json] {
        match self {
            Json::Array(items) => items,
            _ => &[],
        }
    }

    pub fn as_str(&self) -> Option<&str> {
        match self {
            Json::String(text) | Json::Escaped(text) => Some(text),
            _ => None,
        }
    }

    /// The number, if this is one and `T` can represent it.
    pub fn number<T: std::str::FromStr>(&self) -> Option<T> {
        match self {
            Json::Number(digits) => digits.parse().ok(),
            _ => None,
        }
    }

    /// Sorts the members of every object by key.
    pub fn sorted(mut self) -> Json {
        self.visit(&|value| {
            if let Json::Object(members) = value {
                members.sort_by(|a, b| a.0.encode_utf16().cmp(b.0.encode_utf16()));
            }
        });
        self
    }

    /// Rewrites numbers as Java prints them after parsing. `fraction` handles those that are not integers.
    pub(crate) fn with_numbers(mut self, fraction: fn(&str) -> Json) -> Json {
        self.visit(&|value| match value {
            Json::Number(digits) if digits.contains(['.', 'e', 'E']) => *value = fraction(digits),
            Json::Number(digits) if digits == "-0" => *value = 0.into(),
            _ => {}
        });
        self
    }

    fn visit(&mut self, change: &dyn Fn(&mut Json)) {
        change(self);
        match self {
            Json::Array(items) => items.iter_mut().for_each(|item| item.visit(change)),
            Json::Object(members) => members.iter_mut().for_each(|(_, item)| item.visit(change)),
            _ => {}
        }
    }
}

impl From<&str> for Json {
    fn from(text: &str) -> Json {
        Json::String(text.into())
    }
}

impl From<String> for Json {
    fn from(text: String) -> Json {
        Json::String(text)
    }
}

impl From<bool> for Json {
    fn from(value: bool) -> Json {
        Json::Bool(value)
    }
}

impl From<i32> for Json {
    fn from(value: i32) -> Json {
        Json::Number(value.to_string())
    }
}

impl<T: Into<Json>> From<Option<T>> for Json {
    fn from(value: Option<T>) -> Json {
        value.map_or(Json::Null, Into::into)
    }
}

impl fmt::Display for Json {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let comma = |index: usize| if index == 0 { "" } else { "," };
        match self {
            Json::Null => out.write_str("null"),
            Json::Bool(value) => write!(out, "{value}"),
            Json::Number(digits) => out.write_str(digits),
            Json::String(text) | Json::Escaped(text) => Quoted(text).fmt(out),
            Json::Array(items) => {
                out.write_char('[')?;
                for (index, item) in items.iter().enumerate() {
                    out.write_str(comma(index))?;
                    item.fmt(out)?;
                }
                out.write_char(']')
            }
            Json::Object(members) => {
                out.write_char('{')?;
                for (index, (key, value)) in members.iter().enumerate() {
                    write!(out, "{}{}:", comma(index), Quoted(key))?;
                    value.fmt(out)?;
                }
                out.write_char('}')
            }
        }
    }
}

/// Displays a text as a JSON string.
pub(crate) struct Quoted<'a>(pub &'a str);

fn is_special(byte: u8) -> bool {
    byte < 0x20 || byte == b'"' || byte == b'\\'
}

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_char('"')?;
        let mut rest = self.0;
        while let Some(at) = rest.bytes().position(is_special) {
            out.write_str(&rest[..at])?;
            match rest.as_bytes()[at] {
                b'"' => out.write_str("\\\""),
                b'\\' => out.write_str("\\\\"),
                b'\n' => out.write_str("\\n"),
                b'\r' => out.write_str("\\r"),
                b'\t' => out.write_str("\\t"),
                8 => out.write_str("\\b"),
                12 => out.write_str("\\f"),
                other => write!(out, "\\u{other:04X}"),
            }?;
            rest = &rest[at + 1..];
        }
        out.write_str(rest)?;
        out.write_char('"')
    }
}

struct Parser<'a> {
    text: &'a str,
    position: usize,
    values: usize,
    comments: bool,
    marks_escapes: bool,
}

impl Parser<'_> {
    fn document(mut self) -> Result<Json> {
        self.eat("\u{feff}");
        let value = self.value(0)?;
        self.skip_space();
        if self.position < self.text.len() {
            return Err(self.expected("the end of the text"));
        }
        Ok(value)
    }

    fn expected(&self, description: &str) -> Error {
        invalid(format!(
            "invalid JSON at byte {}: expected {description}",
            self.position
        ))
    }

    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.position).copied()
    }

    fn eat(&mut self, word: &str) -> bool {
        let found = self.text.as_bytes()[self.position..].starts_with(word.as_bytes());
        self.position += if found { word.len() } else { 0 };
        found
    }

    fn skip_space(&mut self) {
        loop {
            match self.peek() {
                Some(b' ' | b'\n' | b'\r' | b'\t') => self.position += 1,
                Some(b'/') if self.comments => match comment_length(&self.text[self.position..]) {
                    Some(length) => self.position += length,
                    None => return,
                },
                _ => return,
            }
        }
    }

    fn token(&mut self, word: &str) -> bool {
        self.skip_space();
        self.eat(word)
    }

    fn value(&mut self, depth: usize) -> Result<Json> {
        Limit::JsonDepth.check(depth)?;
        self.values += 1;
        Limit::JsonValues.check(self.values)?;
        self.skip_space();
        match self.peek() {
            Some(b'"') if self.marks_escapes && self.text[self.position..].starts_with("\"\\u") => {
                self.string().map(Json::Escaped)
            }
            Some(b'"') => self.string().map(Json::String),
            Some(b'-' | b'0'..=b'9') => self.number(),
            _ if self.eat("{") => self.object(depth),
            _ if self.eat("[") => self.array(depth),
            _ if self.eat("null") => Ok(Json::Null),
            _ if self.eat("true") => Ok(Json::Bool(true)),
            _ if self.eat("false") => Ok(Json::Bool(false)),
            _ => Err(self.expected("a value")),
        }
    }

    fn array(&mut self, depth: usize) -> Result<Json> {
        let mut items = Vec::new();
        while !self.token("]") {
            if !items.is_empty() && !self.eat(",") {
                return Err(self.expected("',' or ']'"));
            }
            items.push(self.value(depth + 1)?);
        }
        items.shrink_to_fit();
        Ok(Json::Array(items))
    }

    fn object(&mut self, depth: usize) -> Result<Json> {
        let mut members = Vec::new();
        while !self.token("}") {
            if !members.is_empty() && !self.eat(",") {
                return Err(self.expected("',' or '}'"));
            }
            self.skip_space();
            let key = self.string()?;
            if !self.token(":") {
                return Err(self.expected("':'"));
            }
            members.push((key, self.value(depth + 1)?));
        }
        // Most objects of a schema have fewer members than the smallest capacity of a vector.
        members.shrink_to_fit();
        Ok(Json::Object(without_repeated_keys(members)))
    }

    fn digits(&mut self) -> bool {
        let start = self.position;
        while self.peek().is_some_and(|byte| byte.is_ascii_digit()) {
            self.position += 1;
        }
        self.position > start
    }

    fn number(&mut self) -> Result<Json> {
        let start = self.position;
        self.eat("-");
        let mut valid = self.eat("0") || self.digits();
        if self.eat(".") {
            valid &= self.digits();
        }
        if self.eat("e") || self.eat("E") {
            self.position += usize::from(matches!(self.peek(), Some(b'+' | b'-')));
            valid &= self.digits();
        }
        if !valid {
            return Err(self.expected("a digit"));
        }
        Ok(Json::Number(self.text[start..self.position].into()))
    }

    fn string(&mut self) -> Result<String> {
        if !self.eat("\"") {
            return Err(self.expected("a string"));
        }
        let mut out = String::new();
        loop {
            let rest = &self.text[self.position..];
            let plain = rest.bytes().position(is_special).unwrap_or(rest.len());
            out.push_str(&rest[..plain]);
            self.position += plain + 1;
            match rest.as_bytes().get(plain) {
                Some(b'"') => return Ok(out),
                Some(b'\\') => out.push(
                    self.escape()
                        .ok_or_else(|| self.expected("an escape sequence"))?,
                ),
                _ => return Err(self.expected("the end of the string")),
            }
        }
    }

    fn escape(&mut self) -> Option<char> {
        let letter = self.peek()?;
        self.position += 1;
        Some(match letter {
            b'"' | b'\\' | b'/' => letter.into(),
            b'n' => '\n',
            b'r' => '\r',
            b't' => '\t',
            b'b' => '\x08',
            b'f' => '\x0c',
            b'u' => {
                let first = self.code_unit()?;
                let is_pair = (0xd800..0xdc00).contains(&first) && self.eat("\\u");
                let second = if is_pair { self.code_unit()? } else { 0 };
                char::decode_utf16([first, second]).next()?.ok()?
            }
            _ => return None,
        })
    }

    fn code_unit(&mut self) -> Option<u16> {
        let digits = self
            .text
            .get(self.position..self.position + 4)
            .filter(|it| !it.starts_with('+'))?;
        self.position += 4;
        u16::from_str_radix(digits, 16).ok()
    }
}

/// The length of the complete `//` or `/* */` comment at the start of `text`.
pub(crate) fn comment_length(text: &str) -> Option<usize> {
    if text.starts_with("//") {
        return Some(text.find(['\n', '\r']).unwrap_or(text.len()));
    }
    Some(text.strip_prefix("/*")?.find("*/")? + 4)
}

fn without_repeated_keys(members: Vec<(String, Json)>) -> Vec<(String, Json)> {
    let is_first = |index: usize| {
        members[..index]
            .iter()
            .all(|(key, _)| *key != members[index].0)
    };
    if members.len() <= 16 && (1..members.len()).all(is_first) {
        return members;
    }
    let mut positions = BTreeMap::new();
    let mut unique: Vec<(String, Json)> = Vec::new();
    for (key, value) in members {
        let position = *positions.entry(key.clone()).or_insert(unique.len());
        match unique.get_mut(position) {
            Some((_, earlier)) => *earlier = value,
            None => unique.push((key, value)),
        }
    }
    unique
}
