//! Transcript tests: commands and their expected output in a readable text file.
//!
//! ```text
//! # A follower that does not fetch leaves the ISR.
//! > fetch from=2 offset=7
//! high_watermark=5
//!
//! > tick 31s
//! send alter_partition isr=[1,3] epoch=5
//! ```
//!
//! A line that starts with `>` is a command to the state machine, and the following lines are its expected output.
//! Lines that start with `#` are comments. `UPDATE=1 cargo test` rewrites the output; review the diff before
//! committing.
//!
//! Most commands have the form `name word … key=value …` ([`crate::Command`]). The module that executes a transcript's
//! commands explains their notation and that of their output.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

/// Runs `tests/transcripts/<file>` of the crate under test. `execute` receives each command without its `> ` and returns
/// the output, one fact per line, or `""`. Panics if the output differs from the file.
pub fn check(file: &str, execute: impl FnMut(&str) -> String) {
    run_file(&transcripts().join(file), execute);
}

/// Runs every file in `tests/transcripts/<folder>`, each with a new state machine. Panics if there is none.
pub fn check_each<A: FnMut(&str) -> String>(folder: &str, mut machine: impl FnMut() -> A) {
    let folder = transcripts().join(folder);
    let entries = fs::read_dir(&folder).unwrap_or_else(|e| panic!("{}: {e}", folder.display()));
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    files.retain(|file| file.extension().is_some_and(|e| e == "txt"));
    files.sort();
    assert!(!files.is_empty(), "no transcript in {}", folder.display());
    for file in files {
        run_file(&file, machine());
    }
}

fn transcripts() -> PathBuf {
    let root = std::env::var_os("CARGO_MANIFEST_DIR").expect("tests run under cargo");
    Path::new(&root).join("tests/transcripts")
}

fn run_file(file: &Path, execute: impl FnMut(&str) -> String) {
    let expected = fs::read_to_string(file).unwrap_or_else(|e| panic!("{}: {e}", file.display()));
    let actual =
        replay(&expected, execute).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    if actual == expected {
        return;
    }
    if std::env::var_os("UPDATE").is_some_and(|update| update == "1") {
        fs::write(file, actual).unwrap_or_else(|e| panic!("{}: {e}", file.display()));
        return;
    }
    panic!(
        "{} differs (- file, + machine; UPDATE=1 rewrites it)\n{}",
        file.display(),
        difference(&expected, &actual)
    );
}

/// The transcript with the actual output.
fn replay(text: &str, mut execute: impl FnMut(&str) -> String) -> Result<String, String> {
    let mut out = String::new();
    let mut command_count = 0;
    // Comments and blank lines between the output and the next command are preserved.
    let mut in_output = false;
    for line in text.lines() {
        if let Some(command) = line.strip_prefix('>') {
            command_count += 1;
            let _ = writeln!(out, "{line}");
            write_output(&mut out, &execute(command.trim()))?;
            in_output = true;
        } else if line.is_empty() || line.starts_with('#') {
            in_output = false;
            let _ = writeln!(out, "{line}");
        } else if !in_output {
            return Err(format!("the output {line:?} follows no command"));
        }
    }
    match command_count {
        0 => Err("it says nothing to the machine".to_string()),
        _ => Ok(out),
    }
}

fn write_output(out: &mut String, output: &str) -> Result<(), String> {
    for line in output.lines().filter(|line| !line.is_empty()) {
        if line.starts_with(['>', '#']) {
            return Err(format!(
                "an output line must not start with > or #: {line:?}"
            ));
        }
        let _ = writeln!(out, "{}", line.trim_end());
    }
    Ok(())
}

/// The lines that differ, with the command that each belongs to; as long as the difference, no longest match.
fn difference(expected: &str, actual: &str) -> String {
    let mut out = String::new();
    for (old, new) in sections(expected).iter().zip(sections(actual)) {
        if *old != new {
            let _ = writeln!(out, "  {}", old[0]);
            for line in old[1..].iter().filter(|line| !new[1..].contains(line)) {
                let _ = writeln!(out, "- {line}");
            }
            for line in new[1..].iter().filter(|line| !old[1..].contains(line)) {
                let _ = writeln!(out, "+ {line}");
            }
        }
    }
    out
}

/// Each command with its answer; both texts have the same commands.
fn sections(text: &str) -> Vec<Vec<&str>> {
    let mut sections: Vec<Vec<&str>> = Vec::new();
    for line in text.lines() {
        match (line.starts_with('>'), sections.last_mut()) {
            (true, _) => sections.push(vec![line]),
            (false, Some(section)) if !line.is_empty() => section.push(line),
            _ => {}
        }
    }
    sections
}

#[cfg(test)]
mod tests {
    use super::*;

    fn echo(line: &str) -> String {
        line.replace(' ', "\n")
    }

    #[test]
    fn a_matching_transcript_is_unchanged() {
        let text = "# why\n> a b\na\nb\n\n# then\n>\n> c\nc\n";
        assert_eq!(replay(text, echo).unwrap(), text);
    }

    #[test]
    fn a_mismatch_is_reported_with_its_command() {
        let text = "> a b\na\n\n> c\nc\n";
        let actual = replay(text, echo).unwrap();
        assert_eq!(actual, "> a b\na\nb\n\n> c\nc\n");
        assert_eq!(difference(text, &actual), "  > a b\n+ b\n");
    }

    #[test]
    fn a_transcript_that_tests_nothing_is_rejected() {
        assert!(replay("# only words\n", echo).is_err());
        assert!(replay("stray\n> a\n", echo).is_err());
        assert!(replay("> a\n", |_| "> b".to_string()).is_err());
    }
}
