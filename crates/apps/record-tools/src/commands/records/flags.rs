//! The command line of `milena records`.

use std::num::NonZeroUsize;

use milena_base::{Timestamp, UtcTime};
use milena_cli::connect::{self, Properties};
use milena_cli::options::{
    COMMAND_CONFIG, HELP, LOCAL_BOOTSTRAP_SERVER, Options, Spec, switch, value,
};
use milena_cli::output::{Stop, help_to_stdout};
use milena_cli::schemas;
use milena_client::now_millis;
use milena_config::alter::check_topic_name;
use milena_protocol::Str;
use milena_registry::resolver::Resolver;
use milena_search::display::Format;
use milena_search::{Filter, Order, Query, SearchText, Start, times};

use super::line::utc;

const SPEC: Spec = Spec {
    about: "Searches a topic, and prints the records that match, oldest first. It joins no group and commits nothing. The \
            exit status is 0 if the search is complete, even without a match, 1 if it is not, and 2 for an invalid command \
            line.",
    flags: &[
        HELP,
        LOCAL_BOOTSTRAP_SERVER,
        COMMAND_CONFIG,
        value("topic", "name", "The topic to search. Required."),
        value("key", "key", "Only the records with exactly this key."),
        value(
            "contains",
            "text",
            "Only the records with this text in the key, the value or a header. Case is ignored.",
        ),
        value(
            "since",
            "time",
            "Only the records from this time on: an age such as 15m, 2h or 3d, a time today such as 11:00, or a date such \
             as \"2027-01-09 11:00 +01:00\". The default zone is UTC.",
        ),
        value(
            "until",
            "time",
            "Only the records before this time. A time such as 12:00 has the date and the zone of --since.",
        ),
        value("partition", "number", "Search only this partition."),
        value("offset", "number", "Only the records from this offset on."),
        value("limit", "count", "Stop after this many matches."),
        switch("newest-first", "Search backwards from the end."),
        switch("follow", "Continue with the records that arrive later."),
        switch(
            "json",
            "Print JSON lines, as in a download from the console.",
        ),
        value(
            "schema-registry",
            "URL",
            "Search and print the keys and values that name a schema of this registry as JSON. The client's property \
             basic.auth.user.info=USER:PASSWORD logs in.",
        ),
    ],
};

pub struct Command {
    pub query: Query,
    pub prints_json: bool,
    pub schemas: Option<Resolver>,
    pub properties: Properties,
    /// Whether a time without a zone was read as UTC.
    pub assumes_utc: bool,
}

impl Command {
    pub fn parse(args: &[String]) -> Result<Command, Stop> {
        let options = SPEC.parse(args)?;
        help_to_stdout(&options)?;
        options.reject_operands()?;
        options.require(&["topic"])?;
        options.exclude("follow", &["newest-first", "until"])?;

        let query = query(&options)?;
        let properties = connect::properties_with_defaults(&options, "milena-records")?;
        let registry = options.value("schema-registry")?;
        Ok(Command {
            query,
            prints_json: options.has("json"),
            schemas: registry
                .map(|url| schemas::resolver_at(url, &properties))
                .transpose()?,
            properties,
            assumes_utc: assumes_utc(&options)?,
        })
    }
}

/// `--until` has the zone of `--since`.
fn assumes_utc(options: &Options) -> Result<bool, String> {
    let texts = [options.value("since")?, options.value("until")?];
    let names_zone = texts.into_iter().flatten().find_map(times::names_zone);
    Ok(names_zone == Some(false))
}

pub fn utc_notice() -> String {
    let now = UtcTime::from_timestamp(Timestamp(now_millis()));
    format!(
        "Times without a zone are in UTC, where it is {} {} now.",
        now.date(),
        now.clock()
    )
}

fn query(options: &Options) -> Result<Query, String> {
    let topic = options
        .value("topic")?
        .filter(|name| check_topic_name(name).is_ok());
    let order = if options.has("follow") {
        Order::Follow
    } else if options.has("newest-first") {
        Order::NewestFirst
    } else {
        Order::OldestFirst
    };
    let start = match options.number("offset")? {
        None => Start::Beginning,
        Some(offset @ 0..) => Start::Offset(offset),
        Some(_) => return Err(
            "--offset must not be negative. For the last records, use --newest-first and --limit."
                .into(),
        ),
    };
    Ok(Query {
        topic: Str::copy(topic.ok_or("--topic must be the name of one topic.")?),
        partition: options.number("partition")?,
        start,
        order,
        limit: options.number("limit")?.map(NonZeroUsize::get),
        filter: filter(options)?,
        ..Query::default()
    })
}

fn filter(options: &Options) -> Result<Filter, String> {
    let text = |flag| match options.value(flag)? {
        // It is probably an unset variable, and would match every record.
        Some("") => Err(format!("--{flag} must not be empty.")),
        text => Ok(SearchText::new(text.unwrap_or_default(), Format::Auto)),
    };
    let [since, until] = times::parse_range(
        options.value("since")?,
        options.value("until")?,
        now_millis(),
    )?;
    if let Some((since, until)) = since.zip(until).filter(|(since, until)| until <= since) {
        return Err(format!(
            "--until ({}) must be after --since ({}).",
            utc(until),
            utc(since)
        ));
    }
    // It is probably a local time or one of yesterday, and the search would succeed without a match.
    if since > Some(now_millis())
        && let Some(text) = options.value("since")?
        && times::names_zone(text) == Some(false)
    {
        return Err(format!(
            "--since {text} is in the future. {} Add the date and a zone, such as \"2026-12-24 18:00 +01:00\".",
            utc_notice()
        ));
    }
    Ok(Filter {
        anywhere: text("contains")?,
        key: text("key")?,
        is_key_exact: true,
        since,
        until,
        ..Filter::default()
    })
}
