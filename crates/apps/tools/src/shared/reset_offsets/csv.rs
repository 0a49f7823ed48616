//! Reset plans as CSV: `topic,partition,offset` for a single group, `group,topic,partition,offset` for several.
//!
//! Operators edit an exported plan in a spreadsheet, which saves it with another separator, a header or empty cells.
//! Such files are accepted if they have only one meaning. Any other row is an error and is never skipped, because a
//! skipped row would leave a partition at its old offset. A topic's name cannot contain spaces, so it is trimmed. A
//! group's name can contain any character, so it is not.

use std::collections::BTreeMap;

use csv::{QuoteStyle, ReaderBuilder, WriterBuilder};
use milena_client::consumer::TopicPartition;
use milena_protocol::Str;

use super::Plan;

/// A valid row has two numbers between separators, so a file cannot have different meanings with two of them.
const SEPARATORS: [u8; 3] = *b",;\t";
/// As in Kafka, `--export` prints the messages that begin like this to standard output, so they end up in the file.
const EXPORT_NOTICES: [&str; 5] = [
    "Warn: Partition ",
    "Error: Assignments can only be reset if the group ",
    "Error: No reset plan for group ",
    "Error: One or more topics are not part of the group ",
    "Error: The internal topic ",
];

/// The CSV of plans. The group is left out if there is only one.
pub fn text(plans: &BTreeMap<String, Plan>, single: bool) -> String {
    // Without quotes, this character would be read as the file's byte-order mark.
    let needs_quotes = plans.keys().any(|group| group.starts_with('\u{feff}'));
    let style = if needs_quotes {
        QuoteStyle::Always
    } else {
        QuoteStyle::Necessary
    };
    let mut bytes = Vec::new();
    let mut writer = WriterBuilder::new()
        .quote_style(style)
        .from_writer(&mut bytes);
    for (group, plan) in plans {
        for ((topic, partition), offset) in plan {
            let row: [&str; 4] = [group, topic, &partition.to_string(), &offset.to_string()];
            writer
                .write_record(&row[usize::from(single)..])
                .expect("the rows have the same length");
        }
    }
    drop(writer);
    String::from_utf8(bytes).expect("the values are UTF-8")
}

/// A row that has at least one value that is not blank.
struct Row<'a> {
    /// The row as it was written, without its line end.
    text: &'a str,
    /// The number of bytes before the row.
    position: usize,
    /// The values without their quotes. Blank values at the end are omitted.
    values: Vec<String>,
    has_trailing_separator: bool,
}

fn read_rows(text: &str, separator: u8) -> Vec<Row<'_>> {
    let mut reader = ReaderBuilder::new()
        .delimiter(separator)
        .has_headers(false)
        .flexible(true)
        .from_reader(text.as_bytes());
    let mut record = csv::StringRecord::new();
    let mut rows = Vec::new();
    let mut end = 0;
    while reader.read_record(&mut record).expect("the text is UTF-8") {
        let position = std::mem::replace(&mut end, reader.position().byte() as usize);
        let mut values = Vec::from_iter(record.iter().map(str::to_owned));
        if let Some(last) = values.iter().rposition(|value| !value.trim().is_empty()) {
            values.truncate(last + 1);
            rows.push(Row {
                text: text[position..end].trim_matches(['\r', '\n']),
                position,
                has_trailing_separator: values.len() < record.len(),
                values,
            });
        }
    }
    rows
}

