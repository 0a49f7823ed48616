//! What the doctor says: what is wrong, what could be better, and what it could not see.

use std::fmt::Write as _;

use serde_json::{Value, json};

/// How bad it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// It hurts now, or soon.
    Problem,
    /// It will hurt on a bad day.
    Advice,
}

/// One thing that was found, in a sentence, and what mends it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub level: Level,
    /// What was looked at: the name of the look.
    pub about: &'static str,
    pub says: String,
    pub remedy: String,
}

/// Something that could not be looked at.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Unseen {
    about: &'static str,
    why: String,
}

#[derive(Clone, Debug, Default)]
pub struct Report {
    pub findings: Vec<Finding>,
    unseen: Vec<Unseen>,
}

impl Report {
    pub fn problem(
        &mut self,
        about: &'static str,
        says: impl Into<String>,
        remedy: impl Into<String>,
    ) {
        self.add(Level::Problem, about, says.into(), remedy.into());
    }

    pub fn advice(
        &mut self,
        about: &'static str,
        says: impl Into<String>,
        remedy: impl Into<String>,
    ) {
        self.add(Level::Advice, about, says.into(), remedy.into());
    }

    fn add(&mut self, level: Level, about: &'static str, says: String, remedy: String) {
        self.findings.push(Finding {
            level,
            about,
            says,
            remedy,
        });
    }

    pub fn unseen(&mut self, about: &'static str, why: impl Into<String>) {
        let why = why.into();
        self.unseen.push(Unseen { about, why });
    }

    fn count(&self, level: Level) -> usize {
        let found = self.findings.iter();
        found.filter(|finding| finding.level == level).count()
    }

    /// The exit status: 1 where something is wrong.
    pub fn status(&self) -> i32 {
        i32::from(self.count(Level::Problem) > 0)
    }

    /// `looked_at`: a phrase for the last line.
    pub fn text(&self, looked_at: &str) -> String {
        let mut text = String::new();
        let mut sorted: Vec<&Finding> = self.findings.iter().collect();
        sorted.sort_by_key(|finding| finding.level);
        for finding in sorted {
            let head = match finding.level {
                Level::Problem => "PROBLEM",
                Level::Advice => "ADVICE",
            };
            let Finding { says, remedy, .. } = finding;
            let _ = writeln!(text, "{head:<8} {says}\n         {remedy}");
        }
        for Unseen { about, why } in &self.unseen {
            let _ = writeln!(text, "NOT SEEN {about}: {why}");
        }
        let said = match (self.count(Level::Problem), self.count(Level::Advice)) {
            (0, 0) => "Nothing is wrong".to_owned(),
            (0, advice) => format!(
                "Nothing is wrong; {}",
                counted(advice, "piece of advice", "pieces of advice")
            ),
            (problems, 0) => counted(problems, "problem", "problems"),
            (problems, advice) => format!(
                "{}, {}",
                counted(problems, "problem", "problems"),
                counted(advice, "piece of advice", "pieces of advice")
            ),
        };
        let _ = writeln!(text, "{said}: {looked_at}.");
        text
    }

    pub fn json(&self) -> String {
        let findings = self.findings.iter().map(|finding| {
            json!({
                "level": match finding.level {
                    Level::Problem => "problem",
                    Level::Advice => "advice",
                },
                "about": finding.about,
                "says": finding.says,
                "remedy": finding.remedy,
            })
        });
        let unseen = self.unseen.iter();
        let unseen = unseen.map(|unseen| json!({"about": unseen.about, "why": unseen.why}));
        let all = json!({
            "findings": findings.collect::<Vec<Value>>(),
            "unseen": unseen.collect::<Vec<Value>>(),
        });
        format!("{all}\n")
    }
}

/// `1 broker`, `2 brokers`.
pub fn counted(count: usize, one: &str, many: &str) -> String {
    match count {
        1 => format!("1 {one}"),
        _ => format!("{count} {many}"),
    }
}

/// The first few names, and how many more there are.
pub fn some<T: ToString>(names: impl IntoIterator<Item = T>) -> String {
    const SHOWN: usize = 3;
    let names: Vec<String> = names.into_iter().map(|name| name.to_string()).collect();
    match names.len() > SHOWN + 1 {
        true => format!(
            "{} and {} more",
            names[..SHOWN].join(", "),
            names.len() - SHOWN
        ),
        false => names.join(", "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problems_come_first_and_set_the_exit_status() {
        let mut report = Report::default();
        assert!(
            report
                .text("1 broker")
                .starts_with("Nothing is wrong: 1 broker.")
        );
        report.advice("quorum", "a", "b");
        report.unseen("clocks", "no metrics");
        assert_eq!(report.status(), 0);
        report.problem("disks", "c", "d");
        assert_eq!(report.status(), 1);
        let text = "PROBLEM  c\n         d\nADVICE   a\n         b\nNOT SEEN clocks: no metrics\n1 problem, 1 piece of advice: all.\n";
        assert_eq!(report.text("all"), text);
        let json: Value = serde_json::from_str(&report.json()).unwrap();
        assert_eq!(json["findings"][1]["level"], "problem");
        assert_eq!(json["unseen"][0]["about"], "clocks");
    }

    #[test]
    fn long_lists_are_cut() {
        assert_eq!(some([1, 2, 3, 4]), "1, 2, 3, 4");
        assert_eq!(some(1..=9), "1, 2, 3 and 6 more");
    }
}
