//! Keeps paraphrases of standard terms out of identifiers, including the names of tests.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use milena_xtask::files::TextFile;

use super::source::{self, is_word};

/// Words that no identifier may contain, with what to write instead.
#[rustfmt::skip]
const WORDS: &[(&[&str], &str)] = &[
    (&["answer", "answered", "answering", "answers", "unanswered"], "response, or respond"),
    (&["ask", "asked", "asker", "askers", "asking", "asks", "unasked"], "request, or requester"),
    (&["unwanted", "wanted", "wish", "wishes"], "requested, expected, or target"),
    (&["why"], "reason"),
    (&["said", "say", "saying", "says", "tell", "telling", "tells", "told", "untold"], "result, notify, or print"),
    (&["hear", "heard", "hears", "unheard"], "receive, or last_seen"),
    (&["patience"], "timeout"),
    (&["rights"], "acls, or permissions"),
    (&["led"], "leader"),
    (&["gone"], "removed, deleted, or closed"),
    (&["room", "rooms"], "capacity, or free_space"),
    (&["standing"], "status"),
    (&["duties", "duty"], "hooks"),
    (&["amends"], "filters"),
    (&["survey", "surveyor"], "sampler"),
    (&["aside"], "offload"),
    (&["chore", "chores"], "task"),
    (&["trouble", "troubles"], "error"),
    (&["lone"], "single, or standalone"),
    (&["anew"], "again, or recreated"),
    (&["mend", "mended", "mends"], "fix, or repair"),
    (&["nobody", "somebody", "whoever", "whom"], "client, user, or recipient"),
];

/// Words that are ordinary English in a longer name, such as `at_most` or `ends_with`, but not as a whole name.
const NAMES: &[(&str, &str)] = &[
    ("most", "max, or limit"),
    ("ends", "expires_at, or end_offsets"),
    ("Question", "Operation, or Request"),
    ("Turn", "Context"),
    ("Front", "Dispatcher"),
    ("Then", "Callback"),
    ("Needs", "RequiredAcls, or Requirements"),
    ("Took", "Timings"),
    ("Home", "NodeDir"),
];

/// Banned words and names that are tolerated until their last use is renamed. The list may only shrink.
const EXCEPTIONS: &[&str] = &[];

static BANNED: LazyLock<BTreeMap<&str, &str>> = LazyLock::new(|| {
    let pairs = |&(words, replacement): &(&'static [&str], &'static str)| {
        words.iter().map(move |word| (*word, replacement))
    };
    WORDS.iter().flat_map(pairs).collect()
});

pub fn check(file: &TextFile) -> Vec<String> {
    find_all(file, EXCEPTIONS)
}

fn find_all(file: &TextFile, exceptions: &[&str]) -> Vec<String> {
    let mut violations = Vec::new();
    for (line, number) in source::code(&file.text).lines().zip(1..) {
        for name in line.split(|c| !is_word(c)).filter(|name| !name.is_empty()) {
            if let Some((word, replacement)) = find_banned(name, exceptions) {
                violations.push(format!(
                    "{}:{number}: {name}: instead of {word:?}, write: {replacement}",
                    file.path
                ));
            }
        }
    }
    violations
}

/// Returns the banned word in `name`, and what to write instead.
fn find_banned(name: &str, exceptions: &[&str]) -> Option<(&'static str, &'static str)> {
    let whole = NAMES.iter().copied().filter(|(banned, _)| *banned == name);
    let parts = words(name).filter_map(|word| BANNED.get_key_value(word.as_str()));
    whole
        .chain(parts.map(|(word, replacement)| (*word, *replacement)))
        .find(|(word, _)| !exceptions.contains(word))
}

/// Splits an identifier into lower-case words: `HTTPAnswer_2x` has `http`, `answer` and `x`.
fn words(name: &str) -> impl Iterator<Item = String> {
    name.split(|c: char| !c.is_ascii_alphabetic())
        .flat_map(|part| {
            let mut rest = part;
            std::iter::from_fn(move || {
                let (word, tail) = rest.split_at(first_word_len(rest.as_bytes()));
                rest = tail;
                (!word.is_empty()).then(|| word.to_ascii_lowercase())
            })
        })
}

/// A capital starts a word if it follows or precedes a small letter.
fn first_word_len(letters: &[u8]) -> usize {
    let is_small = |index: usize| letters.get(index).is_some_and(u8::is_ascii_lowercase);
    (1..letters.len())
        .find(|&index| !is_small(index) && (is_small(index - 1) || is_small(index + 1)))
        .unwrap_or(letters.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identifiers_are_split_at_underscores_digits_and_capitals() {
        let split = |name| words(name).collect::<Vec<_>>().join(" ");
        assert_eq!(split("HTTPAnswer_2x"), "http answer x");
        assert_eq!(split("_PATIENCE_MS"), "patience ms");
        assert_eq!(split("toJSON"), "to json");
    }

    #[test]
    fn only_whole_words_in_code_are_reported() {
        let text = "let task = at_most(\"why\"); // why\nfn is_told(most: LoneNode) {}\n".into();
        let file = TextFile {
            path: "a.rs".into(),
            text,
        };
        assert_eq!(find_all(&file, &["told", "most", "lone"]), [""; 0]);
        let violations = find_all(&file, &[]);
        let expected = ["is_told", "most", "LoneNode"];
        assert_eq!(violations.len(), 3, "{violations:?}");
        for (violation, name) in violations.iter().zip(expected) {
            assert!(violation.starts_with(&format!("a.rs:2: {name}: ")));
        }
    }
}
