//! `milena clients`: its flags and its output. Crate `admin` collects the list.

use std::collections::BTreeSet;
use std::time::Duration;

use milena_admin::clients::{CLOSED_NOT_SHOWN, ClientList, Filter, Identity, Usage};
use milena_admin::doctor::abbreviated;
use milena_cli::options::{COMMAND_CONFIG, HELP, LOCAL_BOOTSTRAP_SERVER, Spec, switch, value};
use milena_cli::output::{Stop, err, help_to_stdout, out, report_failure};
use milena_cli::{connect, progress};
use milena_client::Client;
use serde_json::{Value, json};

use crate::shared::amounts;
use crate::shared::table::Table;

const FAILED: i32 = 1;
const USAGE_ERROR: i32 = 2;
/// A longer text shifts only its own row.
const COLUMN_WIDTH_MAX: usize = 60;
const BROKER_TIMEOUT: Duration = Duration::from_secs(5);

const SPEC: Spec = Spec {
    about: "Lists the clients that have open connections to the brokers, busiest first. The exit status is 0 if the list \
            is complete, 1 on failure or if it lacks a broker or connections, and 2 for an invalid command line.",
    flags: &[
        HELP,
        LOCAL_BOOTSTRAP_SERVER,
        COMMAND_CONFIG,
        value(
            "topic",
            "name",
            "Only connections that have written or read this topic.",
        ),
        value(
            "principal",
            "name",
            "Only connections of this principal, such as User:alice.",
        ),
        value("client-id", "id", "Only connections with this client id."),
        value(
            "client-id-prefix",
            "text",
            "Only connections whose client id begins with this text, such as the id of a Streams application.",
        ),
        switch(
            "internal",
            "Also list the cluster's own connections, and those of this command.",
        ),
        switch("json", "Print JSON for scripts."),
    ],
};

struct Command {
    filter: Filter,
    prints_json: bool,
}

/// Runs `milena clients` and returns its exit status.
pub fn main(args: &[String]) -> i32 {
    let (command, mut client) = match prepare(args) {
        Ok(prepared) => prepared,
        Err(stop) => return stop.report(USAGE_ERROR),
    };
    let list = match progress::run(ClientList::fetch(
        &mut client,
        &command.filter,
        BROKER_TIMEOUT,
    )) {
        Ok(list) => list,
        Err(error) => return report_failure(error),
    };

    if command.prints_json {
        out(format_args!("{}\n", to_json(&list)));
    } else {
        out(table(&list));
        for warning in list.warnings() {
            err(format_args!("Warning: {warning}\n"));
        }
        err(format_args!("{CLOSED_NOT_SHOWN}\n"));
        if !command.filter.includes_internal {
            err("The cluster's own connections are shown only with --internal.\n");
        }
    }
    if list.is_complete() { 0 } else { FAILED }
}

fn prepare(args: &[String]) -> Result<(Command, Client), Stop> {
    let options = SPEC.parse(args)?;
    help_to_stdout(&options)?;
    options.reject_operands()?;
    let text = |flag| options.value(flag).map(|value| value.map(str::to_owned));
    let command = Command {
        filter: Filter {
            topic: text("topic")?,
            principal: text("principal")?,
            client_id: text("client-id")?,
            client_id_prefix: text("client-id-prefix")?.unwrap_or_default(),
            includes_internal: options.has("internal"),
        },
        prints_json: options.has("json"),
    };
    let properties = connect::properties_with_defaults(&options, "milena-clients")?;
    Ok((command, connect::open(&properties)?))
}

fn table(list: &ClientList) -> String {
    let clients = list.busiest_first().into_iter();
    let rows = Vec::from_iter(clients.map(|(identity, usage)| (identity.cells(), usage)));
    if rows.is_empty() && list.is_complete() {
        return "No matching connection was found.\n".into();
    }
    let mut table = Table::by_chars(&rows);
    for (index, header) in ["CLIENT-ID", "PRINCIPAL", "HOST", "SOFTWARE"]
        .iter()
        .enumerate()
    {
        let lengths = rows.iter().map(|(cells, _)| cells[index].chars().count());
        let width = lengths
            .filter(|it| *it <= COLUMN_WIDTH_MAX)
            .fold(header.len(), usize::max);
        table.fixed(header, width, |(cells, _)| &cells[index]);
    }
    let mut column = |header: &str, cell: fn(&Usage) -> String| {
        table.fitted(header, header.len(), |(_, usage)| cell(usage));
    };
    column("CONNECTIONS", |usage| usage.connections.to_string());
    column("IDLE", |usage| format!("{} s", usage.idle_ms / 1000));
    column("BYTES-IN", |usage| amounts::bytes(usage.bytes_in as u64));
    column("BYTES-OUT", |usage| amounts::bytes(usage.bytes_out as u64));
    column("WRITES", |usage| topics_cell(usage, &usage.written_topics));
    column("READS", |usage| topics_cell(usage, &usage.read_topics));
    if rows
        .iter()
        .any(|(_, usage)| !usage.deprecated_requests.is_empty())
    {
        column("DEPRECATED", deprecated_cell);
    }
    table.text()
}

fn deprecated_cell(usage: &Usage) -> String {
    if usage.deprecated_requests.is_empty() {
        return "-".into();
    }
    abbreviated(&usage.deprecated_requests)
}

fn topics_cell(usage: &Usage, topics: &BTreeSet<String>) -> String {
    match (topics.is_empty(), usage.has_more_topics) {
        (true, false) => "-".into(),
        (true, true) => "?".into(),
        (false, false) => abbreviated(topics),
        (false, true) => format!("{} ?", abbreviated(topics)),
    }
}

fn to_json(list: &ClientList) -> Value {
    let clients: Value = list.busiest_first().into_iter().map(client_json).collect();
    let mut object = json!({"complete": list.is_complete(), "warnings": list.warnings(), "note": CLOSED_NOT_SHOWN});
    object["clients"] = clients;
    object
}

fn client_json((identity, usage): (&Identity, &Usage)) -> Value {
    json!({
        "client_id": identity.client_id,
        "principal": identity.principal,
        "host": identity.host,
        "software_name": identity.software_name,
        "software_version": identity.software_version,
        "listeners": usage.listeners,
        "connections": usage.connections,
        "connected_since": usage.connected_since,
        "idle_ms": usage.idle_ms,
        "bytes_in": usage.bytes_in,
        "bytes_out": usage.bytes_out,
        "written_topics": usage.written_topics,
        "read_topics": usage.read_topics,
        "has_more_topics": usage.has_more_topics,
        "deprecated_requests": usage.deprecated_requests,
    })
}
