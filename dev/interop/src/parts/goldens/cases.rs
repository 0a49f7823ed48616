//! Parses command files. Each paragraph is a case:
//!
//! ```text
//! == its name
//! $ kafka-topics.sh --bootstrap-server BROKER --list
//! < a line of standard input
//! | NAME: a line of the input file WORK/NAME
//! before: a Milena setup command that runs in every world
//! while GROUP: a console consumer that stays in the group until the end of the file
//! any order
//! any order of configs
//! mask REGEX
//! differs WHO: reason
//! status N
//! race: an error
//! > a line of standard output, after masking
//! ```
//!
//! `BROKER`, `CONTROLLER`, `DATA` and `WORK` are replaced with the world's values. `any order` sorts the lines of
//! stdout, and `any order of configs` sorts the list after `Configs: `. `mask` excludes matching stdout from the
//! comparison. `differs` declares a difference that must occur. WHO is one or more of `tool` (Milena's tools), `broker`
//! (Milena) and `both` (only Milena's tools against Milena). It does not cover the exit status, unless
//! `status` gives the one that comes with the difference.
//!
//! `race` declares an error with which Kafka's tool sometimes fails against Apache Kafka. Such a run cannot be the
//! reference, so the `>` lines give the output of a successful one. The other worlds must always succeed with it.

use std::fmt::Write;

use super::masks::Masks;
use super::worlds::{CaseOutput, Tools};
use crate::parts::form::Form;
use crate::parts::java;
use crate::parts::server::Vendor;

pub const SETUP: &str = "setup";
/// The short form takes the first cases of each file, because a case can depend on those before it.
const SHORT_CASES_PER_FILE: usize = 3;

#[derive(Debug, Default)]
pub struct Case {
    pub prefix: String,
    title: String,
    pub command: String,
    pub input: String,
    /// The names and contents of input files.
    pub files: Vec<(String, String)>,
    /// Milena commands that run before the case.
    pub before: Vec<String>,
    /// Groups and the commands of their members.
    pub members: Vec<(String, String)>,
    any_order: bool,
    any_config_order: bool,
    masks: Vec<String>,
    /// Pairs of WHO and reason.
    differs: Vec<(String, String)>,
    /// The exit status that comes with the declared difference, if it is not Apache Kafka's.
    status: Option<i32>,
    /// The error of a reference run that loses a race.
    race: Option<String>,
    /// The masked output of a reference run that wins the race.
    successful_output: Vec<String>,
}

/// The parts of an output that are compared.
#[derive(Debug, PartialEq, Eq)]
pub struct Comparable {
    status: i32,
    out: Vec<String>,
    error: String,
}

/// The cases in order.
pub fn read(prefixes: &[&str], form: Form) -> Result<Vec<Case>, String> {
    let mut all = Vec::new();
    for prefix in prefixes {
        let path = java::root().join(format!("dev/interop/goldens/{prefix}.txt"));
        let text =
            std::fs::read_to_string(&path).map_err(|e| format!("{}: {e}", path.display()))?;
        let cases = parse(prefix, &text).map_err(|line| format!("{}: {line:?}", path.display()))?;
        if *prefix == SETUP {
            all.extend(cases);
        } else {
            all.extend(form.select(cases, SHORT_CASES_PER_FILE));
        }
    }
    Ok(all)
}

/// Parses the cases of a file. The error names the first invalid line.
fn parse(prefix: &str, text: &str) -> Result<Vec<Case>, String> {
    let mut cases: Vec<Case> = Vec::new();
    for line in text.lines() {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        if let Some(title) = line.strip_prefix("== ") {
            cases.push(Case {
                prefix: prefix.to_owned(),
                title: title.to_owned(),
                ..Case::default()
            });
            continue;
        }
        let case = cases.last_mut().ok_or(line)?;
        case.parse_line(line).ok_or(line)?;
    }
    match cases.iter().find(|case| case.command.is_empty()) {
        Some(case) => Err(case.title.clone()),
        None => Ok(cases),
    }
}

/// Returns a line-by-line diff.
pub fn difference(expected: &Comparable, actual: &Comparable) -> String {
    let mut text = String::new();
    let mut side = |mark: char, this: &Comparable, other: &Comparable| {
        if this.status != other.status {
            let _ = writeln!(text, "    {mark} status {}", this.status);
        }
        let mut rest: Vec<&String> = other.out.iter().collect();
        for line in &this.out {
            match rest.iter().position(|existing| *existing == line) {
                Some(at) => drop(rest.remove(at)),
                None => drop(writeln!(text, "    {mark} {line}")),
            }
        }
        if this.error != other.error {
            let _ = writeln!(text, "    {mark} stderr: {}", this.error);
        }
    };
    side('-', expected, actual);
    side('+', actual, expected);
    if text.is_empty() {
        let mut pairs = expected.out.iter().zip(&actual.out);
        let first = pairs.find(|(expected, actual)| expected != actual);
        let (expected, actual) = first.unzip();
        let _ = writeln!(
            text,
            "    the same lines in another order: first {actual:?}, not {expected:?}"
        );
    }
    text
}

