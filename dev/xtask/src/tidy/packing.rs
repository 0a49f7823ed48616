//! Rejects constructs that save lines at the reader's expense: several assignments in one tuple, parentheses that only
//! change how rustfmt breaks a chain of calls, and tuple fields that need a name.

use milena_xtask::files::TextFile;

use super::source::is_word;

const TUPLE_ASSIGNMENT: &str =
    "write one statement for each value, instead of assigning a tuple to a tuple";
const RECEIVER: &str = "remove the parentheses around the receiver";
const TUPLE_FIELD: &str = "name this tuple field, with a struct or a pattern";

/// `code` is the file's text without comments and literals.
pub fn check(file: &TextFile, code: &str) -> Vec<String> {
    if !file.path.starts_with("crates/") || !file.path.contains("/src/") {
        return Vec::new();
    }
    let describe = |(at, remedy): (usize, &str)| {
        let line = code[..at].matches('\n').count() + 1;
        format!("{}:{line}: {remedy}", file.path)
    };
    find_all(code).into_iter().map(describe).collect()
}

/// Returns the position and the remedy of each violation.
fn find_all(code: &str) -> Vec<(usize, &'static str)> {
    let groups = groups(code);
    let mut found = Vec::new();
    for group in &groups {
        if is_assigned_a_tuple(code, group, &groups) {
            found.push((group.open, TUPLE_ASSIGNMENT));
        }
        if is_needless_receiver(code, group) {
            found.push((group.open, RECEIVER));
        }
    }
    let dots = code.match_indices('.').map(|(at, _)| at);
    let fields = dots.filter(|at| is_high_tuple_field(code, *at));
    found.extend(fields.map(|at| (at, TUPLE_FIELD)));
    found.sort_unstable();
    found
}

/// A pair of parentheses that holds a tuple or an expression, and not the arguments of a call.
struct Group {
    open: usize,
    close: usize,
    is_tuple: bool,
    /// Whether it is directly in a `maud` template, where `(value) .name` is a value and a class.
    is_splice: bool,
}

/// A bracket of any kind that is not closed yet.
struct OpenBracket {
    at: usize,
    has_comma: bool,
    is_template: bool,
}

fn groups(code: &str) -> Vec<Group> {
    let mut groups = Vec::new();
    let mut open: Vec<OpenBracket> = Vec::new();
    let is_in_template = |open: &[OpenBracket]| open.last().is_some_and(|it| it.is_template);
    for (at, byte) in code.bytes().enumerate() {
        match byte {
            b'(' | b'[' | b'{' => {
                let is_template =
                    byte == b'{' && (is_in_template(&open) || code[..at].ends_with("html! "));
                open.push(OpenBracket {
                    at,
                    has_comma: false,
                    is_template,
                });
            }
            b',' => {
                if let Some(bracket) = open.last_mut() {
                    bracket.has_comma = true;
                }
            }
            b')' | b']' | b'}' => {
                if let Some(bracket) = open.pop()
                    && byte == b')'
                    && !is_callee(&code[..bracket.at])
                {
                    groups.push(Group {
                        open: bracket.at,
                        close: at,
                        is_tuple: bracket.has_comma,
                        is_splice: is_in_template(&open),
                    });
                }
            }
            _ => {}
        }
    }
    groups
}

/// Whether a parenthesis directly after `before` begins arguments, or a repetition in a macro. After a keyword or a
/// binary operator, rustfmt writes a space.
fn is_callee(before: &str) -> bool {
    let name = before.strip_suffix('!').unwrap_or(before);
    name.ends_with(is_word) || before.ends_with([')', ']', '}', '>', '?', '$'])
}

/// Matches `(a, b) = (x, y)`, unless the pattern can fail: then `else`, a block or `&&` follows.
fn is_assigned_a_tuple(code: &str, left: &Group, groups: &[Group]) -> bool {
    if !left.is_tuple {
        return false;
    }
    let Some(value) = code[left.close + 1..].trim_start().strip_prefix('=') else {
        return false;
    };
    // After a colon, the tuple is a type. It only counts as the type of a tuple pattern.
    let typed = code[..left.open].trim_end().strip_suffix(':');
    if typed.is_some_and(|pattern| !pattern.ends_with(')')) || !value.trim_start().starts_with('(')
    {
        return false;
    }
    let value_start = code.len() - value.trim_start().len();
    let right = groups.iter().find(|group| group.open == value_start);
    right.is_some_and(|right| {
        right.is_tuple
            && code[right.close + 1..]
                .trim_start()
                .starts_with([';', ',', ')', '}'])
    })
}

fn is_needless_receiver(code: &str, group: &Group) -> bool {
    let after = code[group.close + 1..].trim_start();
    let is_receiver = after.starts_with(['.', '?']) && !after.starts_with("..");
    is_receiver && !group.is_splice && is_chain(code[group.open + 1..group.close].trim())
}

/// Whether an expression is a path with only fields, calls, indexes and `?` after it, which bind as tightly as a method
/// call.
fn is_chain(expression: &str) -> bool {
    if expression.is_empty() || expression.starts_with(|c: char| c.is_ascii_digit()) {
        return false;
    }
    let mut depth = 0;
    let mut generics_depth = 0;
    for (at, c) in expression.char_indices() {
        let (before, rest) = expression.split_at(at);
        match c {
            '(' | '[' => depth += 1,
            ')' | ']' => depth -= 1,
            _ if depth > 0 => {}
            '<' if generics_depth > 0 || before.ends_with("::") => generics_depth += 1,
            '>' if generics_depth > 0 => generics_depth -= 1,
            _ if generics_depth > 0 => {}
            '.' if !rest.starts_with("..") => {}
            '!' if before.ends_with(is_word) => {}
            ':' | '?' => {}
            ' ' | '\n' if rest.trim_start().starts_with('.') => {}
            _ if is_word(c) => {}
            _ => return false,
        }
    }
    true
}

