//! Tables that can be sorted by any column, over all their pages. On narrow screens, the style sheet shows each row as a
//! card with labeled values.
//!
//! Rows are compared by what their cells show, so a column needs no sort key of its own. The query holds the state of one
//! table: `table` names it, `sort` and `order` choose the column, and `from` is the index of the first row.

use std::cmp::Ordering;

use maud::{Html, html};
use milena_config::units::leading_amount;
use milena_web::Pairs;

use super::{format_count, pluralize};

const ROWS_PER_PAGE: usize = 100;
/// The parameters that a table's links replace or drop.
const PARAMETERS: [&str; 6] = ["table", "sort", "order", "from", "done", "refresh"];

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

/// A table whose first column names the row, for rows that need no further requests.
pub fn table<T>(
    query: &Pairs,
    columns: &[Column],
    items: impl IntoIterator<Item = T>,
    row: impl Fn(&T) -> Vec<Html>,
) -> Html {
    let mut table = Table::new(query, columns);
    let shown = table.select(items, &row);
    table.render(shown.iter().map(row))
}

/// A page first selects the items to show, can then look up their details, and finally renders them.
pub struct Table<'a> {
    query: &'a Pairs,
    columns: &'a [Column],
    id: String,
    /// The index of the column, and whether the order is descending. Without it, the items keep their order.
    order: Option<(usize, bool)>,
    start: usize,
    rows_max: usize,
    total: usize,
    /// The number of rows without a value in the sorted column.
    unknown: usize,
}

#[derive(PartialEq, PartialOrd)]
enum SortKey {
    Amount(f64),
    Text(String),
}

impl SortKey {
    fn of(cell: Html) -> Option<SortKey> {
        let markup = cell.into_string();
        let texts = markup
            .split('<')
            .map(|part| part.split_once('>').map_or(part, |(_, text)| text));
        match texts.collect::<String>().trim() {
            "" | "–" => None,
            text => Some(
                leading_amount(text)
                    .map_or_else(|| SortKey::Text(text.to_lowercase()), SortKey::Amount),
            ),
        }
    }
}

/// `Records (at most)` becomes `records-at-most`.
fn slug(heading: &str) -> String {
    let words = heading.split(|c: char| !c.is_ascii_alphanumeric());
    Vec::from_iter(words.filter(|word| !word.is_empty()))
        .join("-")
        .to_lowercase()
}