impl Case {
    fn parse_line(&mut self, line: &str) -> Option<()> {
        let named = |rest: &str| {
            let (name, text) = rest.split_once(':')?;
            Some((name.trim().to_owned(), text.trim().to_owned()))
        };
        if let Some(command) = line.strip_prefix("$ ") {
            self.command = command.to_owned();
        } else if let Some(input) = line.strip_prefix("< ") {
            self.input += &format!("{}\n", input.replace("\\t", "\t"));
        } else if let Some(rest) = line.strip_prefix("| ") {
            let (name, text) = named(rest)?;
            match self
                .files
                .iter_mut()
                .find(|(existing, _)| *existing == name)
            {
                Some((_, all)) => *all += &format!("{text}\n"),
                None => self.files.push((name, format!("{text}\n"))),
            }
        } else if let Some(command) = line.strip_prefix("before: ") {
            self.before.push(command.to_owned());
        } else if let Some(rest) = line.strip_prefix("while ") {
            self.members.push(named(rest)?);
        } else if let Some(rest) = line.strip_prefix("differs ") {
            self.differs.push(named(rest)?);
        } else if let Some(rest) = line.strip_prefix("status ") {
            self.status = Some(rest.parse().ok()?);
        } else if let Some(error) = line.strip_prefix("race: ") {
            self.race = Some(error.to_owned());
        } else if let Some(output) = line.strip_prefix("> ")
            && self.race.is_some()
        {
            self.successful_output.push(output.replace("\\t", "\t"));
        } else if let Some(regex) = line.strip_prefix("mask ") {
            self.masks.push(regex.to_owned());
        } else if line == "any order" {
            self.any_order = true;
        } else if line == "any order of configs" {
            self.any_config_order = true;
        } else {
            return None;
        }
        Some(())
    }

    pub fn name(&self) -> String {
        format!("{} {}", self.prefix, self.title)
    }

    /// The reason why this world's output must differ, if any.
    pub fn differs(&self, tools: Tools, broker: Vendor) -> Option<&str> {
        reason(&self.differs, tools, broker)
    }

    /// Whether a declared difference covers this output. A tool that crashes or stays silent differs too.
    pub fn may_differ_so(&self, expected: &Comparable, actual: &Comparable) -> bool {
        let is_silent = actual.out.is_empty() && actual.error.is_empty();
        actual.status == self.status.unwrap_or(expected.status) && !is_silent
    }

    /// What the other worlds must print, given the output of Kafka's tools against Apache Kafka.
    pub fn expected(&self, reference: Comparable) -> Result<Comparable, String> {
        let Some(race) = &self.race else {
            return Ok(reference);
        };
        let success = Comparable {
            status: 0,
            out: self.successful_output.clone(),
            error: String::new(),
        };
        if reference == success || reference.error == *race {
            return Ok(success);
        }
        Err(format!(
            "{}: Apache Kafka's output is not the declared one:\n{}",
            self.name(),
            difference(&success, &reference)
        ))
    }

    /// The parts of an output that are compared.
    pub fn comparable(&self, output: &CaseOutput, masks: &Masks) -> Result<Comparable, String> {
        let mut out: Vec<String> = output.out.lines().map(|line| masks.apply(line)).collect();
        for mask in &self.masks {
            let regex = regex_lite::Regex::new(mask)
                .map_err(|e| format!("{}: {mask}: {e}", self.name()))?;
            for line in &mut out {
                *line = regex.replace_all(line, "*").into_owned();
            }
        }
        if self.any_config_order {
            out.iter_mut().for_each(sort_configs);
        }
        if self.any_order {
            out.sort_unstable();
        }
        Ok(Comparable {
            status: output.status,
            out,
            error: masks.apply(&super::masks::first_sentence(&output.err)),
        })
    }
}

