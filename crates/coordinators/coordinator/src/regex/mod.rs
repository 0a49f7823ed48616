//! Clients' regular expressions over topic names and transactional ids, in the RE2/J syntax that Kafka's brokers accept.
//! The whole name must match. The lazy DFA of `regex-automata` does the matching, in a time that is at most proportional
//! to the size of the expression times the length of the name. It counts its work, so that callers can bound it.

mod char_set;
mod error;
mod parse;

use char_set::Alphabet;
use parse::Node;
use regex_automata::Anchored;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson::{Compiler, Config, WhichCaptures};
use regex_automata::util::start;
use regex_syntax::hir::{Hir, Look, Repetition};

pub use error::RegexError;

/// The maximum size of an expression, in states of its NFA.
const STATES_MAX: usize = 10_000;
/// The maximum size of an NFA for Unicode, in which one character class can take thousands of states.
const UNICODE_NFA_BYTES_MAX: usize = 10 << 20;
/// The DFA's cache is cleared when it reaches this size.
const CACHE_BYTES_MAX: usize = 1 << 20;

/// The work for a byte of a name, in the time that it takes to visit a state of the NFA.
const BYTE_WORK: usize = 4;
/// The work for a transition that is not cached, besides a visit to each state of the NFA.
const TRANSITION_WORK: usize = 50;
/// The work to convert a node of an expression, or to compile a state of the NFA.
const COMPILE_WORK: usize = 40;

#[derive(Clone, Debug)]
pub struct Regex(Node);

impl Regex {
    pub fn parse(text: &str) -> Result<Regex, RegexError> {
        let node = parse::parse(text)?;
        Size::default().add(&node)?;
        Ok(Regex(node))
    }

    /// Whether a whole ASCII text matches. This compiles the expression.
    pub fn matches(&self, text: &str) -> bool {
        Matcher::new(self, &mut 0).matches(text, &mut 0)
    }
}

/// A compiled expression with the transitions that it has computed. Its methods add to `work` in proportion to the time
/// that they may have taken.
#[derive(Debug)]
pub struct Matcher {
    dfa: DFA,
    cache: Cache,
}

impl Matcher {
    /// A matcher for ASCII texts, such as topic names. No other text matches.
    pub fn new(regex: &Regex, work: &mut usize) -> Matcher {
        Matcher::compile(regex, Alphabet::Ascii, work).expect("the size was checked")
    }

    /// A matcher for any text.
    pub fn for_unicode(regex: &Regex, work: &mut usize) -> Result<Matcher, RegexError> {
        Matcher::compile(regex, Alphabet::Unicode, work)
    }

    fn compile(regex: &Regex, alphabet: Alphabet, work: &mut usize) -> Result<Matcher, RegexError> {
        let hir = Hir::concat(vec![to_hir(&regex.0, alphabet, work), Hir::look(Look::End)]);
        let config = Config::new()
            .which_captures(WhichCaptures::None)
            .nfa_size_limit((alphabet == Alphabet::Unicode).then_some(UNICODE_NFA_BYTES_MAX));
        let nfa = Compiler::new().configure(config).build_from_hir(&hir);
        let nfa = nfa.map_err(|_| RegexError::TooLarge)?;
        *work += nfa.states().len() * COMPILE_WORK;
        let config = DFA::config()
            .cache_capacity(CACHE_BYTES_MAX)
            .skip_cache_capacity_check(true);
        let dfa = DFA::builder().configure(config).build_from_nfa(nfa);
        let dfa = dfa.expect("word boundaries are ASCII");
        let cache = dfa.create_cache();
        Ok(Matcher { dfa, cache })
    }

    /// Whether the whole text matches.
    pub fn matches(&mut self, text: &str, work: &mut usize) -> bool {
        self.matches_within(text, work, usize::MAX) == Some(true)
    }

    /// Like [`Matcher::matches`], but returns `None` as soon as `work` exceeds `work_max`.
    pub fn matches_within(
        &mut self,
        text: &str,
        work: &mut usize,
        work_max: usize,
    ) -> Option<bool> {
        const UNLIMITED: &str = "the cache may be cleared any number of times";
        let Matcher { dfa, cache } = self;
        let start = start::Config::new().anchored(Anchored::Yes);
        let mut state = dfa.start_state(cache, &start).expect(UNLIMITED);
        for byte in text.bytes() {
            // A match requires the end of the text, so a dead state is the only tagged one here.
            if state.is_dead() {
                return Some(false);
            }
            if *work > work_max {
                return None;
            }
            *work += BYTE_WORK;
            if dfa.next_state_untagged(cache, state, byte).is_unknown() {
                *work += TRANSITION_WORK + dfa.get_nfa().states().len();
            }
            state = dfa.next_state(cache, state, byte).expect(UNLIMITED);
        }
        let end = dfa.next_eoi_state(cache, state).expect(UNLIMITED);
        Some(end.is_match())
    }
}