impl<'a> Table<'a> {
    pub fn new(query: &'a Pairs, columns: &'a [Column]) -> Table<'a> {
        let ends = columns.first().into_iter().chain(columns.last());
        let id = slug(&Vec::from_iter(ends.map(|column| column.heading)).join(" ")) + "-table";
        let parameter = |name| {
            query
                .get(name)
                .filter(|_| query.get("table").is_none_or(|it| it == id))
        };
        let sorted = parameter("sort")
            .and_then(|name| columns.iter().position(|it| slug(it.heading) == name));
        let is_descending = |index: usize| {
            parameter("order").map_or(columns[index].is_numeric, |it| it == "descending")
        };
        Table {
            order: sorted.map(|index| (index, is_descending(index))),
            start: parameter("from")
                .and_then(|it| it.parse().ok())
                .unwrap_or(0),
            query,
            columns,
            id,
            rows_max: ROWS_PER_PAGE,
            total: 0,
            unknown: 0,
        }
    }

    /// Shows all rows at once, so that the browser can search them.
    pub fn without_pages(self) -> Table<'a> {
        Table {
            rows_max: usize::MAX,
            ..self
        }
    }

    /// The heading of the sorted column, whose cells [`Table::select`] needs for all items.
    pub fn sorted_by(&self) -> Option<&'static str> {
        self.order.map(|(index, _)| self.columns[index].heading)
    }

    /// Sorts the items, and returns those of the current page.
    pub fn select<T>(
        &mut self,
        items: impl IntoIterator<Item = T>,
        row: impl Fn(&T) -> Vec<Html>,
    ) -> Vec<T> {
        let key = |item: &T| {
            let (index, _) = self.order?;
            SortKey::of(row(item).into_iter().nth(index)?)
        };
        let mut keyed = Vec::from_iter(items.into_iter().map(|item| (key(&item), item)));
        self.total = keyed.len();
        if let Some((_, is_descending)) = self.order {
            self.unknown = keyed.iter().filter(|(key, _)| key.is_none()).count();
            keyed.sort_by(|(a, _), (b, _)| match (a, b) {
                (Some(_), Some(_)) if is_descending => b.partial_cmp(a).unwrap_or(Ordering::Equal),
                (Some(_), Some(_)) => a.partial_cmp(b).unwrap_or(Ordering::Equal),
                _ => a.is_none().cmp(&b.is_none()),
            });
        }
        keyed
            .into_iter()
            .skip(self.start)
            .take(self.rows_max)
            .map(|(_, item)| item)
            .collect()
    }

    pub fn render(&self, rows: impl Iterator<Item = Vec<Html>>) -> Html {
        let class = |index: usize| {
            self.columns
                .get(index)
                .filter(|column| column.is_numeric)
                .map(|_| "number")
        };
        let label = |index: usize| self.columns.get(index).map(|column| column.heading);
        html! {
            div.scrolls id=(self.id) tabindex="0" {
                table.sortable[self.total > 1] {
                    thead { tr { @for index in 0..self.columns.len() { (self.heading(index, class(index))) } } }
                    tbody {
                        @if self.start >= self.total { tr { td.none colspan=(self.columns.len()) { "None" } } }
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
            (self.pagination())
        }
    }

    fn heading(&self, index: usize, class: Option<&str>) -> Html {
        let column = &self.columns[index];
        let current = self
            .order
            .filter(|(sorted, _)| *sorted == index)
            .map(|(_, is_descending)| is_descending);
        let next = current.map_or(column.is_numeric, |is_descending| !is_descending);
        html! {
            th scope="col" class=[class] aria-sort=[current.map(order_name)] {
                @if column.heading.is_empty() { span.unseen { "Actions" } }
                @else if self.total > 1 { a href=(self.link(Some((index, next)), 0)) { (column.heading) } }
                @else { (column.heading) }
            }
        }
    }

    fn link(&self, order: Option<(usize, bool)>, start: usize) -> String {
        let mut query = self.query.clone();
        query
            .0
            .retain(|(name, _)| !PARAMETERS.contains(&name.as_str()));
        query.0.push(("table".into(), self.id.clone()));
        if let Some((index, is_descending)) = order {
            query
                .0
                .push(("sort".into(), slug(self.columns[index].heading)));
            query
                .0
                .push(("order".into(), order_name(is_descending).into()));
        }
        if start > 0 {
            query.0.push(("from".into(), start.to_string()));
        }
        format!("?{}#{}", query.encode(), self.id)
    }

    fn pagination(&self) -> Html {
        let Table {
            start,
            total,
            rows_max,
            order,
            ..
        } = *self;
        let end = start.saturating_add(rows_max).min(total);
        html! {
            @if start > 0 || end < total {
                p.pages {
                    @if self.unknown > 0 { span.soft { "Sorted last, without a value: " (pluralize(self.unknown, "row")) "." } }
                    @if start < end { span.soft { (format_count(start as i64 + 1)) "–" (format_count(end as i64)) " of " (format_count(total as i64)) } }
                    @if start > 0 { a.button rel="prev" href=(self.link(order, start.min(total).saturating_sub(rows_max))) { "Previous" } }
                    @if end < total { a.button rel="next" href=(self.link(order, end)) { "Next " (rows_max.min(total - end)) } }
                }
            }
        }
    }
}

fn order_name(is_descending: bool) -> &'static str {
    if is_descending {
        "descending"
    } else {
        "ascending"
    }
}
