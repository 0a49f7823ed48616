//! A transcript's command: `name word … key=value …`.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::str::FromStr;

/// A parsed command. Errors panic with the line, because they are mistakes in the transcript. Dropping it with unread
/// arguments also panics, because a misspelled key would test nothing.
#[derive(Debug)]
pub struct Command {
    line: String,
    name: String,
    words: Vec<String>,
    pairs: RefCell<BTreeMap<String, String>>,
}

impl Command {
    pub fn parse(line: &str) -> Command {
        let mut parts = line.split_whitespace();
        let name = parts.next().unwrap_or_default().to_string();
        let (mut words, mut pairs) = (Vec::new(), BTreeMap::new());
        for part in parts {
            match part.split_once('=') {
                Some((key, value)) => {
                    let old = pairs.insert(key.to_string(), value.to_string());
                    assert!(old.is_none(), "{key} twice in {line:?}");
                }
                None => words.push(part.to_string()),
            }
        }
        Command {
            line: line.to_string(),
            name,
            words,
            pairs: RefCell::new(pairs),
        }
    }

    /// The first word.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The positional arguments after the name.
    pub fn words(&self) -> &[String] {
        &self.words
    }

    /// The positional argument at this index.
    pub fn word<T: FromStr<Err: Debug>>(&self, at: usize) -> T {
        let word = self.words.get(at);
        self.value(word.unwrap_or_else(|| panic!("argument {at} is missing in {:?}", self.line)))
    }

    /// The value of a required key.
    pub fn get<T: FromStr<Err: Debug>>(&self, key: &str) -> T {
        self.find(key)
            .unwrap_or_else(|| panic!("{key}= is missing in {:?}", self.line))
    }

    /// The value of an optional key.
    pub fn find<T: FromStr<Err: Debug>>(&self, key: &str) -> Option<T> {
        let value = self.pairs.borrow_mut().remove(key);
        value.map(|value| self.value(&value))
    }

    /// A list, `key=[1,2,3]` or `key=1,2,3`; empty if the key is omitted.
    pub fn list<T: FromStr<Err: Debug>>(&self, key: &str) -> Vec<T> {
        let text: String = self.find(key).unwrap_or_default();
        let items = text.trim_matches(['[', ']']).split(',');
        items
            .filter(|item| !item.is_empty())
            .map(|item| self.value(item))
            .collect()
    }

    /// A time in milliseconds: `250`, `250ms`, `31s` or `2m`.
    pub fn millis(&self, text: &str) -> u64 {
        let (digits, factor) = match text {
            _ if text.ends_with("ms") => (&text[..text.len() - 2], 1),
            _ if text.ends_with('s') => (&text[..text.len() - 1], 1000),
            _ if text.ends_with('m') => (&text[..text.len() - 1], 60_000),
            _ => (text, 1),
        };
        self.value::<u64>(digits) * factor
    }

    fn value<T: FromStr<Err: Debug>>(&self, text: &str) -> T {
        text.parse()
            .unwrap_or_else(|e| panic!("{text:?} in {:?}: {e:?}", self.line))
    }
}

impl Drop for Command {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            let unused: Vec<String> = self.pairs.borrow().keys().cloned().collect();
            assert!(
                unused.is_empty(),
                "unused arguments {unused:?} in {:?}",
                self.line
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positional_arguments_and_pairs_are_distinguished() {
        let command = Command::parse("fetch 31s from=2 isr=[1,3]");
        assert_eq!((command.name(), command.get::<i32>("from")), ("fetch", 2));
        assert_eq!(command.list::<i32>("isr"), [1, 3]);
        assert_eq!(command.millis(&command.word::<String>(0)), 31_000);
        assert_eq!(command.find::<i32>("epoch"), None);
    }

    #[test]
    #[should_panic = "unused arguments [\"form\"]"]
    fn a_misspelled_key_panics() {
        let command = Command::parse("fetch form=2");
        assert_eq!(command.find::<i32>("from"), None);
    }
}
