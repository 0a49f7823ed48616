//! Resource patterns: literal names, which include the wildcard, and prefixes.

use std::hash::{BuildHasherDefault, DefaultHasher};

use imbl::shared_ptr::DefaultSharedPtr;
use imbl::{GenericHashMap, OrdMap};
use milena_base::acl::{PatternType, WILDCARD};
use milena_protocol::Str;

/// Every request looks up names. In an ordered map of 1,000 names, a lookup would read ten of them, which are rarely in
/// the CPU cache. The hash needs no seed, because only a client that may alter the cluster chooses the keys.
pub(super) type ByName<T> =
    GenericHashMap<Str, T, BuildHasherDefault<DefaultHasher>, DefaultSharedPtr>;

/// A value for each pattern.
#[derive(Clone, Debug, Default)]
pub(super) struct Names<T: Clone> {
    pub literal: ByName<T>,
    pub prefixed: OrdMap<Str, T>,
}

impl<T: Clone + Default> Names<T> {
    /// Returns the value for a pattern, and creates it if necessary. Returns `None` for a pattern type that is only
    /// valid in filters, or is unknown.
    pub fn entry(&mut self, pattern_type: i8, name: &Str) -> Option<&mut T> {
        match PatternType::from_code(pattern_type)? {
            PatternType::Literal => Some(self.literal.entry(name.clone()).or_default()),
            PatternType::Prefixed => Some(self.prefixed.entry(name.clone()).or_default()),
            PatternType::Any | PatternType::Match => None,
        }
    }

    pub fn remove(&mut self, pattern_type: i8, name: &Str) {
        match PatternType::from_code(pattern_type) {
            Some(PatternType::Literal) => self.literal.remove(name),
            Some(PatternType::Prefixed) => self.prefixed.remove(name),
            _ => None,
        };
    }

    pub fn is_empty(&self) -> bool {
        self.literal.is_empty() && self.prefixed.is_empty()
    }

    /// The values of all patterns that match a name.
    pub fn matching<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a T> {
        let literal = [name, WILDCARD];
        let distinct = if name == WILDCARD { 1 } else { 2 };
        let literal = literal.into_iter().take(distinct);
        let literal = literal.filter_map(|name| self.literal.get(name));
        literal.chain(self.prefixes_of(name))
    }

    /// The values of all prefixes of a name. The search moves from each candidate to the next shorter one, so the
    /// length of the name bounds the number of patterns that it visits.
    pub fn prefixes_of<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a T> {
        let mut rest = (!self.prefixed.is_empty()).then_some(name);
        std::iter::from_fn(move || {
            loop {
                let target = rest?;
                let (found, value) = self.prefixed.get_prev(target)?;
                let common = common_prefix(target, found);
                rest = if common == found.as_str() {
                    without_last_char(common)
                } else {
                    Some(common)
                };
                if common.len() == found.len() {
                    return Some(value);
                }
            }
        })
    }
}

/// The longest common prefix of two strings.
fn common_prefix<'a>(a: &'a str, b: &str) -> &'a str {
    let mut end = a.bytes().zip(b.bytes()).take_while(|(a, b)| a == b).count();
    while !a.is_char_boundary(end) {
        end -= 1;
    }
    &a[..end]
}

/// The string without its last character.
fn without_last_char(text: &str) -> Option<&str> {
    let (last, _) = text.char_indices().next_back()?;
    Some(&text[..last])
}
