//! Regular expressions over topic names, in the RE2/J syntax that Kafka's brokers accept. The whole name must match.
//! Topic names are ASCII, so a character class is a 128-bit mask and non-ASCII characters never match. Matching time is
//! proportional to the length of the expression times that of the name.

mod error;
mod parse;

use parse::Node;

pub use error::RegexError;

/// The maximum number of states of a compiled expression.
const STATES_MAX: usize = 10_000;

#[derive(Clone, Copy, Debug)]
enum NfaState {
    /// Consumes one character in the mask and moves to the next state.
    CharClass(u128),
    /// An epsilon transition to either of two states.
    Fork(usize, usize),
    Begin,
    End,
    /// Whether a word boundary is required or forbidden.
    WordBoundary(bool),
    Match,
}

#[derive(Clone, Debug)]
pub struct Regex(Vec<NfaState>);

impl Regex {
    pub fn parse(text: &str) -> Result<Regex, RegexError> {
        let node = parse::parse(text)?;
        let mut states = Vec::new();
        compile(&node, &mut states)?;
        states.push(NfaState::Match);
        Ok(Regex(states))
    }

    /// Whether the whole text matches.
    pub fn matches(&self, text: &str) -> bool {
        Matcher::new(self).matches(text)
    }
}

/// Matches many texts with the same buffers.
pub(crate) struct Matcher<'a> {
    states: &'a [NfaState],
    current: StateSet,
    next: StateSet,
    stack: Vec<usize>,
    /// The number of states that were visited so far, which is proportional to the time spent.
    pub(crate) work: usize,
}

impl<'a> Matcher<'a> {
    pub(crate) fn new(regex: &'a Regex) -> Matcher<'a> {
        Matcher {
            states: &regex.0,
            current: StateSet::new(regex.0.len()),
            next: StateSet::new(regex.0.len()),
            stack: Vec::new(),
            work: 0,
        }
    }

    /// Whether the whole text matches.
    pub(crate) fn matches(&mut self, text: &str) -> bool {
        let bytes = text.as_bytes();
        self.next.clear();
        self.add_with_closure(0, bytes, 0);
        for (position, &byte) in bytes.iter().enumerate() {
            std::mem::swap(&mut self.current, &mut self.next);
            self.next.clear();
            for i in 0..self.current.list.len() {
                let state = self.current.list[i];
                if let NfaState::CharClass(mask) = self.states[state]
                    && byte < 128
                    && mask >> byte & 1 == 1
                {
                    self.add_with_closure(state + 1, bytes, position + 1);
                }
            }
            if self.next.list.is_empty() {
                return false;
            }
        }
        self.next.contains(self.states.len() - 1)
    }

    /// Adds a state and its epsilon closure to the next set.
    fn add_with_closure(&mut self, state: usize, text: &[u8], position: usize) {
        let stack = &mut self.stack;
        stack.push(state);
        while let Some(state) = stack.pop() {
            self.work += 1;
            if !self.next.add(state) {
                continue;
            }
            match self.states[state] {
                NfaState::CharClass(_) | NfaState::Match => {}
                NfaState::Fork(first, other) => stack.extend([other, first]),
                NfaState::Begin if position == 0 => stack.push(state + 1),
                NfaState::End if position == text.len() => stack.push(state + 1),
                NfaState::WordBoundary(required)
                    if is_word_boundary(text, position) == required =>
                {
                    stack.push(state + 1)
                }
                NfaState::Begin | NfaState::End | NfaState::WordBoundary(_) => {}
            }
        }
    }
}

fn is_word_boundary(text: &[u8], position: usize) -> bool {
    let is_word_byte =
        |byte: Option<&u8>| byte.is_some_and(|b| b.is_ascii_alphanumeric() || *b == b'_');
    is_word_byte(
        position
            .checked_sub(1)
            .and_then(|position| text.get(position)),
    ) != is_word_byte(text.get(position))
}

/// A set of states in insertion order.
struct StateSet {
    list: Vec<usize>,
    is_member: Vec<bool>,
}

impl StateSet {
    fn new(len: usize) -> StateSet {
        StateSet {
            list: Vec::new(),
            is_member: vec![false; len],
        }
    }

    fn add(&mut self, state: usize) -> bool {
        let is_new = !std::mem::replace(&mut self.is_member[state], true);
        if is_new {
            self.list.push(state);
        }
        is_new
    }

    fn contains(&self, state: usize) -> bool {
        self.is_member[state]
    }

