//! The form of a record search, and the query that its fields describe.

use std::collections::BTreeMap;
use std::str::FromStr;

use maud::{Html, html};
use milena_client::now_millis;
use milena_protocol::Str;
use milena_search::display::Format;
use milena_search::{Filter, IntegerParts, Order, Query, SearchText, Start, times};

use crate::page::PageContext;
use crate::page_error::PageError;
use crate::parts::{checkbox, dropdown, field, plain_number, time_field};

const START_POSITIONS: [(&str, &str); 5] = [
    ("newest", "Newest"),
    ("oldest", "Oldest"),
    ("offset", "Offset"),
    ("time", "Time"),
    ("live", "Live"),
];
const FORMATS: [(&str, &str); 4] = [
    ("", "auto"),
    ("text", "text"),
    ("json", "JSON"),
    ("hex", "hex"),
];
const INTEGER_FIELDS: [(&str, &str); 3] = [
    ("integer-keys", "Integer keys"),
    ("integer-values", "Integer values"),
    ("integer-headers", "Integer headers"),
];

/// One line, with the rare options folded away unless one of them is in use.
pub fn form(ctx: &PageContext, path: &str, partition_count: usize) -> Html {
    let numbers = Vec::from_iter((0..partition_count).map(|number| number.to_string()));
    let mut partitions = vec![("", "all")];
    partitions.extend(numbers.iter().map(|it| (it.as_str(), it.as_str())));
    let is_set = |name: &str| !ctx.field(name).is_empty();
    let is_unfolded = ["value", "header", "partition", "as"]
        .into_iter()
        .any(is_set)
        || INTEGER_FIELDS.iter().any(|(name, _)| is_set(name));
    html! {
        form.record-search role="search" action=(path) {
            (field("Search", "contains", ctx.field("contains"), "text in the key, the value or a header"))
            (field("Key", "key", ctx.field("key"), ""))
            (checkbox("Exact key", "exact-key", is_set("exact-key")))
            (dropdown("Start at", "from", &START_POSITIONS, ctx.field("from")))
            (time_field("Offset or time", "at", ctx.field("at"), "17, 15m, 2026-12-24 18:00"))
            button { "Show" }
            details open[is_unfolded] {
                summary { "More options" }
                div {
                    (field("Value contains", "value", ctx.field("value"), ""))
                    (field("Header contains", "header", ctx.field("header"), "name: value"))
                    (dropdown("Partition", "partition", &partitions, ctx.field("partition")))
                    (dropdown("Format", "as", &FORMATS, ctx.field("as")))
                    @for (name, label) in INTEGER_FIELDS { (checkbox(label, name, is_set(name))) }
                }
            }
        }
    }
}

pub fn format(ctx: &PageContext) -> Format {
    Format::from_name(ctx.field("as"))
}

pub fn decodes_schemas(ctx: &PageContext) -> bool {
    matches!(format(ctx), Format::Auto | Format::Json)
}

/// The query has no limit.
pub fn query(ctx: &PageContext, topic: &str) -> Result<Query, PageError> {
    let text = |name| SearchText::new(ctx.field(name), format(ctx));
    let [keys, values, headers] = INTEGER_FIELDS.map(|(name, _)| !ctx.field(name).is_empty());
    let (start, order) = parse_start(ctx.field("from"), ctx.field("at"))?;
    let since = (ctx.field("from") == "time").then(|| parse_time(ctx.field("at"), now_millis()));
    Ok(Query {
        topic: Str::copy(topic),
        partition: parse_partition(ctx.field("partition"))?,
        start,
        order,
        // The positions of a continued search are no field of the form, so a new search does not inherit them.
        positions: match ctx.field("positions") {
            "" => BTreeMap::new(),
            pairs => parse_partition_offsets(pairs)?,
        },
        limit: None,
        filter: Filter {
            anywhere: text("contains"),
            key: text("key"),
            is_key_exact: !ctx.field("exact-key").is_empty(),
            value: text("value"),
            header: SearchText::new(ctx.field("header"), Format::Auto),
            integers: IntegerParts {
                keys,
                values,
                headers,
            },
            since: since.transpose()?,
            until: None,
        },
    })
}

/// `None` if the field is empty.
pub fn parse_partition(text: &str) -> Result<Option<i32>, PageError> {
    let partition = (!text.is_empty()).then(|| text.parse()).transpose();
    partition.map_err(|_| PageError::bad_request(format!("{text} is not a partition number.")))
}

pub fn parse_number<T: FromStr>(text: &str, name: &str) -> Result<T, PageError> {
    plain_number(text)
        .parse()
        .map_err(|_| PageError::bad_request(format!("{text:?} is not a valid {name}.")))
}

fn parse_start(from: &str, at: &str) -> Result<(Start, Order), PageError> {
    let start = match from {
        "oldest" | "time" => Start::Beginning,
        "offset" if at.contains(':') => Start::Offsets(parse_partition_offsets(at)?),
        "offset" => Start::Offset(parse_number(at, "offset")?),
        "live" => return Ok((Start::End, Order::Follow)),
        _ => return Ok((Start::Beginning, Order::NewestFirst)),
    };
    Ok((start, Order::OldestFirst))
}

/// `0:17,1:25`: partitions with their offsets.
pub fn parse_partition_offsets(text: &str) -> Result<BTreeMap<i32, i64>, PageError> {
    let pair = |pair: &str| {
        let (partition, offset) = pair.split_once(':')?;
        Some((partition.parse().ok()?, offset.parse().ok()?))
    };
    let pairs: Option<BTreeMap<_, _>> = text.split(',').map(pair).collect();
    pairs.ok_or_else(|| {
        PageError::bad_request(format!("{text:?} is not a list of partition:offset pairs."))
    })
}

/// See [`times::parse`].
pub fn parse_time(text: &str, now: i64) -> Result<i64, PageError> {
    times::parse(text, now).map_err(PageError::bad_request)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_positions_are_parsed() {
        let read = |kind, at| parse_start(kind, at).ok();
        let newest = Some((Start::Beginning, Order::NewestFirst));
        assert_eq!(read("", ""), newest);
        assert_eq!(read("newest", "2:00"), newest);
        assert_eq!(
            read("offset", "17"),
            Some((Start::Offset(17), Order::OldestFirst))
        );
        let offsets = Start::Offsets([(0, 17), (1, 25)].into());
        assert_eq!(
            read("offset", "0:17,1:25"),
            Some((offsets, Order::OldestFirst))
        );
        assert_eq!((read("offset", "x"), read("offset", "0:x")), (None, None));
    }
}
