//! Reads YAML as the exporter's library does: the last of two equal keys applies, and `<<` merges mappings. Every scalar
//! becomes a string or null, because only its key decides what type it must have.

use std::collections::BTreeMap;

use granit_parser::{Event, Parser, ScalarStyle, StrInput};
use serde_json::{Map, Value};

const DEPTH_MAX: usize = 32;
/// Aliases can multiply a document, so its size is limited after their expansion.
const EXPANDED_BYTES_MAX: usize = 16 << 20;
/// About the memory of a value without its text.
const VALUE_BYTES: usize = 64;

/// Parses a JSON or YAML document. An empty one is null.
pub fn parse(text: &str) -> Result<Value, String> {
    let mut reader = Reader {
        parser: Parser::new_from_str(text),
        anchors: BTreeMap::new(),
        bytes: 0,
    };
    let mut document = None;
    loop {
        match reader.next()? {
            Event::StreamEnd { .. } => return Ok(document.unwrap_or_default()),
            Event::StreamStart { .. } | Event::DocumentStart { .. } | Event::DocumentEnd { .. } => {
            }
            _ if document.is_some() => return Err("it has several YAML documents".into()),
            event => document = Some(reader.value(event, 0)?),
        }
    }
}

struct Reader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    /// The values that have an anchor, with their sizes.
    anchors: BTreeMap<usize, (Value, usize)>,
    bytes: usize,
}

impl<'a> Reader<'a> {
    fn next(&mut self) -> Result<Event<'a>, String> {
        match self.parser.next() {
            Some(Ok((event, _))) => Ok(event),
            Some(Err(error)) => Err(format!(
                "line {} is not valid YAML: {}",
                error.marker().line(),
                error.info()
            )),
            None => Err("it ends unexpectedly".into()),
        }
    }

    fn count(&mut self, bytes: usize) -> Result<(), String> {
        self.bytes += bytes;
        if self.bytes > EXPANDED_BYTES_MAX {
            return Err("it is too large with its aliases expanded".into());
        }
        Ok(())
    }

    /// Reads the value that begins with `event`.
    fn value(&mut self, event: Event<'a>, depth: usize) -> Result<Value, String> {
        if depth > DEPTH_MAX {
            return Err(format!("it is nested more than {DEPTH_MAX} levels deep"));
        }
        let bytes_before = self.bytes;
        self.count(VALUE_BYTES)?;
        let anchor = event.anchor_id();
        let value = match event {
            Event::Scalar {
                value: text, style, ..
            } => {
                self.count(text.len())?;
                let is_null = matches!(style, ScalarStyle::Plain { .. })
                    && ["", "~", "null", "Null", "NULL"].contains(&&*text);
                if is_null { Value::Null } else { text.into() }
            }
            Event::SequenceStart { .. } => self.sequence(depth + 1)?,
            Event::MappingStart { .. } => self.mapping(depth + 1)?,
            Event::Alias { anchor_id, .. } => return self.alias(anchor_id),
            _ => return Err("it ends unexpectedly".into()),
        };
        if let Some(anchor) = anchor {
            let bytes = self.bytes - bytes_before;
            self.count(bytes)?;
            self.anchors.insert(anchor, (value.clone(), bytes));
        }
        Ok(value)
    }

    fn alias(&mut self, anchor: usize) -> Result<Value, String> {
        let found = self.anchors.get(&anchor).cloned();
        let (value, bytes) = found.ok_or("an alias refers to the value that contains it")?;
        self.count(bytes)?;
        Ok(value)
    }

    fn sequence(&mut self, depth: usize) -> Result<Value, String> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                Event::SequenceEnd { .. } => return Ok(items.into()),
                event => items.push(self.value(event, depth)?),
            }
        }
    }

    fn mapping(&mut self, depth: usize) -> Result<Value, String> {
        let mut map = Map::new();
        loop {
            let key = match self.next()? {
                Event::MappingEnd { .. } => return Ok(map.into()),
                event => self.value(event, depth)?,
            };
            let event = self.next()?;
            let value = self.value(event, depth)?;
            match key {
                Value::String(key) if key == "<<" => merge(&mut map, value)?,
                Value::String(key) => drop(map.insert(key, value)),
                _ => return Err("it has a key that is not a string".into()),
            }
        }
    }
}

fn merge(map: &mut Map<String, Value>, merged: Value) -> Result<(), String> {
    match merged {
        Value::Array(several) => several.into_iter().try_for_each(|it| merge(map, it)),
        Value::Object(other) => {
            for (key, value) in other {
                map.entry(key).or_insert(value);
            }
            Ok(())
        }
        _ => Err("<< is not followed by a mapping".into()),
    }
}