    fn clear(&mut self) {
        for state in self.list.drain(..) {
            self.is_member[state] = false;
        }
    }
}

/// Appends states that continue with the following state.
fn compile(node: &Node, states: &mut Vec<NfaState>) -> Result<(), RegexError> {
    if states.len() >= STATES_MAX {
        return Err(RegexError::TooLarge);
    }
    match node {
        Node::CharClass(mask) => states.push(NfaState::CharClass(*mask)),
        Node::Begin => states.push(NfaState::Begin),
        Node::End => states.push(NfaState::End),
        Node::WordBoundary(required) => states.push(NfaState::WordBoundary(*required)),
        Node::Sequence(nodes) => {
            for node in nodes {
                compile(node, states)?;
            }
        }
        Node::Alternation(nodes) => compile_alternation(nodes, states)?,
        Node::Repeat(node, min, max) => compile_repeat(node, *min, *max, states)?,
    }
    Ok(())
}

fn compile_alternation(nodes: &[Node], states: &mut Vec<NfaState>) -> Result<(), RegexError> {
    let mut jumps = Vec::new();
    for (i, node) in nodes.iter().enumerate() {
        if i + 1 == nodes.len() {
            compile(node, states)?;
            break;
        }
        let fork = states.len();
        states.push(NfaState::Fork(fork + 1, 0));
        compile(node, states)?;
        jumps.push(states.len());
        states.push(NfaState::Fork(0, 0));
        states[fork] = NfaState::Fork(fork + 1, states.len());
    }
    for end in jumps {
        states[end] = NfaState::Fork(states.len(), states.len());
    }
    Ok(())
}

fn compile_repeat(
    node: &Node,
    min: u32,
    max: Option<u32>,
    states: &mut Vec<NfaState>,
) -> Result<(), RegexError> {
    for _ in 0..min {
        compile(node, states)?;
    }
    let Some(max) = max else {
        let fork = states.len();
        states.push(NfaState::Fork(fork + 1, 0));
        compile(node, states)?;
        states.push(NfaState::Fork(fork, fork));
        states[fork] = NfaState::Fork(fork + 1, states.len());
        return Ok(());
    };
    let mut forks = Vec::new();
    for _ in min..max {
        forks.push(states.len());
        states.push(NfaState::Fork(0, 0));
        compile(node, states)?;
    }
    for fork in forks {
        states[fork] = NfaState::Fork(fork + 1, states.len());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const MATCH_CASES: &[(&str, &[&str], &[&str])] = &[
        ("foo", &["foo"], &["foobar", "xfoo", ""]),
        (
            "foo.*|ba[rz]",
            &["foo", "foo-1", "bar", "baz"],
            &["ba", "barz"],
        ),
        ("", &[""], &["a"]),
        ("a{2,3}", &["aa", "aaa"], &["a", "aaaa"]),
        ("a{2}b?c+", &["aac", "aabcc"], &["aab", "abc"]),
        ("(a|b)*c", &["c", "ababc"], &["abx"]),
        ("(?i)Topic-[^0-9]+", &["tOPIC-x"], &["topic-1"]),
        ("a(?i)b(?-i)c", &["abc", "aBc"], &["Abc", "abC"]),
        ("a(?i:b)c", &["aBc"], &["aBC"]),
        (r"\Qa.b\E.", &["a.bc"], &["axbc", "a.b"]),
        (r"\w+\d", &["ab_1"], &["ab-1"]),
        (r"[[:alpha:]]+[[:^digit:]]", &["ab-"], &["ab1"]),
        (r"\p{Lu}\pL*\PL", &["Abc1"], &["abc1", "Abc"]),
        (r"^a\b.\bb$", &["a.b"], &["axb"]),
        (r"\x41\x{42}\103", &["ABC"], &["abc"]),
        ("a{,3}", &["a{,3}"], &["aaa"]),
        ("[]a]+", &["]a"], &["b"]),
        ("[a-]+", &["a-"], &["b"]),
        ("(?P<n>a)(?<m>b)(?:c)", &["abc"], &["ab"]),
        ("é|a", &["a"], &["b"]),
        ("(|a)b", &["b", "ab"], &["aab"]),
        ("a*?b+?", &["aab"], &["a"]),
    ];

    #[test]
    fn names_match_as_a_whole() {
        for (regex, matching, non_matching) in MATCH_CASES {
            let parsed = Regex::parse(regex).unwrap_or_else(|reason| panic!("{regex}: {reason}"));
            for name in *matching {
                assert!(parsed.matches(name), "{regex} matches {name}");
            }
            for name in *non_matching {
                assert!(!parsed.matches(name), "{regex} does not match {name}");
            }
        }
    }

    #[test]
    fn invalid_expressions_are_rejected() {
        let invalid = [
            "(",
            ")",
            "a)",
            "[",
            "[a",
            "a**",
            "*a",
            "(|*)",
            "+",
            "?",
            "a{2,1}",
            "a{1001}",
            r"\1",
            r"\8",
            r"\y",
            r"\",
            "[z-a]",
            "(?=a)",
            "(?!a)",
            "(?<a",
            "(?P<1-2>a)",
            "(?x)a",
            r"\pX",
            r"\p{Nope}",
            r"a\",
            "[[:nope:]]",
            r"\x{110000}",
            r"\xg",
            "(?i",
            "a*+",
            "(?<n>a)(?<n>b)",
        ];
        for regex in invalid {
            assert!(Regex::parse(regex).is_err(), "{regex:?} is refused");
        }
        let large = format!("({}){{1000}}", "a".repeat(100));
        assert_eq!(Regex::parse(&large).err(), Some(RegexError::TooLarge));
        let deep = "(".repeat(100_000);
        assert_eq!(Regex::parse(&deep).err(), Some(RegexError::TooDeep));
    }

    /// Backtracking matchers take exponential time on this expression.
    #[test]
    fn matching_time_is_bounded() {
        let regex = Regex::parse("(a*)*(a*)*(a|aa)*b").expect("it is one");
        assert!(!regex.matches(&"a".repeat(249)));
    }
}
