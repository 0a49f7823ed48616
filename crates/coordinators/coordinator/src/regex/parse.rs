//! Parses RE2's syntax. Named classes such as `\pL` contain only their ASCII characters, and only ASCII is case-folded.

use std::collections::BTreeSet;
use std::iter::Peekable;
use std::str::Chars;

use regex_syntax::hir::Look;

use super::RegexError;
use super::char_set::CharSet;

const REPEAT_MAX: u32 = 1_000;
/// The maximum nesting depth of groups.
const DEPTH_MAX: usize = 100;

#[derive(Clone, Debug)]
pub(super) enum Node {
    CharClass(CharSet),
    Look(Look),
    Sequence(Vec<Node>),
    Alternation(Vec<Node>),
    Repeat(Box<Node>, u32, Option<u32>),
}

pub(super) fn parse(text: &str) -> Result<Node, RegexError> {
    let mut parser = Parser {
        rest: text.chars().peekable(),
        depth: 0,
        case_insensitive: false,
        dot_all: false,
        capture_names: BTreeSet::new(),
    };
    let node = parser.parse_alternation()?;
    match parser.rest.next() {
        None => Ok(node),
        Some(_) => Err(RegexError::UnexpectedParenthesis),
    }
}

struct Parser<'a> {
    rest: Peekable<Chars<'a>>,
    depth: usize,
    /// Flag `i`.
    case_insensitive: bool,
    /// Flag `s`.
    dot_all: bool,
    capture_names: BTreeSet<String>,
}

