//! JAAS configurations, which hold Kafka's users and passwords: a line such as the value of `sasl.jaas.config`, or a
//! file with a section for each login, such as `KafkaServer`.
//!
//! A syntax error never quotes the input, because a missing quote can make part of a password look like an option name.

use std::collections::BTreeMap;
use std::ops::Range;

use milena_config::Properties;

use crate::{MECHANISMS, Secret, listener_key};

/// The key of a client's JAAS configuration.
pub(crate) const KEY: &str = "sasl.jaas.config";

/// An error in a JAAS configuration. It never contains the value of an option.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JaasError {
    #[error("no login module is specified")]
    Empty,
    #[error("a comment is not terminated")]
    UnterminatedComment,
    #[error("a quoted string is not terminated")]
    UnterminatedQuote,
    /// `part` is "login module" or "section", and the first one has the number 1.
    #[error("{part} {number}: expected {expected}")]
    Syntax {
        part: &'static str,
        number: usize,
        expected: Expected,
    },
    #[error("{0} is not one of Kafka's login modules: {known}", known = crate::client::MODULES.join(", "))]
    UnknownModule(String),
    #[error("KAFKA_OPTS does not allow the login module {0}")]
    DisallowedModule(String),
    #[error("{mechanism} needs {module}")]
    MissingModule {
        mechanism: String,
        module: &'static str,
    },
    #[error("{module} has no option {option}")]
    MissingOption { module: String, option: String },
    #[error("option {option} must be {expected}")]
    InvalidOption {
        option: String,
        expected: &'static str,
    },
    #[error(
        "Krb5LoginModule needs useKeyTab=true with keyTab and principal, or useTicketCache=true"
    )]
    NoKerberosCredentials,
    #[error("on a listener, Krb5LoginModule needs useKeyTab=true with keyTab and principal")]
    NoKeytab,
    #[error(
        "OAuthBearerLoginModule has no token: set sasl.login.callback.handler.class={} to fetch one, or, for testing, \
         the option unsecuredLoginStringClaim_sub",
        crate::client::FETCHES_TOKENS[0]
    )]
    NoTokenSource,
}

/// What the parser expected at the position of a syntax error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Expected {
    #[error("a section name")]
    SectionName,
    #[error("a class name")]
    Class,
    #[error("a control flag, such as required, after the class name")]
    ControlFlag,
    #[error("an option or ';'")]
    OptionOrEnd,
    #[error("the value of an option")]
    OptionValue,
    #[error("{0:?}")]
    Symbol(char),
}

/// One login module of a configuration, with its options.
pub struct Entry {
    /// The Java class.
    pub module: String,
    options: BTreeMap<String, Secret>,
}

impl Entry {
    pub fn option(&self, name: &str) -> Option<&Secret> {
        self.options.get(name)
    }

    /// The trimmed value of an option, or `None` if it is missing or blank.
    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        let value = self.option(name)?.reveal().trim();
        (!value.is_empty()).then_some(value)
    }

    /// The value of a required option.
    pub(crate) fn required(&self, name: &str) -> Result<Secret, JaasError> {
        let value = self.option(name).cloned();
        value.ok_or_else(|| JaasError::MissingOption {
            module: self.short_module().to_owned(),
            option: name.to_owned(),
        })
    }

    /// The options whose names begin with `prefix`, with the prefix removed.
    pub fn options_of<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a Secret)> {
        let options = self.options.iter();
        options.filter_map(move |(name, value)| Some((name.strip_prefix(prefix)?, value)))
    }

    /// The module without its package: `PlainLoginModule`.
    pub fn short_module(&self) -> &str {
        self.module
            .rsplit_once('.')
            .map_or(&self.module, |(_, name)| name)
    }
}

/// Rejects the modules of a line that `KAFKA_OPTS` does not allow. Syntax errors are left to [`parse_line`].
pub fn reject_disallowed(
    line: &str,
    system: &milena_config::SystemProperties,
) -> Result<(), JaasError> {
    for Entry { module, .. } in &parse_line(line).unwrap_or_default() {
        let is_in = |list: &Option<Vec<String>>| list.as_ref().map(|list| list.contains(module));
        if is_in(&system.disallowed_login_modules) == Some(true)
            || is_in(&system.allowed_login_modules) == Some(false)
        {
            return Err(JaasError::DisallowedModule(module.clone()));
        }
    }
    Ok(())
}

/// Parses a sequence of one or more modules: `Module required option="value" …;`.
pub fn parse_line(text: &str) -> Result<Vec<Entry>, JaasError> {
    let mut tokens = Tokens::tokenize(text)?;
    let mut entries = Vec::new();
    while !tokens.rest.is_empty() {
        let syntax_error = |expected| JaasError::Syntax {
            part: "login module",
            number: entries.len() + 1,
            expected,
        };
        let entry = tokens.entry().map_err(syntax_error)?;
        entries.push(entry);
    }
    if entries.is_empty() {
        Err(JaasError::Empty)
    } else {
        Ok(entries)
    }
}

