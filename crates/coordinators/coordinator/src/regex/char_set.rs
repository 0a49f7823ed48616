//! The characters that one position of an expression matches.

use std::ops::Not;

use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange};

const FIRST_NON_ASCII: char = '\u{80}';

/// The characters that can occur in the matched texts. An automaton for ASCII has far fewer states.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Alphabet {
    Ascii,
    Unicode,
}

#[derive(Clone, Debug)]
pub(super) struct CharSet {
    /// One bit for each ASCII character.
    ascii: u128,
    /// The other characters. The ranges can overlap.
    others: Vec<ClassUnicodeRange>,
}

impl CharSet {
    pub(super) fn ascii(mask: u128) -> CharSet {
        CharSet {
            ascii: mask,
            others: Vec::new(),
        }
    }

    /// Adds the part of an inclusive range that is not ASCII.
    pub(super) fn with_non_ascii(mut self, low: char, high: char) -> CharSet {
        if !high.is_ascii() {
            self.others
                .push(ClassUnicodeRange::new(low.max(FIRST_NON_ASCII), high));
        }
        self
    }

    pub(super) fn extend(&mut self, other: CharSet) {
        self.ascii |= other.ascii;
        self.others.extend(other.others);
    }

    pub(super) fn negated_if(self, is_negated: bool) -> CharSet {
        if is_negated { !self } else { self }
    }

    pub(super) fn to_class(&self, alphabet: Alphabet) -> Class {
        let mut ranges = match alphabet {
            Alphabet::Ascii => Vec::new(),
            Alphabet::Unicode => self.others.clone(),
        };

        // Each run of set bits is a range.
        let mut mask = self.ascii;
        while mask != 0 {
            let start = mask.trailing_zeros();
            let end = start + (mask >> start).trailing_ones();
            ranges.push(ClassUnicodeRange::new(
                char::from(start as u8),
                char::from(end as u8 - 1),
            ));
            mask &= u128::MAX.unbounded_shl(end);
        }
        Class::Unicode(ClassUnicode::new(ranges))
    }
}

impl Not for CharSet {
    type Output = CharSet;

    fn not(self) -> CharSet {
        let mut others = ClassUnicode::new([ClassUnicodeRange::new(FIRST_NON_ASCII, char::MAX)]);
        others.difference(&ClassUnicode::new(self.others));
        CharSet {
            ascii: !self.ascii,
            others: others.ranges().to_vec(),
        }
    }
}
