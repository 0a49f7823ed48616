//! The result of the doctor's checks: the findings, and the checks that could not be run.

use crate::wording::{abbreviated, pluralize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Clients are affected now, or will be soon.
    Problem,
    /// A risk, or a state that an operator should know about.
    Advice,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub level: Level,
    /// The name of the check.
    pub check: &'static str,
    pub message: String,
    /// How to fix it. Command lines are enclosed in backticks.
    pub remedy: String,
}

/// A check that could not be run, or only in part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unchecked {
    pub check: &'static str,
    pub reason: String,
    /// False for a check that only gives advice, whose result cannot change the verdict.
    pub can_hide_problem: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Report {
    pub findings: Vec<Finding>,
    pub unchecked: Vec<Unchecked>,
}

impl Report {
    pub fn problem(
        &mut self,
        check: &'static str,
        message: impl Into<String>,
        remedy: impl Into<String>,
    ) {
        self.add(Level::Problem, check, message.into(), remedy.into());
    }

    pub fn advice(
        &mut self,
        check: &'static str,
        message: impl Into<String>,
        remedy: impl Into<String>,
    ) {
        self.add(Level::Advice, check, message.into(), remedy.into());
    }

    fn add(&mut self, level: Level, check: &'static str, message: String, remedy: String) {
        self.findings.push(Finding {
            level,
            check,
            message,
            remedy,
        });
    }

    /// Records that a check could not be run. A repeated reason is recorded once.
    pub fn not_checked(&mut self, check: &'static str, reason: impl ToString) {
        self.add_unchecked(check, &reason.to_string(), true);
    }

    /// Like [`Report::not_checked`], for a check that only gives advice.
    pub fn advice_not_checked(&mut self, check: &'static str, reason: &str) {
        self.add_unchecked(check, reason, false);
    }

    fn add_unchecked(&mut self, check: &'static str, reason: &str, can_hide_problem: bool) {
        let reason = reason.trim_end_matches('.').to_owned();
        let unchecked = Unchecked {
            check,
            reason,
            can_hide_problem,
        };
        if !self.unchecked.contains(&unchecked) {
            self.unchecked.push(unchecked);
        }
    }

    pub fn count(&self, level: Level) -> usize {
        self.findings
            .iter()
            .filter(|finding| finding.level == level)
            .count()
    }

    /// The findings, with the problems first.
    pub fn by_level(&self) -> Vec<&Finding> {
        let mut sorted: Vec<&Finding> = self.findings.iter().collect();
        sorted.sort_by_key(|finding| finding.level);
        sorted
    }

    /// Whether every check for problems was run and none found one.
    pub fn is_healthy(&self) -> bool {
        self.count(Level::Problem) == 0 && !self.unchecked.iter().any(|it| it.can_hide_problem)
    }

    /// One phrase, such as `2 problems, 1 recommendation`.
    pub fn summary(&self) -> String {
        let mut summary = match self.count(Level::Problem) {
            0 if self.is_healthy() => "No problems found".to_owned(),
            0 => "No problems found by the checks that could be run".to_owned(),
            problems => pluralize(problems, "problem", "problems"),
        };
        let advice = self.count(Level::Advice);
        if advice > 0 {
            summary += &format!(
                ", {}",
                pluralize(advice, "recommendation", "recommendations")
            );
        }
        summary
    }
}

/// `1 partition (t-0) has`, `2 partitions (t-0, t-1) have`.
pub(super) fn partitions_have(names: &[String]) -> String {
    let verb = if names.len() == 1 { "has" } else { "have" };
    let count = pluralize(names.len(), "partition", "partitions");
    format!("{count} ({}) {verb}", abbreviated(names))
}