/// Every node counts as work, because thousands of them can be simplified to a single state.
fn to_hir(node: &Node, alphabet: Alphabet, work: &mut usize) -> Hir {
    *work += COMPILE_WORK;
    let mut convert = |node| to_hir(node, alphabet, work);
    match node {
        Node::CharClass(set) => Hir::class(set.to_class(alphabet)),
        Node::Look(look) => Hir::look(*look),
        Node::Sequence(nodes) => Hir::concat(nodes.iter().map(convert).collect()),
        Node::Alternation(nodes) => Hir::alternation(nodes.iter().map(convert).collect()),
        Node::Repeat(_, _, Some(0)) => Hir::empty(),
        Node::Repeat(node, min, max) => Hir::repetition(Repetition {
            min: *min,
            max: *max,
            greedy: true,
            sub: Box::new(convert(node)),
        }),
    }
}

/// Counts the states of a textbook NFA. Expressions are stored, so the limit must not depend on the version of a crate.
#[derive(Default)]
struct Size {
    states: usize,
    /// The state at which the last node begins. The limit applies to this.
    last_start: usize,
}

impl Size {
    fn add(&mut self, node: &Node) -> Result<(), RegexError> {
        self.last_start = self.states;
        match node {
            Node::CharClass(_) | Node::Look(_) => self.states += 1,
            Node::Sequence(nodes) => nodes.iter().try_for_each(|node| self.add(node))?,
            Node::Alternation(nodes) => {
                self.states += 2 * (nodes.len() - 1);
                nodes.iter().try_for_each(|node| self.add(node))?;
            }
            Node::Repeat(_, _, Some(0)) => {}
            Node::Repeat(node, min, max) => {
                // Each optional copy begins with a fork. A loop is one such copy, and ends with a jump.
                let copies = max.unwrap_or(min + 1);
                self.states += (copies - min) as usize;
                let start = self.states;
                self.add(node)?;
                let other_copies = (self.states - start) * (copies - 1) as usize;
                self.last_start += other_copies;
                self.states += other_copies + usize::from(max.is_none());
            }
        }
        if self.last_start >= STATES_MAX {
            return Err(RegexError::TooLarge);
        }
        Ok(())
    }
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
    fn a_matcher_for_unicode_matches_whole_characters() {
        let cases: &[(&str, &[&str], &[&str])] = &[
            ("k..", &["kůň", "k日😀"], &["ků"]),
            ("é|[x-ä]", &["é", "ä", "y"], &["è", "a"]),
            ("[^aä]", &["ö", "b"], &["ä", "a"]),
            (r"\W\S[\D][[:^alpha:]]", &["ääää"], &["aäää"]),
        ];
        for (regex, matching, non_matching) in cases.iter().chain(MATCH_CASES) {
            let mut matcher = Matcher::for_unicode(&Regex::parse(regex).unwrap(), &mut 0).unwrap();
            let mut matches = |name: &&str| matcher.matches(name, &mut 0);
            assert!(matching.iter().all(&mut matches), "{regex}");
            assert!(!non_matching.iter().any(matches), "{regex}");
        }
    }

    #[test]
    fn matching_stops_within_a_text_at_its_limit() {
        let mut matcher = Matcher::new(&Regex::parse(".{1000}").unwrap(), &mut 0);
        let mut work = 0;
        assert_eq!(
            matcher.matches_within(&"a".repeat(1000), &mut work, 10_000),
            None
        );
        assert!(work < 12_000, "{work}");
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

    #[test]
    fn the_size_counts_each_copy_without_expanding_it() {
        assert!(Regex::parse("(a{1000}){10}").is_ok());
        let error = Regex::parse("(a{1000}){10}b").err();
        assert_eq!(error, Some(RegexError::TooLarge));
        let empty = Regex::parse("((((){1000}){1000}){1000}){1000}").expect("it has no states");
        assert!(empty.matches("") && !empty.matches("a"));
    }

    #[test]
    fn nodes_that_are_simplified_away_count_as_work() {
        let regex = Regex::parse(&"()".repeat(3_000)).expect("it is valid");
        let mut work = 0;
        Matcher::new(&regex, &mut work);
        assert!(work >= 3_000 * COMPILE_WORK, "{work}");
    }

    /// The DFA of this expression has millions of states.
    #[test]
    fn the_cache_is_bounded_and_misses_count_as_work() {
        let regex = Regex::parse(".*1.{24}").expect("it is valid");
        let mut prng = milena_base::Prng::new(1);
        let mut work = 0;
        let mut matcher = Matcher::new(&regex, &mut 0);
        for _ in 0..1_000 {
            let number = prng.below(1 << 48);
            let is_match = matcher.matches(&format!("{number:048b}"), &mut work);
            assert_eq!(is_match, number >> 24 & 1 == 1);
            assert!(matcher.cache.memory_usage() <= CACHE_BYTES_MAX);
        }
        assert!(matcher.cache.clear_count() > 0);
        assert!(work > 24_000 * TRANSITION_WORK, "{work}");
    }
}