/// Parses plans by group. Rows without a group belong to `single`.
pub fn parse(text: &str, single: Option<&str>) -> Result<BTreeMap<String, Plan>, String> {
    let mut invalid_rows = Vec::new();
    for separator in SEPARATORS {
        let mut rows = read_rows(text, separator);
        // A first line such as `sep=;` selects the separator in Excel.
        let hint = format!("sep={}", char::from(separator));
        if rows
            .first()
            .is_some_and(|row| row.text.trim_matches('"').eq_ignore_ascii_case(&hint))
        {
            rows.remove(0);
        }

        match parse_rows(rows, single) {
            Ok(plans) => return Ok(plans),
            Err(row) => invalid_rows.push(row),
        }
    }

    // The file's own separator is the one with which most of it could be read.
    let furthest = invalid_rows.iter().max_by_key(|row| row.position);
    let line = furthest
        .and_then(|row| row.text.lines().next())
        .unwrap_or("");
    let columns = match single {
        Some(_) => "topic,partition,offset or group,topic,partition,offset",
        None => "group,topic,partition,offset",
    };
    Err(format!("The line {line:?} is not of the form {columns}"))
}

/// The error is the first invalid row.
fn parse_rows<'a>(
    rows: Vec<Row<'a>>,
    single: Option<&str>,
) -> Result<BTreeMap<String, Plan>, Row<'a>> {
    let has_groups = rows
        .iter()
        .any(|row| row.values.len() == Columns::WITH_GROUP.count());
    let mut header = None;
    let mut plans: BTreeMap<String, Plan> = BTreeMap::new();
    for row in rows {
        if let Some(named) = Columns::from_header(&row) {
            header = Some(named);
            continue;
        }

        let columns = header.unwrap_or_else(|| Columns::without_header(&row, has_groups));
        match columns.read(&row, single) {
            Some((group, partition, offset)) => {
                plans.entry(group).or_default().insert(partition, offset);
            }
            None if EXPORT_NOTICES
                .iter()
                .any(|notice| row.values[0].starts_with(notice)) => {}
            None => return Err(row),
        }
    }
    Ok(plans)
}

/// The index of each column.
#[derive(Clone, Copy)]
struct Columns {
    group: Option<usize>,
    topic: usize,
    partition: usize,
    offset: usize,
}

impl Columns {
    const WITH_GROUP: Columns = Columns {
        group: Some(0),
        topic: 1,
        partition: 2,
        offset: 3,
    };
    const WITHOUT_GROUP: Columns = Columns {
        group: None,
        topic: 0,
        partition: 1,
        offset: 2,
    };

    fn count(self) -> usize {
        if self.group.is_some() { 4 } else { 3 }
    }

    /// `None` unless the row names every column once, and nothing else. Case and punctuation are ignored.
    fn from_header(row: &Row<'_>) -> Option<Columns> {
        let find = |names: &[&str]| {
            row.values.iter().position(|value| {
                let mut name = value.to_lowercase();
                name.retain(char::is_alphanumeric);
                names.contains(&name.as_str())
            })
        };
        let columns = Columns {
            topic: find(&["topic", "topicname"])?,
            partition: find(&["partition"])?,
            offset: find(&["offset", "newoffset"])?,
            group: find(&["group", "groupid", "consumergroup"]),
        };
        (columns.count() == row.values.len()).then_some(columns)
    }

    /// If other rows have a group, a trailing separator after three values can mean that the offset is missing.
    fn without_header(row: &Row<'_>, file_has_groups: bool) -> Columns {
        let may_lack_offset = file_has_groups && row.has_trailing_separator;
        if row.values.len() == Columns::WITHOUT_GROUP.count() && !may_lack_offset {
            Columns::WITHOUT_GROUP
        } else {
            Columns::WITH_GROUP
        }
    }

    /// Returns the row's group, partition and offset, or `None` if it is invalid.
    fn read(self, row: &Row<'_>, single: Option<&str>) -> Option<(String, TopicPartition, i64)> {
        let values = &row.values;
        if values.len() != self.count() || values[self.topic].trim().is_empty() {
            return None;
        }

        let group = self.group.map(|index| values[index].as_str()).or(single)?;
        let mut cells = [self.topic, self.partition, self.offset]
            .map(|index| values[index].trim())
            .into_iter();
        if !cells.all(|cell| is_spelled_in(cell, row.text))
            || self.group.is_some() && !is_spelled_in(group, row.text)
        {
            return None;
        }
        let topic = Str::copy(values[self.topic].trim());
        let partition = values[self.partition].trim().parse().ok()?;
        let offset = values[self.offset].trim().parse().ok()?;
        Some((group.to_owned(), (topic, partition), offset))
    }
}

