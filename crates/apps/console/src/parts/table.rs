//! Tables and pagination. On narrow screens, the style sheet shows each row as a card with labeled values.

use maud::{Html, html};
use milena_web::Pairs;

use super::format_count;

/// Rows on one page of a long table.
pub const ROWS_PER_PAGE: usize = 100;

pub struct Column {
    heading: &'static str,
    is_numeric: bool,
}

pub fn text_column(heading: &'static str) -> Column {
    Column {
        heading,
        is_numeric: false,
    }
}

/// A right-aligned column for numbers.
pub fn number_column(heading: &'static str) -> Column {
    Column {
        heading,
        is_numeric: true,
    }
}

/// A table whose first column names the row.
pub fn table(columns: &[Column], rows: impl IntoIterator<Item = Vec<Html>>) -> Html {
    let class = |index: usize| {
        columns
            .get(index)
            .filter(|column| column.is_numeric)
            .map(|_| "number")
    };
    let label = |index: usize| columns.get(index).map(|column| column.heading);
    let mut rows = rows.into_iter().peekable();
    html! {
        div.scrolls tabindex="0" {
            table {
                thead { tr { @for (index, column) in columns.iter().enumerate() { th scope="col" class=[class(index)] { (column.heading) } } } }
                tbody {
                    @if rows.peek().is_none() { tr { td.none colspan=(columns.len()) { "None" } } }
                    @for row in rows {
                        tr {
                            @for (index, cell) in row.into_iter().enumerate() {
                                @if index == 0 { th scope="row" class=[class(index)] data-label=[label(index)] { (cell) } }
                                @else { td class=[class(index)] data-label=[label(index)] { (cell) } }
                            }
                        }
                    }
                }
            }
        }
    }
}

/// Links to the previous and next page. The query parameter `start` holds the index of the first row. `path` may
/// end in a fragment.
pub fn pagination(query: &Pairs, path: &str, start: usize, total: usize) -> Html {
    let (path, fragment) = path.split_at(path.find('#').unwrap_or(path.len()));
    let link_to = |start: usize| {
        let mut query = query.clone();
        query.0.retain(|(name, _)| name != "from" && name != "done");
        query.0.push(("from".into(), start.to_string()));
        format!("{path}?{}{fragment}", query.encode())
    };
    let end = start.saturating_add(ROWS_PER_PAGE).min(total);
    html! {
        @if start > 0 || end < total {
            p.pages {
                @if start < end { span.soft { (format_count(start as i64 + 1)) "–" (format_count(end as i64)) " of " (format_count(total as i64)) } }
                @if start > 0 { a.button rel="prev" href=(link_to(start.min(total).saturating_sub(ROWS_PER_PAGE))) { "Previous" } }
                @if end < total { a.button rel="next" href=(link_to(end)) { "Next " (ROWS_PER_PAGE.min(total - end)) } }
            }
        }
    }
}
