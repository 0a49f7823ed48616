//! The regular expressions of JSON Schema.

use std::assert_matches;

use milena_base::Prng;
use milena_schemas::json::Json;
use milena_schemas::{Error, Format, Limit, Schema};

use super::parse;

fn schema(pattern: &str) -> Schema {
    parse(
        Format::Json,
        &Json::object([("pattern", pattern.into())]).to_string(),
    )
}

fn matches(schema: &Schema, text: &str) -> Result<bool, Error> {
    match schema.encode(&Json::from(text).to_string(), None) {
        Err(Error::Data(_)) => Ok(false),
        other => other.map(|_| true),
    }
}

#[test]
fn supports_ecma_262() {
    for (pattern, matching, other) in [
        (r"^(?!x-).+$", "a-x-", "x-a"),
        (r"^(?=.*\d)(?=.*[A-Z])\w{3,4}$", "a1B", "a1b"),
        (r"(?<=a(?!c).)d", "abd", "acd"),
        (r"(?<!\$)\b\d+", "a 5", "$5"),
        (r"^\p{L}+$", "Žluť名", "a1"),
        (r"^[^\P{Script=Greek}a]$", "λ", "a"),
        (r"^(?<name>[\w-.]+)\s\cJ[^]$", "a-.\u{a0}\n\n", "a+ \n\n"),
        (r"^\uD83D\uDE00\u{41}[\uD800-\uDFFF]?{x}$", "😀A{x}", "😀A"),
        (r"(?i)\Aab", "ABc", "cab"),
        (r"^[[:alpha:]]+$", "ab", "a]"),
    ] {
        let schema = schema(pattern);
        let results = [matching, other].map(|it| matches(&schema, it));
        assert_eq!(results, [Ok(true), Ok(false)], "{pattern}");
    }
}

#[test]
fn agrees_with_another_engine() {
    let pieces = [
        "a", "b", ".", "[^a]", "(", "(?:", ")", ")", "|", "^", "$", r"\b", "a*", "b+?", ")*",
        "){1,2}", ")?",
    ];
    let (prng, mut compared) = (&mut Prng::new(1), 0);
    let mut pick = |choices: &[&str], count_max| -> String {
        let count = prng.below(count_max);
        (0..count)
            .map(|_| choices[prng.below(choices.len() as u64) as usize])
            .collect()
    };
    for _ in 0..2000 {
        let (pattern, text) = (pick(&pieces, 8), pick(&["a", "b", " "], 6));
        if let Ok(regex) = regex_lite::Regex::new(&pattern) {
            compared += 1;
            for variant in [
                pattern.clone(),
                format!("(?={pattern})"),
                format!("(?<={pattern})"),
            ] {
                assert_eq!(
                    matches(&schema(&variant), &text),
                    Ok(regex.is_match(&text)),
                    "{variant} {text:?}"
                );
            }
        }
    }
    assert!(compared > 300, "{compared}");
}

#[test]
fn the_work_is_bounded_and_nothing_is_guessed() {
    let text = "a".repeat(5000);
    assert_eq!(matches(&schema("^(?=(a+)+b)"), &text), Ok(false));
    let huge = matches(&schema("((a{999}){999}){999}"), &text);
    assert_eq!(huge, Err(Error::Limit(Limit::ConversionSteps)));
    assert_matches!(matches(&schema(r"(a)\1"), "aa"), Err(Error::Invalid(_)));
}