/// The reader accepts misplaced quotes. They would change an offset, or give the row to another group, which skips it.
fn is_spelled_in(value: &str, row: &str) -> bool {
    let is_plain = !value.contains(['"', '\r', '\n']);
    is_plain && row.contains(value) || row.contains(&format!("\"{}\"", value.replace('"', "\"\"")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plans(group: &str) -> BTreeMap<String, Plan> {
        let plan = Plan::from([(("a".into(), 0), 5), (("b".into(), 12), 7)]);
        BTreeMap::from([(group.to_owned(), plan)])
    }

    #[test]
    fn files_are_read_as_spreadsheets_save_them() {
        for file in [
            "a;0;5\r\nb;12;7\r\n",
            "a\t0\t5\rb\t12\t7\r",
            "a,0,5,\n,,,\nb,12,7,,\n , ,\n",
            ";;\n a ; 0 ; 5\n\"b\" ;\"12\";7",
            "topic,partition,offset\na,0,5\nb,12,7",
            "GROUP;TOPIC;PARTITION;NEW-OFFSET;\ng;a;0;5;\ng;b;12;7;",
            "sep=;\r\na;0;5\r\nb;12;7\r\n",
            "\"SEP=,\"\ntopic,partition,offset\na,0,5\nb,12,7",
            "sep=\t\na\t0\t5\nb\t12\t7",
            "Topic,Offset,Partition\na,5,0\nb,7,12",
            "\nWarn: Partition 0 from topic a is empty. Falling back to latest known offset.\na,0,5\nb,12,7\n\n",
        ] {
            assert_eq!(parse(file, Some("g")), Ok(plans("g")), "{file:?}");
        }
    }

    #[test]
    fn a_doubtful_row_is_named_and_never_skipped() {
        for (before, row) in [
            ("", "a,zero,five"),
            ("", "team,topic,partition,offset"),
            ("", "\"g,a,0,5"),
            ("g,b,1,2\n", "\"g\" ,a,0,5"),
            ("g,b,1,2\n", " \"g\",a,0,5"),
            ("", "a,0,\"5\"6"),
            ("", "g, \"a\", 0, 5"),
            ("", "\"g,a,0,5\n\"g,b,1,2"),
            ("", "\"g,a,0,5\n\"h\",b,1,2"),
            ("a;0;5\n", "b;1;1.234"),
            ("a;0;5\n", "b;1;1,23E+11"),
            ("a;0;5\n", ";1;5"),
            ("a;0;5\n", "b,1,5"),
            ("sep=;\n", "a,0,5"),
            ("a;0;5\n", "sep=;"),
            ("g,7,0,5\n", "g,7,1,"),
            ("group,topic,partition,offset\n", "a,0,5"),
        ] {
            let error = parse(&format!("{before}{row}\n"), Some("g")).unwrap_err();
            let line = row.lines().next().unwrap();
            assert!(error.starts_with(&format!("The line {line:?} ")), "{error}");
        }
    }

    #[test]
    fn every_export_is_imported_with_the_exact_group() {
        let parts = [
            "",
            " ",
            ",",
            ";",
            "\t",
            "\"",
            "\r",
            "\n",
            "\u{feff}",
            "ä",
            "\0",
            "group",
            "sep=",
            EXPORT_NOTICES[0],
        ];
        for first in parts {
            for second in parts {
                let exported = plans(&format!("{first}{second}"));
                let file = milena_config::settings_text(text(&exported, false).as_bytes()).unwrap();
                assert_eq!(parse(&file, None), Ok(exported), "{file:?}");
            }
        }
    }
}
