//! Matches a pattern without backtracking, in time proportional to the pattern's size times the text's length.
//!
//! A look-around depends only on the position, so one pass over the text finds all positions at which it matches. The
//! pass for a look-ahead runs backwards, with the reversed expression.

use regex_syntax::hir::ClassUnicode;

use super::syntax::{Assertion, Expression, Parsed};
use crate::error::{Budget, Result};

/// Visiting this many states counts as one step.
const VISITS_PER_STEP: usize = 16;
const MATCH: usize = 0;

/// The last number of each variant is the following state.
#[derive(Debug)]
enum State {
    Match,
    Class(usize, usize),
    Assertion(Assertion, usize),
    Split(usize, usize),
}

#[derive(Debug)]
pub struct Automaton {
    states: Vec<State>,
    classes: Vec<ClassUnicode>,
    /// The first state of each look-around and finally of the pattern, and whether it runs backwards.
    passes: Vec<(usize, bool)>,
}

struct Builder<'a> {
    states: Vec<State>,
    is_reversed: bool,
    budget: &'a mut Budget,
}

impl Builder<'_> {
    fn add(&mut self, state: State) -> usize {
        self.states.push(state);
        self.states.len() - 1
    }

    /// Returns the first state of an expression that continues at `next`.
    fn expression(&mut self, expression: &Expression, next: usize) -> Result<usize> {
        self.budget.spend(8)?;
        match expression {
            Expression::Class(class) => Ok(self.add(State::Class(*class, next))),
            Expression::Assertion(assertion) => Ok(self.add(State::Assertion(*assertion, next))),
            Expression::Sequence(parts) if self.is_reversed => parts
                .iter()
                .try_fold(next, |next, it| self.expression(it, next)),
            Expression::Sequence(parts) => parts
                .iter()
                .try_rfold(next, |next, it| self.expression(it, next)),
            Expression::Alternatives(parts) => {
                let first = self.expression(&parts[0], next)?;
                parts[1..].iter().try_fold(first, |others, it| {
                    let start = self.expression(it, next)?;
                    Ok(self.add(State::Split(others, start)))
                })
            }
            Expression::Repetition(inner, min, max) => {
                let optional = self.optional(inner, max.map(|max| max - min), next)?;
                (0..*min).try_fold(optional, |next, _| self.expression(inner, next))
            }
        }
    }

    /// Up to `count` repetitions, or any number of them.
    fn optional(&mut self, inner: &Expression, count: Option<u32>, next: usize) -> Result<usize> {
        let Some(count) = count else {
            let split = self.add(State::Match);
            self.states[split] = State::Split(self.expression(inner, split)?, next);
            return Ok(split);
        };
        (0..count).try_fold(next, |following, _| {
            let start = self.expression(inner, following)?;
            Ok(self.add(State::Split(start, next)))
        })
    }
}

impl Automaton {
    pub fn new(parsed: Parsed, budget: &mut Budget) -> Result<Automaton> {
        let mut builder = Builder {
            states: vec![State::Match],
            is_reversed: false,
            budget,
        };
        let mut passes = Vec::new();
        for (expression, is_reversed) in parsed
            .look_arounds
            .into_iter()
            .chain([(parsed.root, false)])
        {
            builder.is_reversed = is_reversed;
            passes.push((builder.expression(&expression, MATCH)?, is_reversed));
        }
        Ok(Automaton {
            states: builder.states,
            classes: parsed.classes,
            passes,
        })
    }

    /// Whether any part of the text matches.
    pub fn matches(&self, text: &str, budget: &mut Budget) -> Result<bool> {
        budget.spend(
            1 + self.states.len() / 256 + self.passes.len() * text.len() / VISITS_PER_STEP,
        )?;
        let mut search = Search {
            automaton: self,
            text: text.chars().collect(),
            results: Vec::new(),
            visited: vec![0; self.states.len()],
            round: 0,
            visits: 0,
        };
        for (start, is_reversed) in &self.passes {
            let result = search.pass(*start, *is_reversed, budget)?;
            search.results.push(result);
        }
        Ok(search.results.last().is_some_and(|it| it.contains(&true)))
    }

    fn contains(&self, class: usize, character: char) -> bool {
        let ranges = self.classes[class].ranges();
        let range = ranges.get(ranges.partition_point(|it| it.end() < character));
        range.is_some_and(|it| it.start() <= character)
    }
}

struct Search<'a> {
    automaton: &'a Automaton,
    text: Vec<char>,
    /// For each completed pass and each position, whether a match ends there.
    results: Vec<Vec<bool>>,
    /// For each state, the last round that reached it. A round is one position of one pass.
    visited: Vec<usize>,
    round: usize,
    /// The visits that have not been charged yet.
    visits: usize,
}

impl Search<'_> {
    fn pass(&mut self, start: usize, is_reversed: bool, budget: &mut Budget) -> Result<Vec<bool>> {
        let length = self.text.len();
        let mut result = vec![false; length + 1];
        let mut current = Vec::new();
        let mut following = Vec::new();
        for step in 0..=length {
            let at = if is_reversed { length - step } else { step };
            current.push(start);
            result[at] = self.advance(at, is_reversed, &mut current, &mut following);
            std::mem::swap(&mut current, &mut following);
            budget.spend(self.visits / VISITS_PER_STEP)?;
            self.visits %= VISITS_PER_STEP;
        }
        Ok(result)
    }

    /// Moves the `current` states over one character. Returns whether one of them matches before that character.
    fn advance(
        &mut self,
        at: usize,
        is_reversed: bool,
        current: &mut Vec<usize>,
        following: &mut Vec<usize>,
    ) -> bool {
        let character = self.character(at, is_reversed);
        self.round += 1;
        while let Some(state) = current.pop() {
            self.visits += 1;
            if std::mem::replace(&mut self.visited[state], self.round) == self.round {
                continue;
            }
            match self.automaton.states[state] {
                State::Match => {}
                State::Class(class, next) => {
                    following.extend(
                        character
                            .filter(|it| self.automaton.contains(class, *it))
                            .map(|_| next),
                    );
                }
                State::Assertion(assertion, next) => {
                    current.extend(self.holds(assertion, at).then_some(next))
                }
                State::Split(first, second) => current.extend([first, second]),
            }
        }
        self.visited[MATCH] == self.round
    }

    /// The character before or after a position.
    fn character(&self, at: usize, is_before: bool) -> Option<char> {
        self.text.get(at.checked_sub(is_before.into())?).copied()
    }

    fn holds(&self, assertion: Assertion, at: usize) -> bool {
        let is_word = |is_before| {
            self.character(at, is_before)
                .is_some_and(|it| it.is_ascii_alphanumeric() || it == '_')
        };
        match assertion {
            Assertion::Start => at == 0,
            Assertion::End => at == self.text.len(),
            Assertion::Boundary(expected) => (is_word(true) != is_word(false)) == expected,
            Assertion::LookAround(index, expected) => self.results[index][at] == expected,
        }
    }
}