impl Parser<'_> {
    fn eat(&mut self, expected: char) -> bool {
        self.rest.next_if_eq(&expected).is_some()
    }

    /// Consumes the text if it comes next.
    fn eat_str(&mut self, expected: &str) -> bool {
        let mut lookahead = self.rest.clone();
        let matched = expected.chars().all(|c| lookahead.next() == Some(c));
        if matched {
            self.rest = lookahead;
        }
        matched
    }

    /// Parses alternatives up to the required closing parenthesis, which also ends the scope of flags.
    fn parse_alternation(&mut self) -> Result<Node, RegexError> {
        if self.depth > DEPTH_MAX {
            return Err(RegexError::TooDeep);
        }
        let mut branches = vec![self.parse_sequence()?];
        while self.eat('|') {
            branches.push(self.parse_sequence()?);
        }
        Ok(match branches.len() {
            1 => branches.remove(0),
            _ => Node::Alternation(branches),
        })
    }

    fn parse_sequence(&mut self) -> Result<Node, RegexError> {
        let mut nodes: Vec<Node> = Vec::new();
        let mut may_repeat = false;
        while let Some(&c) = self.rest.peek() {
            if matches!(c, '|' | ')') {
                break;
            }
            if let Some((min, max)) = self.parse_repetition()? {
                if !may_repeat {
                    return Err(RegexError::MissingRepeatArgument);
                }
                self.eat('?');
                if matches!(self.rest.peek(), Some('*' | '+' | '?')) {
                    return Err(RegexError::NestedRepeat);
                }
                let mut lookahead = self.rest.clone();
                let nested = self.parse_repetition()?.is_some();
                if nested {
                    return Err(RegexError::NestedRepeat);
                }
                std::mem::swap(&mut self.rest, &mut lookahead);
                let last = nodes.pop().ok_or(RegexError::MissingRepeatArgument)?;
                nodes.push(Node::Repeat(Box::new(last), min, max));
                may_repeat = false;
                continue;
            }
            let before = nodes.len();
            self.parse_atom(&mut nodes)?;
            may_repeat = nodes.len() > before;
        }
        Ok(Node::Sequence(nodes))
    }

    /// Parses a repetition operator, if one is next. Braces that hold no count are literal text.
    fn parse_repetition(&mut self) -> Result<Option<(u32, Option<u32>)>, RegexError> {
        let bounds = match self.rest.peek() {
            Some('*') => (0, None),
            Some('+') => (1, None),
            Some('?') => (0, Some(1)),
            Some('{') => return self.parse_counted_repetition(),
            _ => return Ok(None),
        };
        self.rest.next();
        Ok(Some(bounds))
    }

    fn parse_counted_repetition(&mut self) -> Result<Option<(u32, Option<u32>)>, RegexError> {
        let mut lookahead = self.rest.clone();
        lookahead.next();
        let Some(min) = parse_number(&mut lookahead) else {
            return Ok(None);
        };
        let mut max = Some(min);
        if lookahead.next_if_eq(&',').is_some() {
            max = match lookahead.peek() {
                Some('}') => None,
                _ => match parse_number(&mut lookahead) {
                    Some(max) => Some(max),
                    None => return Ok(None),
                },
            };
        }
        if lookahead.next() != Some('}') {
            return Ok(None);
        }
        if min > REPEAT_MAX || max.is_some_and(|max| max > REPEAT_MAX || max < min) {
            return Err(RegexError::InvalidRepeatCount);
        }
        self.rest = lookahead;
        Ok(Some((min, max)))
    }

    /// Parses one repeatable atom. A flags group yields none.
    fn parse_atom(&mut self, nodes: &mut Vec<Node>) -> Result<(), RegexError> {
        let Some(c) = self.rest.next() else {
            return Ok(());
        };
        let node = match c {
            '(' => return self.parse_group(nodes),
            '[' => Node::CharClass(self.parse_class()?),
            '^' => Node::Look(Look::Start),
            '$' => Node::Look(Look::End),
            '.' if self.dot_all => Node::CharClass(!CharSet::ascii(0)),
            '.' => Node::CharClass(!CharSet::ascii(char_bit('\n'))),
            '\\' => return self.parse_escape(nodes),
            c => Node::CharClass(self.literal(c)),
        };
        nodes.push(node);
        Ok(())
    }

    fn literal(&self, c: char) -> CharSet {
        let mask = if self.case_insensitive {
            case_folded(char_bit(c) | non_ascii_fold_mask(c))
        } else {
            char_bit(c)
        };
        CharSet::ascii(mask).with_non_ascii(c, c)
    }

    fn parse_group(&mut self, nodes: &mut Vec<Node>) -> Result<(), RegexError> {
        let flags = (self.case_insensitive, self.dot_all);
        if self.eat('?') {
            if self.eat_str("P<") || self.eat('<') {
                self.parse_capture_name()?;
            } else if self.parse_flags()? {
                // Flags apply until the enclosing group ends.
                return Ok(());
            }
        }
        self.depth += 1;
        let node = self.parse_alternation()?;
        self.depth -= 1;
        if !self.eat(')') {
            return Err(RegexError::MissingParenthesis);
        }
        (self.case_insensitive, self.dot_all) = flags;
        nodes.push(node);
        Ok(())
    }

    fn parse_capture_name(&mut self) -> Result<(), RegexError> {
        let mut name = String::new();
        loop {
            match self.rest.next() {
                Some('>') => break,
                Some(c) if c.is_ascii_alphanumeric() || c == '_' => name.push(c),
                _ => return Err(RegexError::InvalidNamedCapture),
            }
        }
        if name.is_empty() {
            return Err(RegexError::InvalidNamedCapture);
        }
        if self.capture_names.insert(name) {
            Ok(())
        } else {
            Err(RegexError::DuplicateCaptureName)
        }
    }

    /// Parses flags. Returns whether they form a group of their own, as in `(?i)`.
    fn parse_flags(&mut self) -> Result<bool, RegexError> {
        let mut enable = true;
        let mut has_flag = false;
        loop {
            match self.rest.next() {
                Some('i') => self.case_insensitive = enable,
                Some('s') => self.dot_all = enable,
                // Names have a single line, and captures are not used.
                Some('m' | 'U') => {}
                Some('-') if enable => {
                    enable = false;
                    has_flag = false;
                    continue;
                }
                Some(c @ (':' | ')')) if enable || has_flag => return Ok(c == ')'),
                _ => return Err(RegexError::UnsupportedPerlSyntax),
            }
            has_flag = true;
        }
    }

    fn parse_escape(&mut self, nodes: &mut Vec<Node>) -> Result<(), RegexError> {
        let Some(&c) = self.rest.peek() else {
            return Err(RegexError::TrailingBackslash);
        };
        let node = match c {
            'A' => Node::Look(Look::Start),
            'z' => Node::Look(Look::End),
            'b' => Node::Look(Look::WordAscii),
            'B' => Node::Look(Look::WordAsciiNegate),
            'Q' => {
                self.rest.next();
                while !self.eat_str("\\E") {
                    let Some(c) = self.rest.next() else {
                        break;
                    };
                    nodes.push(Node::CharClass(self.literal(c)));
                }
                return Ok(());
            }
            _ => {
                nodes.push(Node::CharClass(match self.parse_class_escape()? {
                    Some(set) => set,
                    None => {
                        let c = self.parse_char_escape()?;
                        self.literal(c)
                    }
                }));
                return Ok(());
            }
        };
        self.rest.next();
        nodes.push(node);
        Ok(())
    }

    /// Parses `\d` and similar classes, and `\p{…}`. The backslash has been consumed.
    fn parse_class_escape(&mut self) -> Result<Option<CharSet>, RegexError> {
        let Some(&c) = self.rest.peek() else {
            return Ok(None);
        };
        if let Some(mask) = perl_class_mask(c.to_ascii_lowercase()) {
            self.rest.next();
            return Ok(Some(
                CharSet::ascii(mask).negated_if(c.is_ascii_uppercase()),
            ));
        }
        if !matches!(c, 'p' | 'P') {
            return Ok(None);
        }
        self.rest.next();
        let mut name = String::new();
        match self.rest.next() {
            Some('{') => loop {
                match self.rest.next() {
                    Some('}') => break,
                    Some(c) => name.push(c),
                    None => return Err(RegexError::InvalidClassRange),
                }
            },
            Some(c) => name.push(c),
            None => return Err(RegexError::InvalidClassRange),
        }
        let (negated, name) = match name.strip_prefix('^') {
            Some(rest) => (c == 'p', rest),
            None => (c == 'P', name.as_str()),
        };
        let mask = unicode_class_mask(name).ok_or(RegexError::InvalidClassRange)?;
        let mask = if self.case_insensitive {
            case_folded(mask)
        } else {
            mask
        };
        Ok(Some(CharSet::ascii(mask).negated_if(negated)))
    }

    /// Parses an escaped character. The backslash has been consumed.
    fn parse_char_escape(&mut self) -> Result<char, RegexError> {
        let c = self.rest.next().ok_or(RegexError::TrailingBackslash)?;
        Ok(match c {
            '1'..='7' if !matches!(self.rest.peek(), Some('0'..='7')) => {
                return Err(RegexError::InvalidEscape);
            }
            '0'..='7' => {
                let mut code = c.to_digit(8).unwrap_or(0);
                for _ in 0..2 {
                    let digit = self.rest.next_if(|c| c.is_digit(8));
                    let Some(digit) = digit.and_then(|c| c.to_digit(8)) else {
                        break;
                    };
                    code = code * 8 + digit;
                }
                char::from_u32(code).ok_or(RegexError::InvalidEscape)?
            }
            'x' => self.parse_hex_escape().ok_or(RegexError::InvalidEscape)?,
            'a' => '\x07',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            c if c.is_ascii() && !c.is_ascii_alphanumeric() => c,
            _ => return Err(RegexError::InvalidEscape),
        })
    }

    fn parse_hex_escape(&mut self) -> Option<char> {
        if !self.eat('{') {
            let high = self.rest.next()?.to_digit(16)?;
            let low = self.rest.next()?.to_digit(16)?;
            return char::from_u32(high * 16 + low);
        }
        let mut code: u32 = 0;
        let mut digits = 0;
        loop {
            match self.rest.next()? {
                '}' if digits > 0 => break,
                c => code = code.checked_mul(16)?.checked_add(c.to_digit(16)?)?,
            }
            digits += 1;
        }
        // An invalid code point cannot match.
        (code <= 0x0010_ffff).then(|| char::from_u32(code).unwrap_or('\u{fffd}'))
    }

    /// Parses a bracketed class. The opening bracket has been consumed.
    fn parse_class(&mut self) -> Result<CharSet, RegexError> {
        let negated = self.eat('^');
        let mut set = CharSet::ascii(0);
        let mut first = true;
        loop {
            let Some(&c) = self.rest.peek() else {
                return Err(RegexError::MissingBracket);
            };
            if c == ']' && !first {
                self.rest.next();
                break;
            }
            first = false;
            set.extend(self.parse_class_item()?);
        }
        Ok(set.negated_if(negated))
    }

    fn parse_class_item(&mut self) -> Result<CharSet, RegexError> {
        if let Some(set) = self.parse_posix_class()? {
            return Ok(set);
        }
        if self.rest.peek() == Some(&'\\') {
            let before = self.rest.clone();
            self.rest.next();
            if let Some(set) = self.parse_class_escape()? {
                return Ok(set);
            }
            self.rest = before;
        }
        let low = self.parse_class_char()?;
        let mut high = low;
        let mut lookahead = self.rest.clone();
        if lookahead.next() == Some('-') && !matches!(lookahead.peek(), None | Some(']')) {
            self.rest = lookahead;
            high = self.parse_class_char()?;
        }
        if high < low {
            return Err(RegexError::InvalidClassRange);
        }
        let mask = (low..=high.min('\x7f')).map(char_bit).fold(0, |a, b| a | b);
        let mask = if self.case_insensitive {
            let kelvin_sign_mask = (low..=high).contains(&'\u{212a}').then_some(char_bit('k'));
            let long_s_mask = (low..=high).contains(&'\u{17f}').then_some(char_bit('s'));
            case_folded(mask | kelvin_sign_mask.unwrap_or(0) | long_s_mask.unwrap_or(0))
        } else {
            mask
        };
        Ok(CharSet::ascii(mask).with_non_ascii(low, high))
    }

    fn parse_class_char(&mut self) -> Result<char, RegexError> {
        match self.rest.next() {
            None => Err(RegexError::MissingBracket),
            Some('\\') => self.parse_char_escape(),
            Some(c) => Ok(c),
        }
    }

    /// Parses a POSIX class such as `[:alpha:]`.
    fn parse_posix_class(&mut self) -> Result<Option<CharSet>, RegexError> {
        let mut lookahead = self.rest.clone();
        if lookahead.next() != Some('[') || lookahead.next() != Some(':') {
            return Ok(None);
        }
        let mut name = String::new();
        loop {
            match lookahead.next() {
                Some(':') if lookahead.peek() == Some(&']') => break,
                Some(c) => name.push(c),
                None => return Ok(None),
            }
        }
        lookahead.next();
        self.rest = lookahead;
        let (negated, name) = match name.strip_prefix('^') {
            Some(rest) => (true, rest),
            None => (false, name.as_str()),
        };
        let mask = posix_mask(name).ok_or(RegexError::InvalidClassRange)?;
        Ok(Some(CharSet::ascii(mask).negated_if(negated)))
    }
}