/// A file with sections: `KafkaServer { Module required …; };`.
pub struct JaasFile {
    /// The text between the braces of each section. It has the syntax of a line.
    sections: BTreeMap<String, String>,
}

impl JaasFile {
    pub fn parse(text: &str) -> Result<JaasFile, JaasError> {
        let mut tokens = Tokens::tokenize(text)?;
        let mut sections = BTreeMap::new();
        while !tokens.rest.is_empty() {
            let syntax_error = |expected| JaasError::Syntax {
                part: "section",
                number: sections.len() + 1,
                expected,
            };
            let name = tokens.word(Expected::SectionName).map_err(syntax_error)?;
            let start = tokens.symbol('{').map_err(syntax_error)?.end;
            while !tokens.is_at('}') {
                tokens.entry().map_err(syntax_error)?;
            }
            let end = tokens.symbol('}').map_err(syntax_error)?.start;
            tokens.symbol(';').map_err(syntax_error)?;
            sections.insert(name, text[start..end].to_owned());
        }
        Ok(JaasFile { sections })
    }

    /// The contents of a section, which [`parse_line`] accepts.
    pub fn section(&self, name: &str) -> Option<&str> {
        self.sections.get(name).map(String::as_str)
    }

    /// Sets `sasl.jaas.config` for each listener that has none, from the section `<listener>.KafkaServer` (with the
    /// listener's name in lower case), or else from `KafkaServer`.
    pub fn complete(&self, properties: &mut Properties) {
        let mut names = Vec::new();
        for key in [
            "listeners",
            "controller.listener.names",
            "inter.broker.listener.name",
            "security.inter.broker.protocol",
        ] {
            let listed = properties.get(key).unwrap_or_default().split(',');
            let listed = listed.map(|name| name.split("://").next().unwrap_or(name).trim());
            names.extend(
                listed
                    .filter(|name| !name.is_empty())
                    .map(str::to_lowercase),
            );
        }
        for name in names {
            let listener_section = self.section(&format!("{name}.KafkaServer"));
            let Some(line) = listener_section.or_else(|| self.section("KafkaServer")) else {
                continue;
            };
            for mechanism in MECHANISMS {
                let key = listener_key(&name, mechanism, "sasl.jaas.config");
                if properties.get(&key).is_none() {
                    properties.set(key, line);
                }
            }
        }
    }
}

enum Token {
    Word(String),
    Symbol(char),
}

/// The remaining tokens, in reverse order.
struct Tokens {
    rest: Vec<(Token, Range<usize>)>,
}

impl Tokens {
    fn tokenize(text: &str) -> Result<Tokens, JaasError> {
        let mut rest = Vec::new();
        let mut at = 0;
        while let Some(first) = text[at..].chars().next() {
            let start = at;
            let token = match first {
                c if c <= ' ' => {
                    at += 1;
                    continue;
                }
                _ if text[at..].starts_with("//") => {
                    at += text[at..].find('\n').unwrap_or(text.len() - at);
                    continue;
                }
                _ if text[at..].starts_with("/*") => {
                    let length = text[at..]
                        .find("*/")
                        .ok_or(JaasError::UnterminatedComment)?;
                    at += length + 2;
                    continue;
                }
                quote @ ('"' | '\'') => {
                    let (word, length) = quoted(&text[at + 1..], quote)?;
                    at += 1 + length;
                    Token::Word(word)
                }
                symbol @ ('=' | ';' | '{' | '}') => {
                    at += 1;
                    Token::Symbol(symbol)
                }
                _ => {
                    let is_delimiter = |c: char| c <= ' ' || "=;{}\"'".contains(c);
                    let length = text[at..].find(is_delimiter).unwrap_or(text.len() - at);
                    at += length;
                    Token::Word(text[start..at].to_owned())
                }
            };
            rest.push((token, start..at));
        }
        rest.reverse();
        Ok(Tokens { rest })
    }

    fn is_at(&self, symbol: char) -> bool {
        matches!(self.rest.last(), Some((Token::Symbol(next), _)) if *next == symbol)
    }

    fn word(&mut self, expected: Expected) -> Result<String, Expected> {
        match self.rest.pop() {
            Some((Token::Word(word), _)) => Ok(word),
            _ => Err(expected),
        }
    }

    fn symbol(&mut self, expected: char) -> Result<Range<usize>, Expected> {
        match self.rest.pop() {
            Some((Token::Symbol(symbol), at)) if symbol == expected => Ok(at),
            _ => Err(Expected::Symbol(expected)),
        }
    }

