//! Parses ECMA-262 patterns, except backreferences. Characters are code points, as with the flag `u`.

use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, HirKind};

const DEPTH_MAX: usize = 50;

pub enum Expression {
    /// One character of the class with this index.
    Class(usize),
    Assertion(Assertion),
    Sequence(Vec<Expression>),
    Alternatives(Vec<Expression>),
    /// The least and the greatest number of repetitions.
    Repetition(Box<Expression>, u32, Option<u32>),
}

/// A condition on a position.
#[derive(Debug, Clone, Copy)]
pub enum Assertion {
    Start,
    End,
    /// `\b` if true, and `\B` if false.
    Boundary(bool),
    /// Whether the look-around with this index must match.
    LookAround(usize, bool),
}

pub struct Parsed {
    pub root: Expression,
    pub classes: Vec<ClassUnicode>,
    /// The look-arounds, each after those that it contains, and whether it looks ahead.
    pub look_arounds: Vec<(Expression, bool)>,
}

pub fn parse(source: &str) -> Option<Parsed> {
    let mut parser = Parser {
        rest: source,
        classes: Vec::new(),
        look_arounds: Vec::new(),
    };
    let root = parser.alternatives(0)?;
    parser.rest.is_empty().then_some(Parsed {
        root,
        classes: parser.classes,
        look_arounds: parser.look_arounds,
    })
}

fn class(ranges: &[(char, char)]) -> ClassUnicode {
    ClassUnicode::new(
        ranges
            .iter()
            .map(|&(first, last)| ClassUnicodeRange::new(first, last)),
    )
}

/// Surrogates cannot occur in a text, so they are left out.
fn code_range(first: u32, last: u32) -> ClassUnicode {
    let first = char::from_u32(first).unwrap_or('\u{e000}');
    let last = char::from_u32(last).unwrap_or('\u{d7ff}');
    ClassUnicode::new((first <= last).then(|| ClassUnicodeRange::new(first, last)))
}

fn negated(mut class: ClassUnicode, is_negated: bool) -> ClassUnicode {
    if is_negated {
        class.negate();
    }
    class
}

/// Whether the text after a bracket is like `:alpha:]`, which is left to the extended syntax.
fn starts_posix_class(text: &str) -> bool {
    let name = text.strip_prefix(':').unwrap_or_default();
    name.trim_start_matches(|c: char| c.is_ascii_lowercase())
        .starts_with(":]")
}

const LINE_ENDS: &[(char, char)] = &[('\n', '\n'), ('\r', '\r'), ('\u{2028}', '\u{2029}')];
const SPACES: &[(char, char)] = &[
    ('\t', '\r'),
    (' ', ' '),
    ('\u{a0}', '\u{a0}'),
    ('\u{1680}', '\u{1680}'),
    ('\u{2000}', '\u{200a}'),
    ('\u{2028}', '\u{2029}'),
    ('\u{202f}', '\u{202f}'),
    ('\u{205f}', '\u{205f}'),
    ('\u{3000}', '\u{3000}'),
    ('\u{feff}', '\u{feff}'),
];

enum Item {
    Code(u32),
    Set(ClassUnicode),
}

impl Item {
    fn into_class(self) -> ClassUnicode {
        match self {
            Item::Code(code) => code_range(code, code),
            Item::Set(class) => class,
        }
    }
}

struct Parser<'a> {
    rest: &'a str,
    classes: Vec<ClassUnicode>,
    look_arounds: Vec<(Expression, bool)>,
}

impl<'a> Parser<'a> {
    fn eat(&mut self, prefix: &str) -> bool {
        let rest = self.rest.strip_prefix(prefix);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn next(&mut self) -> Option<char> {
        let next = self.rest.chars().next()?;
        self.rest = &self.rest[next.len_utf8()..];
        Some(next)
    }

    /// Consumes `end` too.
    fn until(&mut self, end: char) -> Option<&'a str> {
        let (text, rest) = self.rest.split_once(end)?;
        self.rest = rest;
        Some(text)
    }

    fn alternatives(&mut self, depth: usize) -> Option<Expression> {
        let mut alternatives = Vec::new();
        while alternatives.is_empty() || self.eat("|") {
            let mut sequence = Vec::new();
            while !self.rest.is_empty() && !self.rest.starts_with(['|', ')']) {
                let atom = self.atom(depth)?;
                sequence.push(self.repeated(atom)?);
            }
            alternatives.push(Expression::Sequence(sequence));
        }
        Some(Expression::Alternatives(alternatives))
    }

    fn repeated(&mut self, atom: Expression) -> Option<Expression> {
        let simple = [("*", (0, None)), ("+", (1, None)), ("?", (0, Some(1)))];
        let bounds = simple
            .into_iter()
            .find(|&(symbol, _)| self.eat(symbol))
            .map(|(_, bounds)| bounds);
        let Some((min, max)) = bounds.or_else(|| self.counts()) else {
            return Some(atom);
        };
        // Laziness does not change whether a text matches.
        self.eat("?");
        max.is_none_or(|max| min <= max)
            .then(|| Expression::Repetition(Box::new(atom), min, max))
    }