/// Parses digits without a sign or leading zeros.
fn parse_number(chars: &mut Peekable<Chars<'_>>) -> Option<u32> {
    let first = chars.next_if(char::is_ascii_digit)?;
    let mut number = first.to_digit(10)?;
    if first == '0' && chars.peek().is_some_and(char::is_ascii_digit) {
        return None;
    }
    while let Some(digit) = chars.next_if(char::is_ascii_digit) {
        number = number
            .saturating_mul(10)
            .saturating_add(digit.to_digit(10)?);
    }
    Some(number)
}

fn char_bit(c: char) -> u128 {
    if c.is_ascii() { 1 << (c as u32) } else { 0 }
}

/// The two non-ASCII characters that case-fold to ASCII.
fn non_ascii_fold_mask(c: char) -> u128 {
    match c {
        '\u{212a}' => char_bit('k'),
        '\u{17f}' => char_bit('s'),
        _ => 0,
    }
}

fn mask_of(predicate: impl Fn(&char) -> bool) -> u128 {
    let all = (0..128u8).map(char::from);
    all.filter(predicate).map(char_bit).fold(0, |a, b| a | b)
}

fn case_folded(mask: u128) -> u128 {
    let lower = mask_of(char::is_ascii_lowercase);
    let upper = mask_of(char::is_ascii_uppercase);
    mask | (mask & upper) << 32 | (mask & lower) >> 32
}

