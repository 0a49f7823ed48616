//! Colors JSON, and makes its objects and arrays foldable. Neither changes its text, and neither needs a script.

use maud::{Html, html};

/// Colors the names, strings and other values of JSON text, which may be truncated.
pub fn colored_json(text: &str) -> Html {
    let mut rest = text;
    let tokens = std::iter::from_fn(|| {
        let (class, length) = first_token(rest)?;
        let (token, after) = rest.split_at(length);
        rest = after;
        Some((class, token))
    });
    html! {
        @for (class, token) in tokens {
            @if let Some(class) = class { span class=(class) { (token) } } @else { (token) }
        }
    }
}

/// The style class and the length of the token at the start of the text.
fn first_token(text: &str) -> Option<(Option<&'static str>, usize)> {
    let is_punctuation = |c: char| "{}[],:".contains(c) || c.is_whitespace();
    let first = text.chars().next()?;
    if first == '"' {
        let length = string_length(text);
        let is_name = text[length..].trim_start().starts_with(':');
        return Some((Some(if is_name { "name" } else { "string" }), length));
    }
    let end = text.find(|c| c == '"' || is_punctuation(c) != is_punctuation(first));
    let class = (!is_punctuation(first)).then_some("literal");
    Some((class, end.unwrap_or(text.len())))
}

/// The length of the string at the start of the text, with its quotation marks.
fn string_length(text: &str) -> usize {
    let mut is_escaped = false;
    for (index, byte) in text.bytes().enumerate().skip(1) {
        if byte == b'"' && !is_escaped {
            return index + 1;
        }
        is_escaped = !is_escaped && byte == b'\\';
    }
    text.len()
}

/// `indented` must be valid JSON with one member or item on each line.
pub fn foldable_json(indented: &str) -> Html {
    html! { div.json { (lines_until_closed(&mut indented.lines())) } }
}

/// The lines up to the end of the current object or array. The JSON parser has limited their depth.
fn lines_until_closed(lines: &mut std::str::Lines<'_>) -> Html {
    let mut parts = Vec::new();
    while let Some(line) = lines.next() {
        if line.ends_with(['{', '[']) {
            parts.push(html! {
                details.array[line.ends_with('[')] open {
                    summary { (colored_json(line)) }
                    (lines_until_closed(lines))
                }
            });
            continue;
        }
        parts.push(html! { div { (colored_json(line)) } });
        if line.trim_start().starts_with(['}', ']']) {
            break;
        }
    }
    html! { @for part in parts { (part) } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_colored_and_escaped() {
        let colored = colored_json(r#"{"a\":" :[-1e3,"<é\\"],"cut"#).into_string();
        assert_eq!(
            colored.replace("&quot;", "'"),
            r#"{<span class="name">'a\':'</span> :[<span class="literal">-1e3</span>,"#.to_owned()
                + r#"<span class="string">'&lt;é\\'</span>],<span class="string">'cut</span>"#
        );
    }

    #[test]
    fn each_container_with_content_folds_up_to_its_closing_line() {
        let folded = foldable_json("[\n  {},\n  [\n    []\n  ],\n  {}\n]").into_string();
        let details = r#"<details class="array" open>"#;
        assert_eq!(
            folded,
            format!(
                "<div class=\"json\">{details}<summary>[</summary><div>  {{}},</div>{details}<summary>  [</summary>\
                 <div>    []</div><div>  ],</div></details><div>  {{}}</div><div>]</div></details></div>"
            )
        );
    }
}