    /// Reads `{n}`, `{n,}` or `{n,m}`. Any other brace is an ordinary character.
    fn counts(&mut self) -> Option<(u32, Option<u32>)> {
        let inside = self.rest.strip_prefix('{')?;
        let (counts, rest) =
            inside.split_at(inside.find(|c: char| !c.is_ascii_digit() && c != ',')?);
        let (min, max) = counts.split_once(',').unwrap_or((counts, counts));
        let max = if max.is_empty() {
            None
        } else {
            Some(max.parse().ok()?)
        };
        let min = min.parse().ok()?;
        self.rest = rest.strip_prefix('}')?;
        Some((min, max))
    }

    fn atom(&mut self, depth: usize) -> Option<Expression> {
        let assertion = |it| Some(Expression::Assertion(it));
        let class = match self.next()? {
            '^' => return assertion(Assertion::Start),
            '$' => return assertion(Assertion::End),
            '\\' if self.eat("b") => return assertion(Assertion::Boundary(true)),
            '\\' if self.eat("B") => return assertion(Assertion::Boundary(false)),
            '(' if depth < DEPTH_MAX => return self.group(depth + 1),
            '(' | '*' | '+' | '?' => return None,
            '\\' => self.escape()?.into_class(),
            '[' => self.bracketed()?,
            '.' => negated(class(LINE_ENDS), true),
            other => class(&[(other, other)]),
        };
        self.classes.push(class);
        Some(Expression::Class(self.classes.len() - 1))
    }

    fn group(&mut self, depth: usize) -> Option<Expression> {
        let look_around = ["?=", "?!", "?<=", "?<!"]
            .into_iter()
            .find(|it| self.eat(it));
        if look_around.is_none() && !self.eat("?:") && (self.eat("?<") || self.eat("?P<")) {
            self.until('>')?;
        }
        let inner = self.alternatives(depth)?;
        self.eat(")").then_some(())?;
        let Some(look_around) = look_around else {
            return Some(inner);
        };
        self.look_arounds.push((inner, !look_around.contains('<')));
        Some(Expression::Assertion(Assertion::LookAround(
            self.look_arounds.len() - 1,
            look_around.ends_with('='),
        )))
    }

    fn bracketed(&mut self) -> Option<ClassUnicode> {
        let is_negated = self.eat("^");
        let mut ranges = Vec::new();
        while !self.eat("]") {
            let first = self.item()?;
            let is_range =
                matches!(first, Item::Code(_)) && !self.rest.starts_with("-]") && self.eat("-");
            let last = if is_range { Some(self.item()?) } else { None };
            let parts = match (first, last) {
                (Item::Code(first), Some(Item::Code(last))) => {
                    vec![(first <= last).then(|| code_range(first, last))?]
                }
                (first, Some(last)) => {
                    vec![first.into_class(), class(&[('-', '-')]), last.into_class()]
                }
                (only, None) => vec![only.into_class()],
            };
            ranges.extend(parts.iter().flat_map(ClassUnicode::ranges).copied());
        }
        Some(negated(ClassUnicode::new(ranges), is_negated))
    }

    fn item(&mut self) -> Option<Item> {
        match self.next()? {
            '\\' if self.eat("b") => Some(Item::Code(8)),
            '\\' => self.escape(),
            '[' if starts_posix_class(self.rest) => None,
            other => Some(Item::Code(other.into())),
        }
    }

    fn escape(&mut self) -> Option<Item> {
        let letter = self.next()?;
        let set = |class| Some(Item::Set(negated(class, letter.is_ascii_uppercase())));
        Some(Item::Code(match letter {
            'd' | 'D' => return set(class(&[('0', '9')])),
            'w' | 'W' => return set(class(&[('0', '9'), ('A', 'Z'), ('_', '_'), ('a', 'z')])),
            's' | 'S' => return set(class(SPACES)),
            'p' | 'P' => return set(self.property()?),
            't' => 9,
            'n' => 10,
            'v' => 11,
            'f' => 12,
            'r' => 13,
            '0' if !self.rest.starts_with(|c: char| c.is_ascii_digit()) => 0,
            'c' => u32::from(self.next().filter(char::is_ascii_alphabetic)?) % 32,
            'x' => self.hexadecimal(2)?,
            'u' => self.code_point()?,
            other if other.is_ascii_alphanumeric() => return None,
            other => other.into(),
        }))
    }

    fn property(&mut self) -> Option<ClassUnicode> {
        let name = if self.eat("{") {
            self.until('}')?.to_owned()
        } else {
            self.next()?.into()
        };
        match regex_syntax::parse(&format!("\\p{{{name}}}"))
            .ok()?
            .into_kind()
        {
            HirKind::Class(Class::Unicode(class)) => Some(class),
            HirKind::Literal(only) => {
                let only = str::from_utf8(&only.0).ok()?.chars().next()?;
                Some(class(&[(only, only)]))
            }
            _ => None,
        }
    }

    fn hexadecimal(&mut self, length: usize) -> Option<u32> {
        let (digits, rest) = self.rest.split_at_checked(length)?;
        self.rest = rest;
        u32::from_str_radix(digits, 16).ok()
    }

    fn code_point(&mut self) -> Option<u32> {
        if self.eat("{") {
            return u32::from_str_radix(self.until('}')?, 16)
                .ok()
                .filter(|it| *it <= char::MAX.into());
        }
        let first = self.hexadecimal(4)?;
        let rest = self.rest;
        if (0xd800..0xdc00).contains(&first)
            && self.eat("\\u")
            && let Some(second @ 0xdc00..0xe000) = self.hexadecimal(4)
        {
            return Some(0x10000 + ((first - 0xd800) << 10) + (second - 0xdc00));
        }
        self.rest = rest;
        Some(first)
    }
}
