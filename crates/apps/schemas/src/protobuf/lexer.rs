//! Splits a `.proto` file into tokens.

use super::syntax::integer;
use crate::error::{Error, Limit, Result, invalid};
use crate::json::comment_length;

pub struct Lexer<'a> {
    text: &'a str,
    /// The unread text. It never starts with white space or a comment.
    rest: &'a str,
    /// The number of option values so far. Each is printed on a line of its own, with indentation.
    pub constants: usize,
    /// Whether a carriage return is ordinary text in a `//` comment, as it is for protoc.
    ignores_returns: bool,
}

fn is_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-' | '+')
}

pub fn is_identifier(word: &str) -> bool {
    word.starts_with(|c: char| !c.is_ascii_digit())
        && word.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

/// Unlike protoc, Confluent's registry accepts hyphens and a leading digit. Kafka Connect's converter relies on that,
/// because it derives packages from the names of servers and tables.
fn is_package_part(word: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-');
    !word.is_empty() && word.chars().all(is_allowed)
}

impl<'a> Lexer<'a> {
    pub fn new(text: &'a str) -> Lexer<'a> {
        Lexer::with_line_ends(text, false)
    }

    pub fn with_line_ends(text: &'a str, ignores_returns: bool) -> Lexer<'a> {
        let mut lexer = Lexer {
            text,
            ignores_returns,
            constants: 0,
            rest: text.trim_start_matches('\u{feff}'),
        };
        lexer.advance(0);
        lexer
    }

    fn advance(&mut self, bytes: usize) {
        self.rest = self.rest[bytes..].trim_start();
        while let Some(mut length) = comment_length(self.rest) {
            if self.ignores_returns && self.rest.starts_with("//") {
                length = self.rest.find('\n').unwrap_or(self.rest.len());
            }
            self.rest = self.rest[length..].trim_start();
        }
    }

    pub fn unread_bytes(&self) -> usize {
        self.rest.len()
    }

    pub fn expected(&self, description: &str) -> Error {
        let read = &self.text[..self.text.len() - self.rest.len()];
        let line = 1 + read.matches('\n').count().max(read.matches('\r').count());
        invalid(format!(
            "syntax error in line {line}: expected {description}"
        ))
    }

    /// The next word or punctuation character; empty at the end of the text.
    pub fn peek(&self) -> &'a str {
        let length = match self.rest.find(|c| !is_word(c)) {
            Some(0) => self.rest.chars().next().map_or(0, char::len_utf8),
            length => length.unwrap_or(self.rest.len()),
        };
        &self.rest[..length]
    }

    pub fn eat(&mut self, token: &str) -> bool {
        let found = self.rest.starts_with(token) && self.peek() == token;
        if found {
            self.advance(token.len());
        }
        found
    }

    pub fn expect(&mut self, token: &str) -> Result<()> {
        if self.eat(token) {
            Ok(())
        } else {
            Err(self.expected(&format!("'{token}'")))
        }
    }

    fn word_if(&mut self, description: &str, accept: impl Fn(&str) -> bool) -> Result<String> {
        let word = self.peek();
        Limit::NameBytes.check(word.len())?;
        if !accept(word) {
            return Err(self.expected(description));
        }
        self.advance(word.len());
        Ok(word.into())
    }

    pub fn word(&mut self) -> Result<String> {
        self.word_if("a value", |word| word.starts_with(is_word))
    }

    pub fn identifier(&mut self) -> Result<String> {
        self.word_if("a name", is_identifier)
    }

    /// Joins the words around dots, because white space and comments can separate them.
    pub fn dotted(&mut self) -> Result<String> {
        let mut name = String::new();
        while self.rest.starts_with(is_word)
            && (name.is_empty() || name.ends_with('.') || self.rest.starts_with('.'))
        {
            name += &self.word()?;
            Limit::NameBytes.check(name.len())?;
        }
        Ok(name)
    }

    /// The name of a type or an option, which can start with a dot and a package.
    pub fn path(&mut self) -> Result<String> {
        self.dotted_name(is_identifier)
    }

    pub fn package(&mut self) -> Result<String> {
        self.dotted_name(is_package_part)
    }

    fn dotted_name(&mut self, is_last_part: fn(&str) -> bool) -> Result<String> {
        let start = self.rest;
        let name = self.dotted()?;
        let mut parts = name.strip_prefix('.').unwrap_or(&name).split('.');
        if !parts.next_back().is_some_and(is_last_part) || !parts.all(is_package_part) {
            self.rest = start;
            return Err(self.expected("a name"));
        }
        Ok(name)
    }

    pub fn integer(&mut self) -> Result<i32> {
        let value = integer(self.peek()).ok_or_else(|| self.expected("a 32-bit integer"))?;
        self.advance(self.peek().len());
        Ok(value)
    }

    pub fn at_string(&self) -> bool {
        self.rest.starts_with(['"', '\''])
    }

    /// Reads adjacent string literals as one. A numeric escape becomes the character with that code.
    pub fn string(&mut self) -> Result<String> {
        if !self.at_string() {
            return Err(self.expected("a string"));
        }
        let mut out = String::new();
        while self.at_string() {
            let mut chars = self.rest.chars();
            let quote = chars.next();
            loop {
                match chars.next() {
                    next if next == quote => break,
                    Some('\\') => out.push(
                        escape(&mut chars).ok_or_else(|| self.expected("an escape sequence"))?,
                    ),
                    Some(c) => out.push(c),
                    None => return Err(self.expected("the end of the string")),
                }
            }
            self.advance(self.rest.len() - chars.as_str().len());
        }
        Ok(out)
    }
}

fn escape(chars: &mut std::str::Chars) -> Option<char> {
    let whole = chars.as_str();
    let (digits, radix, length_max) = match chars.next()? {
        '0'..='7' => (whole, 8, 3),
        'x' | 'X' => (chars.as_str(), 16, 2),
        'u' => (chars.as_str(), 16, 4),
        'U' => (chars.as_str(), 16, 8),
        letter => {
            return Some(
                ESCAPES
                    .iter()
                    .find(|(known, _)| *known == letter)
                    .map_or(letter, |(_, escaped)| *escaped),
            );
        }
    };
    let length = digits
        .chars()
        .take(length_max)
        .take_while(|c| c.is_digit(radix))
        .count();
    *chars = digits[length..].chars();
    char::from_u32(u32::from_str_radix(&digits[..length], radix).ok()?)
}

/// The letter after a backslash, and the character that it stands for.
const ESCAPES: [(char, char); 10] = [
    ('a', '\x07'),
    ('b', '\x08'),
    ('f', '\x0c'),
    ('n', '\n'),
    ('r', '\r'),
    ('t', '\t'),
    ('v', '\x0b'),
    ('\\', '\\'),
    ('\'', '\''),
    ('"', '"'),
];

pub fn quote(text: &str) -> String {
    let mut out = String::from('"');
    for c in text.chars() {
        match ESCAPES.iter().find(|(_, escaped)| *escaped == c) {
            Some((letter, _)) => out.extend(['\\', *letter]),
            None => out.push(c),
        }
    }
    out + "\""
}
