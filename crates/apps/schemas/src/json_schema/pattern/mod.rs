//! Regular expressions. Schemas can have any pattern, because most operations only compare its source.
//!
//! The matcher is our own, because the budget of `regress` counts only backtracks. A pattern such as `(?:a?){4000000000}`
//! makes none, and still takes memory for each repetition. `regress` also does not return the budget that is left, so
//! the matches of one request could not share it.

mod automaton;
mod syntax;

use std::sync::OnceLock;

use regex_lite::{Regex, RegexBuilder};

use crate::error::{Budget, Result, invalid};
use crate::format::abridge;
use automaton::Automaton;

/// A regular expression that is compiled on first use.
#[derive(Debug)]
pub struct Pattern {
    pub source: String,
    compiled: OnceLock<Option<Compiled>>,
}

#[derive(Debug)]
enum Compiled {
    Ecma(Automaton),
    /// Syntax that ECMA-262 lacks and that Java's and Python's validators accept, such as `(?i)` and `\A`.
    Extended(Regex),
}

impl Pattern {
    pub fn new(source: &str) -> Pattern {
        Pattern {
            source: source.into(),
            compiled: OnceLock::new(),
        }
    }

    pub fn matches(&self, text: &str, budget: &mut Budget) -> Result<bool> {
        if self.compiled.get().is_none() {
            let compiled = self.compile(budget)?;
            self.compiled.get_or_init(|| compiled);
        }
        match self.compiled.get().and_then(Option::as_ref) {
            Some(Compiled::Ecma(automaton)) => automaton.matches(text, budget),
            Some(Compiled::Extended(regex)) => {
                budget.spend(self.extended_size() * (text.len() + 64) / 64)?;
                Ok(regex.is_match(text))
            }
            None => Err(invalid(format!(
                "the pattern {} is invalid, too large or has a backreference",
                abridge(&self.source)
            ))),
        }
    }

    /// Counted repetitions make the compiled form much larger than the source.
    fn extended_size(&self) -> usize {
        self.source.len() + if self.source.contains('{') { 512 } else { 0 }
    }

    /// The compiled form stays in memory, so its size is charged.
    fn compile(&self, budget: &mut Budget) -> Result<Option<Compiled>> {
        budget.spend(16 * self.source.len())?;
        // A Unicode property has hundreds of ranges.
        budget.spend(
            256 * (self.source.matches("\\p").count() + self.source.matches("\\P").count()),
        )?;
        if let Some(parsed) = syntax::parse(&self.source) {
            return Automaton::new(parsed, budget).map(|it| Some(Compiled::Ecma(it)));
        }
        budget.spend(16 * self.extended_size())?;
        let regex = RegexBuilder::new(&self.source)
            .size_limit(256 << 10)
            .build();
        Ok(regex.ok().map(Compiled::Extended))
    }
}
