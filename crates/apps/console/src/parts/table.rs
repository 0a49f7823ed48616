//! Tables that scroll on narrow screens, and pagination.

use maud::{Markup, html};
use milena_web::Pairs;

use super::count;

/// Rows on one page of a long table.
pub const ROWS_MAX: usize = 100;

/// A column's heading, and whether it is numeric.
pub struct Column(&'static str, bool);

pub fn left(head: &'static str) -> Column {
    Column(head, false)
}

/// A right-aligned column for numbers.
pub fn right(head: &'static str) -> Column {
    Column(head, true)
}

/// A table whose first column names the row.
pub fn table(columns: &[Column], rows: impl IntoIterator<Item = Vec<Markup>>) -> Markup {
    let class = |at: usize| columns.get(at).filter(|column| column.1).map(|_| "number");
    let mut rows = rows.into_iter().peekable();
    html! {
        div.scrolls tabindex="0" {
            table {
                thead { tr { @for (at, column) in columns.iter().enumerate() { th scope="col" class=[class(at)] { (column.0) } } } }
                tbody {
                    @if rows.peek().is_none() { tr { td.none colspan=(columns.len()) { "None" } } }
                    @for row in rows {
                        tr {
                            @for (at, cell) in row.into_iter().enumerate() {
                                @if at == 0 { th scope="row" class=[class(at)] { (cell) } }
                                @else { td class=[class(at)] { (cell) } }
                            }
                        }
                    }
                }
            }
        }
    }
}

/// Links to the previous and next page. The query parameter `from` holds the index of the first row. `path` may
/// end in a fragment.
pub fn other_pages(query: &Pairs, path: &str, from: usize, found: usize) -> Markup {
    let (path, fragment) = path.split_at(path.find('#').unwrap_or(path.len()));
    let at = |from: usize| {
        let mut query = query.clone();
        query.0.retain(|(name, _)| name != "from" && name != "done");
        query.0.push(("from".into(), from.to_string()));
        format!("{path}?{}{fragment}", query.encode())
    };
    let end = from.saturating_add(ROWS_MAX).min(found);
    html! {
        @if from > 0 || end < found {
            p.pages {
                @if from < end { span.soft { (count(from as i64 + 1)) "–" (count(end as i64)) " of " (count(found as i64)) } }
                @if from > 0 { a.button rel="prev" href=(at(from.min(found).saturating_sub(ROWS_MAX))) { "Previous" } }
                @if end < found { a.button rel="next" href=(at(end)) { "Next " (ROWS_MAX.min(found - end)) } }
            }
        }
    }
}