/// Returns the reason whose WHO matches this world.
fn reason(reasons: &[(String, String)], tools: Tools, broker: Vendor) -> Option<&str> {
    let subjects = match (tools, broker) {
        (Tools::Milena, Vendor::Milena) => &["tool", "broker", "both"][..],
        (Tools::Milena, Vendor::Kafka) => &["tool"],
        (Tools::Kafka, _) => &["broker"],
    };
    let matching = reasons
        .iter()
        .find(|(name, _)| name.split(' ').any(|name| subjects.contains(&name)))?;
    Some(&matching.1)
}

/// Sorts the comma-separated list after `Configs: `.
fn sort_configs(line: &mut String) {
    if let Some((before, configs)) = line.split_once("Configs: ") {
        let mut configs: Vec<&str> = configs.split(',').collect();
        configs.sort_unstable();
        *line = format!("{before}Configs: {}", configs.join(","));
    }
}

/// Splits a command into arguments like a shell: at spaces, except inside single quotes.
pub fn split_args(command: &str) -> Vec<String> {
    let (mut args, mut word, mut quoted, mut open) = (Vec::new(), String::new(), false, false);
    for c in command.chars() {
        match c {
            '\'' => (quoted, open) = (!quoted, true),
            ' ' if !quoted => {
                if open {
                    args.push(std::mem::take(&mut word));
                }
                open = false;
            }
            c => {
                word.push(c);
                open = true;
            }
        }
    }
    if open {
        args.push(word);
    }
    args
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "\
# a remark
== one
$ kafka-x.sh --topic 'a b' --empty ''
< typed\\tline
| in.json: {\"a\":1}
any order
differs tool: it says more
";

    #[test]
    fn a_file_is_parsed() {
        let cases = parse("x", FILE).expect("it is well formed");
        let case = &cases[0];
        assert_eq!(
            split_args(&case.command),
            ["kafka-x.sh", "--topic", "a b", "--empty", ""]
        );
        assert_eq!(case.name(), "x one");
        assert_eq!(case.input, "typed\tline\n");
        assert_eq!(case.files, [("in.json".into(), "{\"a\":1}\n".into())]);
        assert_eq!(
            case.differs(Tools::Milena, Vendor::Kafka),
            Some("it says more")
        );
        assert_eq!(case.differs(Tools::Kafka, Vendor::Milena), None);
        assert_eq!(parse("x", "== one\n").unwrap_err(), "one");
        assert_eq!(parse("x", "== one\nwhat\n").unwrap_err(), "what");
    }

    #[test]
    fn a_declared_difference_covers_neither_a_crash_nor_silence() {
        let output = |status, error: &str| Comparable {
            status,
            out: Vec::new(),
            error: error.into(),
        };
        let covers = |file: &str, actual| {
            parse("x", file).unwrap()[0].may_differ_so(&output(0, "a"), &actual)
        };
        assert!(covers(FILE, output(0, "b")));
        assert!(!covers(FILE, output(101, "panicked")));
        assert!(!covers(FILE, output(0, "")));
        let with_status = format!("{FILE}status 1\n");
        assert!(covers(&with_status, output(1, "b")));
        assert!(!covers(&with_status, output(0, "b")));
    }

    #[test]
    fn success_is_expected_even_if_the_reference_loses_a_race() {
        let output = |status, out: &str, error: &str| Comparable {
            status,
            out: vec![out.into()],
            error: error.into(),
        };
        let success = || output(0, "done", "");
        let cases = parse("x", &format!("{FILE}race: too early\n> done\n")).unwrap();
        let case = &cases[0];
        assert_eq!(case.expected(success()), Ok(success()));
        assert_eq!(case.expected(output(1, "", "too early")), Ok(success()));
        assert!(case.expected(output(1, "", "another error")).is_err());
        assert!(case.expected(output(0, "another output", "")).is_err());
        assert!(parse("x", &format!("{FILE}> done\n")).is_err());
    }

    #[test]
    fn line_order_matters_unless_any_order_is_set() {
        let mut case = Case::default();
        let output = |out: &str| CaseOutput {
            status: 0,
            out: out.into(),
            err: String::new(),
            elapsed: std::time::Duration::ZERO,
        };
        let masks = Masks::new();
        let comparable =
            |case: &Case, out| case.comparable(&output(out), &masks).expect("no masks");
        let (forward, reversed) = ("a\nb\n", "b\na\n");
        assert_ne!(comparable(&case, forward), comparable(&case, reversed));
        let text = difference(&comparable(&case, forward), &comparable(&case, reversed));
        assert!(text.contains("another order"));
        case.any_order = true;
        assert_eq!(comparable(&case, forward), comparable(&case, reversed));
        let text = difference(&comparable(&case, "a\nb\n"), &comparable(&case, "a\nc\n"));
        assert_eq!(text, "    - b\n    + c\n");
    }
}
