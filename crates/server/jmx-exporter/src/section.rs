//! Typed access to a mapping of the file. It records which keys were read, so that no other is ignored silently. Errors
//! name keys but no values, which can be passwords.

use std::str::FromStr;

use serde_json::{Map, Value};

pub struct Section<'a> {
    /// The keys that lead here, each followed by a dot.
    prefix: String,
    map: Option<&'a Map<String, Value>>,
    read_keys: Vec<&'a str>,
}

impl<'a> Section<'a> {
    /// Null is an empty mapping. Returns `None` for any other value that is not a mapping.
    pub fn new(value: &'a Value) -> Option<Section<'a>> {
        (value.is_null() || value.is_object()).then(|| Section {
            prefix: String::new(),
            map: value.as_object(),
            read_keys: Vec::new(),
        })
    }

    /// The full name of a key, such as `httpServer.ssl.mutualTLS`.
    pub fn name(&self, key: &str) -> String {
        format!("{}{key}", self.prefix)
    }

    pub fn get(&mut self, key: &'a str) -> Option<&'a Value> {
        self.read_keys.push(key);
        self.map?.get(key)
    }

    /// The keys that have not been read.
    pub fn unread_keys(&self) -> Vec<&'a str> {
        let keys = self.map.into_iter().flat_map(Map::keys).map(String::as_str);
        keys.filter(|key| !self.read_keys.contains(key)).collect()
    }

    /// Fails if a key has not been read.
    pub fn finish(self) -> Result<(), String> {
        match self.unread_keys().first() {
            Some(key) => Err(format!("{} is not supported", self.name(key))),
            None => Ok(()),
        }
    }

    /// A key without a value gives an empty section, so that `ssl:` alone does not count as absent.
    pub fn section(&mut self, key: &'a str) -> Result<Option<Section<'a>>, String> {
        let Some(value) = self.get(key) else {
            return Ok(None);
        };
        let mut section = Section::new(value).ok_or_else(|| self.invalid(key, "a mapping"))?;
        section.prefix = self.name(key) + ".";
        Ok(Some(section))
    }

    pub fn required_section(&mut self, key: &'a str) -> Result<Section<'a>, String> {
        self.section(key)?.ok_or_else(|| self.missing(key))
    }

    pub fn text(&mut self, key: &'a str) -> Result<Option<String>, String> {
        let value = self.get(key).filter(|value| !value.is_null());
        let text = |value| scalar(value).ok_or_else(|| self.invalid(key, "a string"));
        value.map(text).transpose()
    }

    pub fn required_text(&mut self, key: &'a str) -> Result<String, String> {
        let text = self.text(key)?.filter(|text| !text.trim().is_empty());
        text.ok_or_else(|| self.missing(key))
    }

    /// A boolean of YAML 1.1. The default is false.
    pub fn flag(&mut self, key: &'a str) -> Result<bool, String> {
        match self.text(key)?.map(|it| it.to_lowercase()).as_deref() {
            None | Some("false" | "no" | "off") => Ok(false),
            Some("true" | "yes" | "on") => Ok(true),
            Some(_) => Err(self.invalid(key, "true or false")),
        }
    }

    pub fn number<T: FromStr>(&mut self, key: &'a str) -> Result<Option<T>, String> {
        let text = self.text(key)?;
        let parse = |text: String| {
            text.parse()
                .map_err(|_| self.invalid(key, "a valid number"))
        };
        text.map(parse).transpose()
    }

    pub fn list(&mut self, key: &'a str) -> Result<Option<&'a [Value]>, String> {
        match self.get(key) {
            None => Ok(None),
            Some(Value::Null) => Ok(Some(&[])),
            Some(Value::Array(items)) => Ok(Some(items)),
            Some(_) => Err(self.invalid(key, "a list")),
        }
    }

    pub fn texts(&mut self, key: &'a str) -> Result<Option<Vec<String>>, String> {
        let items = self.list(key)?;
        let text = |item| scalar(item).ok_or_else(|| self.invalid(key, "a list of strings"));
        items
            .map(|items| items.iter().map(text).collect())
            .transpose()
    }

    fn invalid(&self, key: &str, expected: &str) -> String {
        format!("{} is not {expected}", self.name(key))
    }

    fn missing(&self, key: &str) -> String {
        format!("{} is missing", self.name(key))
    }
}

fn scalar(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned)
}