/// Whether the dot at `at` selects the third field of a tuple, or a later one.
fn is_high_tuple_field(code: &str, at: usize) -> bool {
    let after = &code[at + 1..];
    if !after.starts_with(|c: char| c.is_ascii_digit()) {
        return false;
    }
    let index = after.split(|c| !is_word(c)).next().unwrap_or_default();
    if !index.parse::<usize>().is_ok_and(|index| index >= 2) {
        return false;
    }
    let before = code[..at].trim_end();
    let (before_word, word) = before.split_at(before.trim_end_matches(is_word).len());
    if word.starts_with(|c: char| c.is_ascii_digit()) {
        // A number is a float's integer part, unless it is a field itself, as in `pair.0.2`.
        return before_word.ends_with('.') && !before_word.ends_with("..");
    }
    !word.is_empty() || before.ends_with([')', ']', '?'])
}

#[cfg(test)]
mod tests {
    use super::super::source;
    use super::*;

    fn assert_remedies(texts: &[&str], expected: &[&str]) {
        for text in texts {
            let found = find_all(&source::code(text));
            let remedies: Vec<&str> = found.iter().map(|(_, remedy)| *remedy).collect();
            assert_eq!(remedies, expected, "{text}");
        }
    }

    #[test]
    fn a_tuple_is_not_assigned_to_a_tuple() {
        let rejected = [
            "let (a, b) = (x, y);",
            "let (a, mut b): (u8, u8) =\n    (f(1, 2), \"x\");",
            "(self.a, self.b) = (1, 2);",
            "match x { 1 => (a, b) = (1, 2), }",
            "update(|it| (it.a, it.b) = (1, 2));",
        ];
        assert_remedies(&rejected, &[TUPLE_ASSIGNMENT]);
        let accepted = [
            "let (a, b) = f(x, y);",
            "let (a, b) = (self.f)(x, y);",
            "let (a, b) = (x, y).into();",
            "let (Some(a), Some(b)) = (x, y) else { return };",
            "if let (Some(a), Some(b)) = (x, y) && a < b {}",
            "const RANGE: (u8, u8) = (0, 1);",
            "let is_same = (a, b) == (x, y);",
            "match x { (a, b) => (b, a), }",
            "*entry(a, b) = (x, y);",
            "// let (a, b) = (x, y);",
        ];
        assert_remedies(&accepted, &[]);
    }

    #[test]
    fn a_receiver_has_only_the_parentheses_that_it_needs() {
        let rejected = [
            "(self.controller).set(1);",
            "let x = (self.a\n    .b(c + 1)?[0])\n    .d();",
            "if !(all.iter()).any(f) {}",
            "return (a.parse::<Vec<u8>>()).ok();",
            "(format!(\"{a}\")).len()",
            "(f().await)?;",
            "html! { p { ((a.b).c()) } }",
        ];
        assert_remedies(&rejected, &[RECEIVER]);
        let accepted = [
            "f(a).b(c).d::<E>(f).g(); vec!(a).len(); f()(a).b(); (self.f)(a).b();",
            "(a..b).len(); (a..).next(); (..=b).contains(c); ('a'..='z').count(); (a.b)..c;",
            "(a as u64).pow(2); ('a' as u8).max(b); (*a).b(); (&a).b(); (-a).abs(); (!a).then(b);",
            "(a + b).c(); (a < b).then(c); (a != b).then(c); (a, b).cmp(c); (1.5).max(a); ().a();",
            "if (A { b }).c() {} (async { a }).await; (|| a).b();",
            "html! { p { a href=(url) .active { (name) } div.(kind).wide {} } }",
            "macro_rules! m { ($(a)? $(b).*) => { ($a).b() } }",
        ];
        assert_remedies(&accepted, &[]);
    }

    #[test]
    fn tuple_fields_after_the_second_need_names() {
        let rejected = [
            "t.2",
            "t.10.len()",
            "f().3",
            "f()?.2",
            "a[0].2",
            "t.0.2",
            "f()\n    .2",
            "a..t.2",
        ];
        assert_remedies(&rejected, &[TUPLE_FIELD]);
        let accepted = [
            "t.0 + t.1 + t.1.0",
            "0.25 + 1_000.5 + 2.5e3 + 1.5f64 - (0.2)",
            "a..2; 0..2; f()..3; ..2; 0.5..2.5; a..=2",
            "\"TLSv1.2\"",
        ];
        assert_remedies(&accepted, &[]);
    }

    #[test]
    fn only_the_sources_of_shipped_crates_are_checked() {
        let check_at = |path: &str| {
            let file = TextFile {
                path: path.into(),
                text: "\nt.2".into(),
            };
            check(&file, &file.text)
        };
        let path = "crates/storage/log/src/lib.rs";
        assert_eq!(check_at(path), [format!("{path}:2: {TUPLE_FIELD}")]);
        assert_eq!(check_at("crates/storage/log/tests/it/main.rs"), [""; 0]);
        assert_eq!(check_at("dev/sim/src/lib.rs"), [""; 0]);
    }
}
