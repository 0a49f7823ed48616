//! The subjects of the schema registry, their versions, and the difference between two versions.

mod compatibility;
pub mod deletion;
pub mod register;

use maud::{Html, html};
use milena_registry::resolver::subject_path;
use milena_schemas::json::Json;
use milena_search::display::pretty_json_within;
use milena_web::{Pairs, path};

use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{
    self, Table, dropdown, empty_state, field, foldable_json, no_matches, number_column, pluralize,
    search_form, text_column, tiles,
};
use crate::schemas::RegistryApi;

pub const LIST_PAGE: Page = Page {
    path: "/schemas",
    name: Some("Schemas"),
    show: |ctx| Box::pin(show_list(ctx)),
};

pub const SUBJECT_PAGE: Page = Page {
    path: "/schemas/{}",
    name: None,
    show: |ctx| Box::pin(show_subject(ctx)),
};

/// Larger schemas are shown as they are stored.
const INDENTED_BYTES_MAX: usize = 256 * 1024;
/// If the changed parts have more pairs of lines than this, they are shown as removed and added in full.
const DIFF_LINE_PAIRS_MAX: usize = 1 << 20;

const JSON_HEADER: &str = "-H 'Content-Type: application/json'";
const TABS: [(&str, &str, Option<&str>); 2] =
    [("", "Versions", None), (register::TAB, "New version", None)];

fn tabs(subject: &str, active: &str) -> Html {
    parts::tabs("This subject", &["schemas", subject], &TABS, active)
}

async fn show_list(ctx: PageContext) -> Result<PageResponse, PageError> {
    let api = match RegistryApi::for_session(&ctx.session) {
        Ok(api) => api,
        Err(error) => {
            let body = empty_state(&error.message, html! {});
            return Ok(PageResponse::Rejected(error.status, "Schemas".into(), body));
        }
    };
    if ctx.form.is_some() {
        return compatibility::set_level(&ctx, &api, None, LIST_PAGE.path).await;
    }
    let all = api.get("/subjects").await?;
    let filter = ctx.field("name").to_lowercase();
    let names = all.items().iter().filter_map(Json::as_str);
    let names: Vec<&str> = names
        .filter(|it| it.to_lowercase().contains(&filter))
        .collect();
    let body = html! {
        div.toolbar {
            (search_form(LIST_PAGE.path, "Search", field("Subject contains", "name", ctx.field("name"), "")))
            span.soft { (pluralize(names.len(), "subject")) }
            a.button href=(register::NEW_SUBJECT_PAGE.path) { "Register a schema" }
        }
        @if !names.is_empty() { (subjects_table(&ctx.query, &api, names).await) }
        @else if !filter.is_empty() { (no_matches("subject", LIST_PAGE.path)) }
        @else {
            (empty_state(
                "There are no subjects that you may describe. Serializers register their schemas when they first produce.",
                html! { a.button href=(register::NEW_SUBJECT_PAGE.path) { "Register the first schema" } },
            ))
        }
        @if let Ok(level) = compatibility::fetch_level(&api, None).await {
            h2 { "Default compatibility" }
            p.soft { "This level applies to subjects that have none of their own." }
            (compatibility::level_form(&ctx, &api, None, &level, LIST_PAGE.path))
        }
    };
    PageResponse::page("Schemas", body)
}

async fn subjects_table(query: &Pairs, api: &RegistryApi, mut names: Vec<&str>) -> Html {
    let columns = [
        text_column("Subject"),
        text_column("Type"),
        number_column("Latest version"),
        number_column("Id"),
        text_column("Compatibility"),
    ];
    let mut table = Table::new(query, &columns);
    let needs_all = table.sorted_by().is_some_and(|it| it != "Subject");
    if !needs_all {
        names = table.select(names, |name| vec![html! { (name) }]);
    }
    let mut rows = Vec::new();
    for name in names {
        rows.push(subject_row(api, name).await);
    }
    if needs_all {
        rows = table.select(rows, Vec::clone);
    }
    table.render(rows.into_iter())
}

async fn subject_row(api: &RegistryApi, subject: &str) -> Vec<Html> {
    let latest = fetch_version(api, subject, "").await.ok();
    let cell = |text: Option<String>| html! { (text.unwrap_or("–".into())) };
    vec![
        html! { a href=(path(&["schemas", subject])) { (subject) } },
        cell(latest.as_ref().map(|it| schema_type(it).to_owned())),
        cell(latest.as_ref().map(|it| json_field(it, "version"))),
        cell(latest.as_ref().map(|it| json_field(it, "id"))),
        cell(compatibility::fetch_level(api, Some(subject)).await.ok()),
    ]
}