    fn entry(&mut self) -> Result<Entry, Expected> {
        let module = self.word(Expected::Class)?;
        let flag = self.word(Expected::ControlFlag)?;
        let flags = ["required", "requisite", "sufficient", "optional"];
        if !flags.contains(&flag.to_ascii_lowercase().as_str()) {
            return Err(Expected::ControlFlag);
        }
        let mut options = BTreeMap::new();
        while !self.is_at(';') {
            let name = self.word(Expected::OptionOrEnd)?;
            self.symbol('=')?;
            let value = self.word(Expected::OptionValue)?;
            options.insert(name, Secret::from(value));
        }
        self.symbol(';')?;
        Ok(Entry { module, options })
    }
}

/// Returns the text before the closing quote, and its length including that quote. The escapes are those of Java's
/// `StreamTokenizer`.
fn quoted(text: &str, quote: char) -> Result<(String, usize), JaasError> {
    let mut word = String::new();
    let mut chars = text.char_indices().peekable();
    while let Some((at, c)) = chars.next() {
        match c {
            _ if c == quote => return Ok((word, at + 1)),
            '\n' | '\r' => break,
            '\\' => {
                let Some((_, escaped)) = chars.next() else {
                    break;
                };
                word.push(match escaped {
                    'a' => '\x07',
                    'b' => '\x08',
                    'f' => '\x0c',
                    'n' => '\n',
                    'r' => '\r',
                    't' => '\t',
                    'v' => '\x0b',
                    '0'..='7' => {
                        let digits_max = if escaped <= '3' { 3 } else { 2 };
                        let mut code = escaped as u8 - b'0';
                        for _ in 1..digits_max {
                            let Some((_, digit)) = chars.next_if(|(_, c)| ('0'..='7').contains(c))
                            else {
                                break;
                            };
                            code = code * 8 + (digit as u8 - b'0');
                        }
                        char::from(code)
                    }
                    other => other,
                });
            }
            _ => word.push(c),
        }
    }
    Err(JaasError::UnterminatedQuote)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn option<'a>(entry: &'a Entry, name: &str) -> &'a str {
        entry.option(name).expect("it is there").reveal()
    }

    #[test]
    fn a_line_is_read_as_java_reads_it() {
        let line = "org.apache.kafka.common.security.plain.PlainLoginModule  REQUIRED /* ours */\n\
                    username=alice password='a \"b\";' // the end\n user_bob=\"c\\\"d\\\\\\101\";";
        let entries = parse_line(line).unwrap();
        let [entry] = &entries[..] else {
            panic!("one module");
        };
        assert_eq!(entry.short_module(), "PlainLoginModule");
        assert_eq!(option(entry, "username"), "alice");
        assert_eq!(option(entry, "password"), "a \"b\";");
        let users: Vec<_> = entry.options_of("user_").collect();
        assert_eq!((users[0].0, users[0].1.reveal()), ("bob", "c\"d\\A"));
    }

    #[test]
    fn a_file_has_sections_that_read_as_lines() {
        let file = "KafkaServer {\n A required x=\"}\";\n B optional;\n};\n\"internal.KafkaServer\" { C required; };";
        let file = JaasFile::parse(file).unwrap();
        let modules = |name| {
            let entries = parse_line(file.section(name).unwrap()).unwrap();
            entries.into_iter().map(|e| e.module).collect::<Vec<_>>()
        };
        assert_eq!(modules("KafkaServer"), ["A", "B"]);
        assert_eq!(modules("internal.KafkaServer"), ["C"]);
        assert!(file.section("KafkaClient").is_none());
    }

    #[test]
    fn a_listeners_own_line_overrides_the_file() {
        let file = "KafkaServer { A required; }; internal.KafkaServer { B required; };";
        let file = JaasFile::parse(file).unwrap();
        let listener_key_name = "listener.name.clients.plain.sasl.jaas.config";
        let listeners = "CLIENTS://:9092,INTERNAL://:9093";
        let mut properties =
            Properties::from_iter([("listeners", listeners), (listener_key_name, "own")]);
        file.complete(&mut properties);
        let line = |key: &str| properties.get(key).unwrap().trim().to_owned();
        assert_eq!(line(listener_key_name), "own");
        assert_eq!(
            line("listener.name.clients.scram-sha-512.sasl.jaas.config"),
            "A required;"
        );
        assert_eq!(
            line("listener.name.internal.plain.sasl.jaas.config"),
            "B required;"
        );
    }

    #[test]
    fn syntax_errors_do_not_contain_passwords() {
        let syntax = |expected| JaasError::Syntax {
            part: "login module",
            number: 1,
            expected,
        };
        for (line, error) in [
            ("", JaasError::Empty),
            ("M", syntax(Expected::ControlFlag)),
            ("M a=b;", syntax(Expected::ControlFlag)),
            ("M required a=b", syntax(Expected::OptionOrEnd)),
            (
                "M required password=secret secret;",
                syntax(Expected::Symbol('=')),
            ),
            ("M required password=;", syntax(Expected::OptionValue)),
            (
                "M required password=\"secret;",
                JaasError::UnterminatedQuote,
            ),
        ] {
            assert_eq!(parse_line(line).err(), Some(error), "{line}");
        }
    }
}
