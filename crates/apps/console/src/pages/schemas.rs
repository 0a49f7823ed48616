//! The subjects of the schema registry, their versions, and the difference between two versions.

use maud::{Markup, html};
use milena_registry::resolver::{Resolver, subject_path};
use milena_schemas::json::Json;
use milena_web::path;

use super::records::render::indented_within;
use crate::parts::{ROWS_MAX, choice, field, left, other_pages, search, table};
use crate::schemas::{required, trouble};
use crate::trouble::Trouble;
use crate::visit::{Page, Shown, Visit};

pub const LIST: Page = Page {
    path: "/schemas",
    name: Some("Schemas"),
    show: |visit| Box::pin(list(visit)),
};

pub const SUBJECT: Page = Page {
    path: "/schemas/{}",
    name: None,
    show: |visit| Box::pin(subject(visit)),
};

/// Larger schemas are shown as they are stored.
const INDENTED_BYTES_MAX: usize = 256 * 1024;
/// If the changed parts have more pairs of lines than this, they are shown as removed and added in full.
const PAIRS_MAX: usize = 1 << 20;

async fn list(visit: Visit) -> Result<Shown, Trouble> {
    let all = required(&visit.session)?
        .get("/subjects".into())
        .await
        .map_err(trouble)?;
    let wanted = visit.field("name").to_lowercase();
    let names = all.items().iter().filter_map(Json::as_str);
    let names: Vec<&str> = names
        .filter(|it| it.to_lowercase().contains(&wanted))
        .collect();
    let from = visit.field("from").parse().unwrap_or(0);
    let row = |name: &&str| vec![html! { a href=(path(&["schemas", name])) { (name) } }];
    let body = html! {
        (search(LIST.path, "Search", field("Subject contains", "name", visit.field("name"), "")))
        @if names.is_empty() { p { "No subjects were found." } }
        @else { (table(&[left("Subject")], names.iter().skip(from).take(ROWS_MAX).map(row))) }
        (other_pages(&visit.query, LIST.path, from, names.len()))
    };
    Shown::page("Schemas", body)
}

async fn subject(visit: Visit) -> Result<Shown, Trouble> {
    let (registry, name) = (required(&visit.session)?, &visit.names[0]);
    let numbers = registry
        .get(format!("{}/versions", subject_path(name)))
        .await
        .map_err(trouble)?;
    let numbers: Vec<String> = numbers.items().iter().rev().map(Json::to_string).collect();
    let options: Vec<(&str, &str)> = numbers.iter().map(|it| (&**it, &**it)).collect();
    let shown = version(&registry, name, visit.field("version")).await?;
    let member = |key| shown.get(key).map(Json::to_string).unwrap_or_default();
    let text = match visit.field("against") {
        "" => html! { (lines(&shown)) },
        other => difference(
            &lines(&version(&registry, name, other).await?),
            &lines(&shown),
        ),
    };
    let fields = html! {
        (choice("Version", "version", &options, &member("version")))
        (choice("Compare with", "against", &[&[("", "none")], &options[..]].concat(), visit.field("against")))
    };
    let body = html! {
        (search(&path(&["schemas", name]), "Show", fields))
        p { "Version " (member("version")) " is the " (shown.text("schemaType").unwrap_or("AVRO")) " schema with id " (member("id")) "." }
        pre { (text) }
    };
    Shown::page(name, body)
}

async fn version(registry: &Resolver, subject: &str, number: &str) -> Result<Json, Trouble> {
    let number = if number.is_empty() {
        Ok(-1)
    } else {
        number.parse::<i32>()
    };
    let number = number.map_err(|_| Trouble::wrong("The version must be a number."))?;
    let target = format!("{}/versions/{number}", subject_path(subject));
    registry.get(target).await.map_err(trouble)
}

/// The references and the text of a version.
fn lines(version: &Json) -> String {
    let references = version
        .get("references")
        .map(Json::items)
        .unwrap_or_default();
    let mut text = String::new();
    for reference in references {
        text += &format!("// Reference: {reference}\n");
    }
    let schema = version.text("schema").unwrap_or_default();
    text + &indented_within(schema.as_bytes(), INDENTED_BYTES_MAX).unwrap_or_else(|| schema.into())
}

fn difference(old: &str, new: &str) -> Markup {
    let (old, new): (Vec<_>, Vec<_>) = (old.lines().collect(), new.lines().collect());
    html! {
        @for (mark, line) in edits(&old, &new) {
            @match mark {
                '-' => del { "- " (line) },
                '+' => ins { "+ " (line) },
                _ => { "  " (line) },
            }
            "\n"
        }
    }
}

/// Marks each line as kept (a space), removed or added, by the longest common subsequence.
fn edits<'a>(old: &[&'a str], new: &[&'a str]) -> Vec<(char, &'a str)> {
    let head = old.iter().zip(new).take_while(|(a, b)| a == b).count();
    let from_end = old[head..].iter().rev().zip(new[head..].iter().rev());
    let tail = from_end.take_while(|(a, b)| a == b).count();
    let (a, b) = (&old[head..old.len() - tail], &new[head..new.len() - tail]);
    let mut edits: Vec<_> = old[..head].iter().map(|it| (' ', *it)).collect();
    let (mut i, mut j) = (0, 0);
    if a.len().saturating_mul(b.len()) <= PAIRS_MAX {
        let mut common = vec![vec![0u32; b.len() + 1]; a.len() + 1];
        for (x, y) in (0..a.len())
            .rev()
            .flat_map(|x| (0..b.len()).rev().map(move |y| (x, y)))
        {
            let matched = common[x + 1][y + 1] + u32::from(a[x] == b[y]);
            common[x][y] = matched.max(common[x + 1][y]).max(common[x][y + 1]);
        }
        while i < a.len() && j < b.len() {
            let edit = if a[i] == b[j] {
                (' ', a[i])
            } else if common[i + 1][j] >= common[i][j + 1] {
                ('-', a[i])
            } else {
                ('+', b[j])
            };
            (i, j) = (
                i + usize::from(edit.0 != '+'),
                j + usize::from(edit.0 != '-'),
            );
            edits.push(edit);
        }
    }
    edits.extend(a[i..].iter().map(|it| ('-', *it)));
    edits.extend(b[j..].iter().map(|it| ('+', *it)));
    edits.extend(old[old.len() - tail..].iter().map(|it| (' ', *it)));
    edits
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_changed_lines_are_marked() {
        let edits = super::edits(&["a", "b", "c", "d", "e"], &["a", "c", "x", "e"]);
        let text: String = edits
            .iter()
            .map(|(mark, line)| format!("{mark}{line}"))
            .collect();
        assert_eq!(text, " a-b c-d+x e");
    }
}