async fn show_subject(ctx: PageContext) -> Result<PageResponse, PageError> {
    let api = RegistryApi::for_session(&ctx.session)?;
    let name = &ctx.params[0];
    let page = path(&["schemas", name]);
    if ctx.form.is_some() {
        return compatibility::set_level(&ctx, &api, Some(name), &page).await;
    }
    let version_numbers = api.get(&format!("{}/versions", subject_path(name))).await?;
    let version_numbers: Vec<String> = version_numbers
        .items()
        .iter()
        .rev()
        .map(Json::to_string)
        .collect();
    let options: Vec<(&str, &str)> = version_numbers.iter().map(|it| (&**it, &**it)).collect();
    let selected = fetch_version(&api, name, ctx.field("version")).await?;
    let level = compatibility::fetch_level(&api, Some(name)).await?;
    let text = match ctx.field("against") {
        "" => schema_markup(&selected),
        other => render_diff(
            &schema_with_references(&fetch_version(&api, name, other).await?),
            &schema_with_references(&selected),
        ),
    };
    let fields = html! {
        (dropdown("Version", "version", &options, &json_field(&selected, "version")))
        (dropdown("Compare with", "against", &[&[("", "none")], &options[..]].concat(), ctx.field("against")))
    };
    let body = html! {
        (tabs(name, ""))
        (tiles(&[
            ("Type", html! { (schema_type(&selected)) }),
            ("Version", html! { (json_field(&selected, "version")) }),
            ("Id", html! { (json_field(&selected, "id")) }),
            ("Compatibility", html! { (level) }),
        ]))
        (search_form(&page, "Show", fields))
        div.schema { (text) }
        h2 { "Compatibility" }
        (compatibility::level_form(&ctx, &api, Some(name), &level, &page))
        section.danger { p.action { a.button href=(path(&["schemas", name, "deletion"])) { "Delete" } "Deletes the subject with all its versions." } }
    };
    PageResponse::page(name, body)
}

/// The latest version if `number` is empty.
async fn fetch_version(api: &RegistryApi, subject: &str, number: &str) -> Result<Json, PageError> {
    let number = if number.is_empty() {
        Ok(-1)
    } else {
        number.parse::<i32>()
    };
    let number = number.map_err(|_| PageError::bad_request("The version must be a number."))?;
    api.get(&format!("{}/versions/{number}", subject_path(subject)))
        .await
}

fn json_field(object: &Json, key: &str) -> String {
    object.get(key).map(Json::to_string).unwrap_or_default()
}

fn schema_type(version: &Json) -> &str {
    version.text("schemaType").unwrap_or("AVRO")
}

fn schema_text(version: &Json) -> String {
    let schema = version.text("schema").unwrap_or_default();
    pretty_json_within(schema.as_bytes(), INDENTED_BYTES_MAX).unwrap_or_else(|| schema.into())
}

fn schema_markup(version: &Json) -> Html {
    let schema = version.text("schema").unwrap_or_default();
    match pretty_json_within(schema.as_bytes(), INDENTED_BYTES_MAX) {
        Some(json) => html! { pre { (reference_lines(version)) } (foldable_json(&json)) },
        None => html! { pre { (schema_with_references(version)) } },
    }
}

/// The references and the text of a version.
fn schema_with_references(version: &Json) -> String {
    reference_lines(version) + &schema_text(version)
}

fn reference_lines(version: &Json) -> String {
    let references = version
        .get("references")
        .map(Json::items)
        .unwrap_or_default();
    let mut text = String::new();
    for reference in references {
        text += &format!("// Reference: {reference}\n");
    }
    text
}

fn render_diff(old: &str, new: &str) -> Html {
    let old: Vec<_> = old.lines().collect();
    let new: Vec<_> = new.lines().collect();
    html! {
        pre {
            @for (mark, line) in diff_lines(&old, &new) {
                @match mark {
                    '-' => del { "- " (line) },
                    '+' => ins { "+ " (line) },
                    _ => { "  " (line) },
                }
                "\n"
            }
        }
    }
}

/// Marks each line as kept (a space), removed or added, by the longest common subsequence.
fn diff_lines<'a>(old: &[&'a str], new: &[&'a str]) -> Vec<(char, &'a str)> {
    let common_prefix = old.iter().zip(new).take_while(|(a, b)| a == b).count();
    let from_end = old[common_prefix..]
        .iter()
        .rev()
        .zip(new[common_prefix..].iter().rev());
    let common_suffix = from_end.take_while(|(a, b)| a == b).count();
    let a = &old[common_prefix..old.len() - common_suffix];
    let b = &new[common_prefix..new.len() - common_suffix];
    let mut edits: Vec<_> = old[..common_prefix].iter().map(|it| (' ', *it)).collect();
    let mut i = 0;
    let mut j = 0;
    if a.len().saturating_mul(b.len()) <= DIFF_LINE_PAIRS_MAX {
        let mut lcs_lengths = vec![vec![0u32; b.len() + 1]; a.len() + 1];
        for (x, y) in (0..a.len())
            .rev()
            .flat_map(|x| (0..b.len()).rev().map(move |y| (x, y)))
        {
            let matched = lcs_lengths[x + 1][y + 1] + u32::from(a[x] == b[y]);
            lcs_lengths[x][y] = matched
                .max(lcs_lengths[x + 1][y])
                .max(lcs_lengths[x][y + 1]);
        }
        while i < a.len() && j < b.len() {
            let edit = if a[i] == b[j] {
                (' ', a[i])
            } else if lcs_lengths[i + 1][j] >= lcs_lengths[i][j + 1] {
                ('-', a[i])
            } else {
                ('+', b[j])
            };
            i += usize::from(edit.0 != '+');
            j += usize::from(edit.0 != '-');
            edits.push(edit);
        }
    }
    edits.extend(a[i..].iter().map(|it| ('-', *it)));
    edits.extend(b[j..].iter().map(|it| ('+', *it)));
    edits.extend(old[old.len() - common_suffix..].iter().map(|it| (' ', *it)));
    edits
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_changed_lines_are_marked() {
        let edits = super::diff_lines(&["a", "b", "c", "d", "e"], &["a", "c", "x", "e"]);
        let text: String = edits
            .iter()
            .map(|(mark, line)| format!("{mark}{line}"))
            .collect();
        assert_eq!(text, " a-b c-d+x e");
    }
}