fn perl_class_mask(c: char) -> Option<u128> {
    let space = |c: &char| matches!(c, '\t' | '\n' | '\x0c' | '\r' | ' ');
    let word = |c: &char| c.is_ascii_alphanumeric() || *c == '_';
    Some(match c {
        'd' => mask_of(char::is_ascii_digit),
        's' => mask_of(space),
        'w' => mask_of(word),
        _ => return None,
    })
}

fn posix_mask(name: &str) -> Option<u128> {
    Some(match name {
        "alnum" => mask_of(char::is_ascii_alphanumeric),
        "alpha" => mask_of(char::is_ascii_alphabetic),
        "ascii" => u128::MAX,
        "blank" => char_bit(' ') | char_bit('\t'),
        "cntrl" => mask_of(char::is_ascii_control),
        "digit" => mask_of(char::is_ascii_digit),
        "graph" => mask_of(char::is_ascii_graphic),
        "lower" => mask_of(char::is_ascii_lowercase),
        "print" => mask_of(|c| c.is_ascii_graphic() || *c == ' '),
        "punct" => mask_of(char::is_ascii_punctuation),
        "space" => mask_of(|c| matches!(c, '\t'..='\r' | ' ')),
        "upper" => mask_of(char::is_ascii_uppercase),
        "word" => mask_of(|c| c.is_ascii_alphanumeric() || *c == '_'),
        "xdigit" => mask_of(char::is_ascii_hexdigit),
        _ => return None,
    })
}

