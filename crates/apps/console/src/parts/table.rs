//! Tables that scroll on narrow screens, and pagination.

use maud::{Markup, html};
use milena_web::Pairs;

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
    html! {
        div.scrolls tabindex="0" {
            table {
                thead { tr { @for (at, column) in columns.iter().enumerate() { th scope="col" class=[class(at)] { (column.0) } } } }
                tbody {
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

/// Links to the previous and next page. The query parameter `from` holds the index of the first row.
pub fn other_pages(query: &Pairs, path: &str, from: usize, found: usize) -> Markup {
    let at = |from: usize| {
        let mut query = query.clone();
        query.0.retain(|(name, _)| name != "from" && name != "done");
        query.0.push(("from".into(), from.to_string()));
        format!("{path}?{}", query.encode())
    };
    html! {
        p {
            @if from > 0 { a rel="prev" href=(at(from.saturating_sub(ROWS_MAX))) { "Previous" } " " }
            @if from.saturating_add(ROWS_MAX) < found { a rel="next" href=(at(from + ROWS_MAX)) { "Next " (ROWS_MAX.min(found - from - ROWS_MAX)) } }
        }
    }
}
