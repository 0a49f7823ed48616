//! Tables that scroll on a phone, and continue on other pages.

use maud::{Markup, html};
use milena_web::Pairs;

/// Rows on one page of a long table.
pub const ROWS_MAX: usize = 100;

/// A column's head, and whether it has numbers.
pub struct Column(&'static str, bool);

pub fn left(head: &'static str) -> Column {
    Column(head, false)
}

/// Numbers stand at the right.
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

/// Links to the rows before and after these. The page finds the first row's number in its field `from`.
pub fn other_pages(query: &Pairs, path: &str, from: usize, found: usize) -> Markup {
    let at = |from: usize| {
        let mut query = query.clone();
        query.0.retain(|(name, _)| name != "from" && name != "done");
        query.0.push(("from".into(), from.to_string()));
        format!("{path}?{}", query.encode())
    };
    html! {
        p {
            @if from > 0 { a rel="prev" href=(at(from.saturating_sub(ROWS_MAX))) { "Back" } " " }
            @if from.saturating_add(ROWS_MAX) < found { a rel="next" href=(at(from + ROWS_MAX)) { "The next " (ROWS_MAX.min(found - from - ROWS_MAX)) } }
        }
    }
}
