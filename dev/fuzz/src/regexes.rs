//! Fuzzes the RE2 expressions of the coordinators and the ECMA-262 patterns of JSON Schema. The input has two parts: an
//! expression and a text. It counts as accepted if they match.

use milena_coordinator::regex::{Matcher, Regex};
use milena_schemas::json::Json;
use milena_schemas::{Format, Schema};

use crate::parts;

/// Cases from the tests of both dialects.
const CASES: &[[&str; 2]] = &[
    ["foo.*|ba[rz]", "foo-1"],
    ["a{2,3}b*?c+", "aabcc"],
    ["a(?i)b(?-i)c(?i:[^0-9])", "aBcx"],
    [r"\Qa.b\E.", "a.bc"],
    ["[[:alpha:]]+[[:^digit:]]", "ab-"],
    [r"\p{Lu}\pL*\PL", "Abc1"],
    [r"^a\b.\bb$", "a.b"],
    [r"\x41\x{42}\103", "ABC"],
    ["(?P<n>a)(?<m>b)(?:c)", "abc"],
    ["(a*)*(a*)*(a|aa)*b", "aaaab"],
    [r"^(?=.*\d)(?=.*[A-Z])\w{3,4}$", "a1B"],
    ["(?<=a(?!c).)d", "abd"],
    [r"(?<!\$)\b\d+", "a 5"],
    [r"^[^\P{Script=Greek}a]$", "λ"],
    [r"^(?<name>[\w-.]+)\s\cJ[^]$", "a-.\u{a0}\n\n"],
    [r"^\uD83D\uDE00\u{41}[\uD800-\uDFFF]?{x}$", "😀A{x}"],
    ["((a{999}){999}){999}", "a"],
];

pub fn seeds() -> Vec<Vec<u8>> {
    CASES
        .iter()
        .map(|case| parts::join(&case.map(str::as_bytes)))
        .collect()
}

pub fn match_re2(input: &[u8]) -> bool {
    let [pattern, text] = parts::split(input).map(String::from_utf8_lossy);
    let Ok(regex) = Regex::parse(&pattern) else {
        return false;
    };

    if let Ok(mut matcher) = Matcher::for_unicode(&regex, &mut 0) {
        matcher.matches(&text, &mut 0);
    }
    regex.matches(&text)
}

pub fn match_ecma(input: &[u8]) -> bool {
    let [pattern, text] = parts::split(input).map(String::from_utf8_lossy);
    let schema = Json::object([("pattern", Json::from(&*pattern))]).to_string();
    let record = Json::from(&*text).to_string();
    Schema::parse(Format::Json, &schema, &[])
        .is_ok_and(|schema| schema.encode(&record, None).is_ok())
}
