//! Reads YAML as the exporter's library does: the last of two equal keys applies, and `<<` merges mappings. Every scalar
//! becomes a string or null, because only its key decides what type it must have.

use std::collections::BTreeMap;

use saphyr_parser::{Event, Parser, ScalarStyle};
use serde_json::{Map, Value};

const DEPTH_MAX: usize = 32;
/// Aliases can multiply a document, so its size is limited after their expansion.
const EXPANDED_BYTES_MAX: usize = 16 << 20;
/// About the memory of a value without its text.
const VALUE_BYTES: usize = 64;
/// The parser's messages for a line between brackets or braces that is not indented enough.
const INDENTATION_ERRORS: [&str; 2] = [
    "invalid indentation",
    "invalid indentation in flow construct",
];
const ADDED_INDENTATION: usize = 32;
/// The document is scanned again for each line that is indented. This limits the total.
const SCANNED_BYTES_MAX: usize = 16 << 20;

/// Parses a JSON or YAML document. An empty one is null.
pub fn parse(text: &str) -> Result<Value, String> {
    let text = text.trim_start_matches('\u{feff}');
    if let Ok(json) = serde_json::from_str(text) {
        return Ok(json);
    }
    let text = indent_flow_lines(text);
    let mut reader = Reader {
        parser: Parser::new_from_str(&text),
        anchors: BTreeMap::new(),
        bytes: 0,
    };
    let mut document = None;
    loop {
        match reader.next()? {
            Event::StreamEnd => return Ok(document.unwrap_or_default()),
            Event::StreamStart | Event::DocumentStart(_) | Event::DocumentEnd => {}
            _ if document.is_some() => return Err("it has several YAML documents".into()),
            event => document = Some(reader.value(event, 0)?),
        }
    }
}

/// YAML requires indentation between brackets and braces, where it has no meaning, but the exporter's library does not.
/// This indents the lines that the parser rejects for that reason.
fn indent_flow_lines(text: &str) -> String {
    let mut text = text.to_owned();
    let mut scanned_bytes = 0;
    let mut last_line = 0;
    while scanned_bytes < SCANNED_BYTES_MAX
        && let Some(line) = find_unindented_line(&text).filter(|line| *line > last_line)
    {
        let start = text
            .split_inclusive('\n')
            .take(line - 1)
            .map(str::len)
            .sum();
        text.insert_str(start, &" ".repeat(ADDED_INDENTATION));
        scanned_bytes += text.len();
        last_line = line;
    }
    text
}

/// Lines are counted from 1.
fn find_unindented_line(text: &str) -> Option<usize> {
    let error = Parser::new_from_str(text).find_map(Result::err)?;
    INDENTATION_ERRORS
        .contains(&error.info())
        .then(|| error.marker().line())
}

struct Reader<'a> {
    parser: Parser<'a, saphyr_parser::StrInput<'a>>,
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
            None => Ok(Event::StreamEnd),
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
        let (value, anchor) = match event {
            Event::Scalar(text, style, anchor, _) => {
                self.count(text.len())?;
                let is_null = style == ScalarStyle::Plain
                    && ["", "~", "null", "Null", "NULL"].contains(&&*text);
                (if is_null { Value::Null } else { text.into() }, anchor)
            }
            Event::SequenceStart(anchor, _) => (self.sequence(depth + 1)?, anchor),
            Event::MappingStart(anchor, _) => (self.mapping(depth + 1)?, anchor),
            Event::Alias(anchor) => return self.alias(anchor),
            _ => return Err("it ends unexpectedly".into()),
        };
        if anchor != 0 {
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
                Event::SequenceEnd => return Ok(items.into()),
                event => items.push(self.value(event, depth)?),
            }
        }
    }

    fn mapping(&mut self, depth: usize) -> Result<Value, String> {
        let mut map = Map::new();
        loop {
            let key = match self.next()? {
                Event::MappingEnd => return Ok(map.into()),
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
