//! Tables with left-aligned columns that are separated by a space, as Kafka's group tools print them.

use std::fmt::{Display, Write as _};

/// A table that is built column by column. Each column has a function that returns the cell of a row.
pub struct Table<'a, Row> {
    rows: &'a [Row],
    /// Measures the cells of a fitted column.
    length: fn(&str) -> usize,
    columns: Vec<Column>,
}

struct Column {
    width: usize,
    /// The header, then one cell for each row.
    cells: Vec<String>,
}

impl<'a, Row> Table<'a, Row> {
    /// A table whose fitted columns are measured in bytes.
    pub fn new(rows: &'a [Row]) -> Self {
        Table {
            rows,
            length: str::len,
            columns: Vec::new(),
        }
    }

    /// A table whose fitted columns are measured in characters.
    pub fn by_chars(rows: &'a [Row]) -> Self {
        Table {
            length: |cell| cell.chars().count(),
            ..Table::new(rows)
        }
    }

    /// Adds a column of this width. A longer cell shifts the rest of its line.
    pub fn fixed<T: Display>(&mut self, header: &str, width: usize, cell: impl Fn(&'a Row) -> T) {
        let cells = self.cells(header, &|row| cell(row).to_string());
        self.columns.push(Column { width, cells });
    }

    /// Adds a column that grows to fit its longest cell.
    pub fn fitted<T: Display>(
        &mut self,
        header: &str,
        width_min: usize,
        cell: impl Fn(&'a Row) -> T,
    ) {
        let cells = self.cells(header, &|row| cell(row).to_string());
        let width = longest(&cells, self.length).max(width_min);
        self.columns.push(Column { width, cells });
    }

    fn cells(&self, header: &str, cell: &dyn Fn(&'a Row) -> String) -> Vec<String> {
        let mut cells = vec![header.to_owned()];
        cells.extend(self.rows.iter().map(cell));
        cells
    }

    /// The header and the rows. The last column is not padded.
    pub fn text(mut self) -> String {
        self.columns.last_mut().expect("a table has columns").width = 0;
        self.padded_text()
    }

    /// Like [`Table::text`], but the last column is padded too.
    pub fn padded_text(self) -> String {
        render(&self.columns, self.rows.len())
    }
}

fn longest(cells: &[String], length: fn(&str) -> usize) -> usize {
    cells.iter().map(|cell| length(cell)).fold(0, usize::max)
}

fn render(columns: &[Column], rows: usize) -> String {
    let mut text = String::new();
    for line in 0..=rows {
        for Column { width, cells } in columns {
            let _ = write!(text, "{:<width$} ", cells[line]);
        }
        text.pop();
        text.push('\n');
    }
    text
}

/// The cell of an optional value.
pub fn or_dash(value: Option<impl Display>) -> String {
    value.map_or("-".into(), |value| value.to_string())
}