/// The ASCII part of a general category or script.
fn unicode_class_mask(name: &str) -> Option<u128> {
    let mask_of_chars = |text: &str| text.chars().map(char_bit).fold(0, |a, b| a | b);
    Some(match name {
        "Any" => u128::MAX,
        "L" | "Latin" => mask_of(char::is_ascii_alphabetic),
        "Lu" => mask_of(char::is_ascii_uppercase),
        "Ll" => mask_of(char::is_ascii_lowercase),
        "N" | "Nd" => mask_of(char::is_ascii_digit),
        "P" => mask_of_chars("!\"#%&'()*,-./:;?@[\\]_{}"),
        "Pc" => char_bit('_'),
        "Pd" => char_bit('-'),
        "Ps" => mask_of_chars("([{"),
        "Pe" => mask_of_chars(")]}"),
        "Po" => mask_of_chars("!\"#%&'*,./:;?@\\"),
        "S" => mask_of_chars("$+<=>^`|~"),
        "Sm" => mask_of_chars("+<=>|~"),
        "Sc" => char_bit('$'),
        "Sk" => mask_of_chars("^`"),
        "Z" | "Zs" => char_bit(' '),
        "C" | "Cc" => mask_of(char::is_ascii_control),
        "Common" => !mask_of(char::is_ascii_alphabetic),
        "Cf" | "Co" | "Cs" | "Lm" | "Lo" | "Lt" | "M" | "Mc" | "Me" | "Mn" | "Nl" | "No" | "Pf"
        | "Pi" | "So" | "Zl" | "Zp" => 0,
        script => NON_ASCII_SCRIPTS
            .split_whitespace()
            .find(|known| *known == script)
            .map(|_| 0)?,
    })
}

/// Scripts without a character in ASCII.
const NON_ASCII_SCRIPTS: &str = "Arabic Armenian Avestan Balinese Bamum Batak Bengali Bopomofo Brahmi Braille \
    Buginese Buhid Canadian_Aboriginal Carian Chakma Cham Cherokee Coptic Cuneiform Cypriot Cyrillic \
    Deseret Devanagari Egyptian_Hieroglyphs Ethiopic Georgian Glagolitic Gothic Greek Gujarati Gurmukhi \
    Han Hangul Hanunoo Hebrew Hiragana Imperial_Aramaic Inherited Inscriptional_Pahlavi \
    Inscriptional_Parthian Javanese Kaithi Kannada Katakana Kayah_Li Kharoshthi Khmer Lao Lepcha Limbu \
    Linear_B Lisu Lycian Lydian Malayalam Mandaic Meetei_Mayek Meroitic_Cursive Meroitic_Hieroglyphs \
    Miao Mongolian Myanmar New_Tai_Lue Nko Ogham Ol_Chiki Old_Italic Old_Persian Old_South_Arabian \
    Old_Turkic Oriya Osmanya Phags_Pa Phoenician Rejang Runic Samaritan Saurashtra Sharada Shavian \
    Sinhala Sora_Sompeng Sundanese Syloti_Nagri Syriac Tagalog Tagbanwa Tai_Le Tai_Tham Tai_Viet Takri \
    Tamil Telugu Thaana Thai Tibetan Tifinagh Ugaritic Vai Yi";
