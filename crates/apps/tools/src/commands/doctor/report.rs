//! Prints a report as text or as JSON.

use std::fmt::Write as _;

use milena_admin::doctor::{Finding, Level, Report, Unchecked};
use milena_base::one_line;
use serde_json::{Value, json};

/// The findings and the checks that could not be run, followed by `conclusion`. They contain names that clients have
/// chosen, so unprintable characters are escaped.
pub fn text(report: &Report, conclusion: &str) -> String {
    let mut text = String::new();
    for Finding {
        level,
        message,
        remedy,
        ..
    } in report.by_level()
    {
        let level = level_name(*level).to_uppercase();
        let message = one_line(message);
        let remedy = one_line(remedy);
        let _ = writeln!(text, "{level:<8} {message}\n         {remedy}");
    }
    for Unchecked {
        check: about,
        reason,
        ..
    } in &report.unchecked
    {
        let _ = writeln!(text, "NOT CHECKED {about}: {}", one_line(reason));
    }
    text + conclusion + "\n"
}

pub fn json(report: &Report) -> Value {
    let findings = report.findings.iter().map(|finding| {
        json!({
            "level": level_name(finding.level),
            "about": finding.check,
            "says": finding.message,
            "remedy": finding.remedy,
        })
    });
    let unchecked = report.unchecked.iter();
    let unchecked = unchecked.map(|check| json!({"about": check.check, "why": check.reason}));
    json!({
        "findings": findings.collect::<Vec<Value>>(),
        "unseen": unchecked.collect::<Vec<Value>>(),
        "healthy": report.is_healthy(),
    })
}

fn level_name(level: Level) -> &'static str {
    match level {
        Level::Problem => "problem",
        Level::Advice => "advice",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_escaped_in_text_and_exact_in_json() {
        let name = "a\n\u{1b}[2J";
        let mut report = Report::default();
        report.problem("groups", name, name);
        report.not_checked("groups", name);
        assert_eq!(text(&report, "").matches(r"a\n\u{1b}[2J").count(), 3);
        assert_eq!(json(&report)["findings"][0]["says"], name);
    }

    #[test]
    fn problems_come_first_and_unchecked_items_are_listed() {
        let mut report = Report::default();
        report.advice("quorum", "a", "b");
        report.not_checked("clocks", "no metrics");
        assert_eq!(json(&report)["healthy"], false);
        report.problem("disks", "c", "d");
        let expected = "PROBLEM  c\n         d\nADVICE   a\n         b\nNOT CHECKED clocks: no metrics\n1 problem, 1 recommendation\n";
        assert_eq!(text(&report, &report.summary()), expected);
        assert_eq!(json(&report)["findings"][1]["level"], "problem");
        assert_eq!(json(&report)["unseen"][0]["about"], "clocks");
    }
}
