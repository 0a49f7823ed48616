//! JAAS configurations, in which Kafka's files name users and their passwords: a line such as that of `sasl.jaas.config`, and a
//! file with a section for each login, such as `KafkaServer`.
//!
//! An error repeats nothing that was read: where a quote is forgotten, part of a password stands in an option's place.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use milena_config::Properties;

use crate::{MECHANISMS, Secret, listener_key};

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

    /// An option without blanks around it; `None` where nothing is left.
    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        let value = self.option(name)?.reveal().trim();
        (!value.is_empty()).then_some(value)
    }

    /// An option that has to be there.
    pub(crate) fn needed(&self, name: &str) -> Result<Secret, String> {
        let value = self.option(name).cloned();
        value.ok_or_else(|| format!("{} has no option {name}", self.short_module()))
    }

    /// The options whose names begin so, without that beginning.
    pub fn options_of<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a Secret)> {
        let options = self.options.iter();
        options.filter_map(move |(name, value)| Some((name.strip_prefix(prefix)?, value)))
    }

    /// The options `ssl.*`: how OAuth's servers are reached.
    pub(crate) fn tls_options(&self) -> Arc<[(String, Secret)]> {
        let options = self.options.iter();
        let options = options.filter(|(name, _)| name.starts_with("ssl."));
        options
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect()
    }

    /// The module without its package: `PlainLoginModule`.
    pub fn short_module(&self) -> &str {
        self.module
            .rsplit_once('.')
            .map_or(&self.module, |(_, name)| name)
    }
}

/// Refuses the modules of a line that `KAFKA_OPTS` does not allow. What else is wrong in it says [`parse_line`].
pub fn refuse_disallowed(
    line: &str,
    system: &milena_config::SystemProperties,
) -> Result<(), String> {
    for Entry { module, .. } in &parse_line(line).unwrap_or_default() {
        let is_in = |list: &Option<Vec<String>>| list.as_ref().map(|list| list.contains(module));
        if is_in(&system.disallowed_login_modules) == Some(true)
            || is_in(&system.allowed_login_modules) == Some(false)
        {
            return Err(format!(
                "KAFKA_OPTS does not allow the login module {module}"
            ));
        }
    }
    Ok(())
}

/// The modules of a line: `Module required option="value" …;`, one behind the other.
pub fn parse_line(text: &str) -> Result<Vec<Entry>, String> {
    let mut tokens = Tokens::of(text)?;
    let mut entries = Vec::new();
    while !tokens.rest.is_empty() {
        let within = |why| format!("login module {}: {why}", entries.len() + 1);
        let entry = tokens.entry().map_err(within)?;
        entries.push(entry);
    }
    match entries.is_empty() {
        true => Err("it names no login module".into()),
        false => Ok(entries),
    }
}

/// A file with sections: `KafkaServer { Module required …; };`.
pub struct JaasFile {
    /// What stands between a section's braces: it has the form of a line.
    sections: BTreeMap<String, String>,
}

impl JaasFile {
    pub fn parse(text: &str) -> Result<JaasFile, String> {
        let mut tokens = Tokens::of(text)?;
        let mut sections = BTreeMap::new();
        while !tokens.rest.is_empty() {
            let within = |why| format!("section {}: {why}", sections.len() + 1);
            let name = tokens.word("its name").map_err(within)?;
            let start = tokens.symbol('{').map_err(within)?.end;
            while !tokens.is_at('}') {
                tokens.entry().map_err(within)?;
            }
            let end = tokens.symbol('}').map_err(within)?.start;
            tokens.symbol(';').map_err(within)?;
            sections.insert(name, text[start..end].to_owned());
        }
        Ok(JaasFile { sections })
    }

    /// A section in the form of a line, as [`parse_line`] takes it.
    pub fn section(&self, name: &str) -> Option<&str> {
        self.sections.get(name).map(String::as_str)
    }

    /// Gives the listeners of a node what the file has for them, where they have no line of their own: the section
    /// `<listener>.KafkaServer`, the name in lower case, or else `KafkaServer`.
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
            let own = self.section(&format!("{name}.KafkaServer"));
            let Some(line) = own.or_else(|| self.section("KafkaServer")) else {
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

/// The tokens of a text, the next one last.
struct Tokens {
    rest: Vec<(Token, Range<usize>)>,
}

impl Tokens {
    fn of(text: &str) -> Result<Tokens, String> {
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
                    let length = text[at..].find("*/").ok_or("a comment has no end")?;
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
                    let ends = |c: char| c <= ' ' || "=;{}\"'".contains(c);
                    let length = text[at..].find(ends).unwrap_or(text.len() - at);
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

    fn word(&mut self, what: &str) -> Result<String, String> {
        match self.rest.pop() {
            Some((Token::Word(word), _)) => Ok(word),
            _ => Err(format!("{what} is missing")),
        }
    }

    fn symbol(&mut self, wanted: char) -> Result<Range<usize>, String> {
        match self.rest.pop() {
            Some((Token::Symbol(symbol), at)) if symbol == wanted => Ok(at),
            _ => Err(format!("{wanted:?} is missing")),
        }
    }

    fn entry(&mut self) -> Result<Entry, String> {
        let module = self.word("its class")?;
        let flag = self.word("the word required")?;
        let flags = ["required", "requisite", "sufficient", "optional"];
        if !flags.contains(&flag.to_ascii_lowercase().as_str()) {
            return Err("behind its class comes the word required".into());
        }
        let mut options = BTreeMap::new();
        while !self.is_at(';') {
            let name = self.word("the ';' behind its last option")?;
            self.symbol('=')?;
            let value = self.word("an option's value")?;
            options.insert(name, Secret::from(value));
        }
        self.symbol(';')?;
        Ok(Entry { module, options })
    }
}

/// What stands before the closing quote, and its length with that quote. Escapes are those of Java's `StreamTokenizer`.
fn quoted(text: &str, quote: char) -> Result<(String, usize), String> {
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
    Err("a quote has no end".into())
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
    fn a_listeners_own_line_counts_before_the_file() {
        let file = "KafkaServer { A required; }; internal.KafkaServer { B required; };";
        let file = JaasFile::parse(file).unwrap();
        let own = "listener.name.clients.plain.sasl.jaas.config";
        let listeners = "CLIENTS://:9092,INTERNAL://:9093";
        let mut properties = Properties::from_iter([("listeners", listeners), (own, "own")]);
        file.complete(&mut properties);
        let line = |key: &str| properties.get(key).unwrap().trim().to_owned();
        assert_eq!(line(own), "own");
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
    fn what_is_wrong_is_said_without_a_password() {
        for (line, why) in [
            ("", "it names no login module"),
            ("M", "login module 1: the word required is missing"),
            (
                "M a=b;",
                "login module 1: behind its class comes the word required",
            ),
            (
                "M required a=b",
                "login module 1: the ';' behind its last option is missing",
            ),
            (
                "M required password=secret secret;",
                "login module 1: '=' is missing",
            ),
            (
                "M required password=;",
                "login module 1: an option's value is missing",
            ),
            ("M required password=\"secret;", "a quote has no end"),
        ] {
            assert_eq!(parse_line(line).err().as_deref(), Some(why), "{line}");
        }
    }
}
