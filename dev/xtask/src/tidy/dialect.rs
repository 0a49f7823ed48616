//! Keeps paraphrases of standard terms out of comments and documents.

use milena_xtask::files::TextFile;

use super::contains_word;

/// Each phrase, in lower case, with what to write instead.
const PHRASES: &[(&str, &str)] = &[
    ("anew", "again, or recreated"),
    ("long work", "reassignments"),
    ("mend", "fix"),
    ("mended", "fixed"),
    ("mends", "fixes"),
    ("nobody", "no client, no user, or nothing"),
    ("passed over", "ignored"),
    ("passes over", "ignores"),
    ("patience", "timeout"),
    ("somebody", "a user, a client, or the caller"),
    ("whoever", "a user, a client, or the caller"),
];

pub fn check(file: &TextFile) -> Vec<String> {
    let is_prose = file.is_rust() || file.path.ends_with(".md");
    if !is_prose || file.path.ends_with("/dialect.rs") {
        return Vec::new();
    }
    let text = file.text.to_lowercase();
    let present = PHRASES.iter().filter(|(phrase, _)| text.contains(phrase));
    let mut violations = Vec::new();
    for (phrase, instead) in present {
        let lines = text
            .lines()
            .zip(1..)
            .filter(|(line, _)| contains_word(prose(file, line), phrase));
        violations.extend(lines.map(|(_, at)| {
            format!(
                "{}:{at}: instead of {phrase:?}, write: {instead}",
                file.path
            )
        }));
    }
    violations
}

/// The whole line of a document, or the comment in a line of code.
fn prose<'a>(file: &TextFile, line: &'a str) -> &'a str {
    if file.is_rust() {
        line.split_once("//").map_or("", |(_, comment)| comment)
    } else {
        line
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_phrases_are_reported() {
        let text = "// We recommend it.\n// Whoever starts anew.\n".into();
        let violations = check(&TextFile {
            path: "a.rs".into(),
            text,
        });
        assert_eq!(violations.len(), 2);
        assert!(violations.iter().all(|line| line.starts_with("a.rs:2: ")));
    }
}
