//! Prints the API versions of each node, for `kafka-broker-api-versions` and `kafka-cluster api-versions`.

use std::fmt::Write as _;

use milena_cli::output::out;
use milena_client::{Client, Connection, Error, Node, Target};
use milena_protocol::ApiKey;

/// Shows the versions of every broker, or of every controller if the client is connected to controllers.
pub(crate) async fn show(mut client: Client) -> Result<(), Error> {
    if client.config().controllers {
        client.cluster("listNodes", false).await?;
    } else {
        drop(client.metadata("findAllBrokers", Some(&[])).await?);
    }
    let nodes: Vec<Node> = client.nodes().values().cloned().collect();
    for node in nodes {
        let connected = client.connection(Target::Node(node.id)).await;
        let host = &node.address.host;
        let port = node.address.port;
        let id = node.id;
        let rack = node.rack.as_ref().map_or("null", |rack| rack.as_str());
        let versions = match connected {
            Ok(connection) => table(&connection),
            Err(error) => format!("ERROR: {error}"),
        };
        out(format_args!(
            "{host}:{port} (id: {id} rack: {rack} isFenced: false) -> {versions}\n"
        ));
    }
    Ok(())
}

fn table(connection: &Connection) -> String {
    let served = &connection.api_versions().api_keys;
    let mut rows: Vec<(i16, String)> = Vec::new();
    for api in served {
        let min = api.min_version;
        let max = api.max_version;
        rows.push((api.api_key, row(api.api_key, min, max)));
    }
    let missing = ApiKey::ALL.iter().filter(|key| {
        key.listeners().broker && !served.iter().any(|api| api.api_key == key.code())
    });
    rows.extend(missing.map(|key| (key.code(), format!("{key}({}): UNSUPPORTED", key.code()))));
    rows.sort();
    let rows: Vec<String> = rows.into_iter().map(|(_, text)| text).collect();
    format!("(\n\t{}\n)", rows.join(",\n\t"))
}

fn row(code: i16, min: i16, max: i16) -> String {
    let mut text = match ApiKey::from_code(code) {
        Some(key) => format!("{key}({code}): "),
        None => format!("UNKNOWN({code}): "),
    };
    let _ = if min == max {
        write!(text, "{min}")
    } else {
        write!(text, "{min} to {max}")
    };
    if let Some(key) = ApiKey::from_code(code) {
        let usable = max.min(key.max_version());
        let _ = if min > key.max_version() {
            write!(text, " [unusable: node too new]")
        } else if max < key.min_version() {
            write!(text, " [unusable: node too old]")
        } else {
            write!(text, " [usable: {usable}]")
        };
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_show_usable_versions() {
        assert_eq!(row(0, 0, 13), "Produce(0): 0 to 13 [usable: 13]");
        assert_eq!(
            row(0, 14, 15),
            "Produce(0): 14 to 15 [unusable: node too new]"
        );
        assert_eq!(row(1, 0, 2), "Fetch(1): 0 to 2 [unusable: node too old]");
        assert_eq!(
            row(46, 0, 0),
            "ListPartitionReassignments(46): 0 [usable: 0]"
        );
        assert_eq!(row(9999, 0, 1), "UNKNOWN(9999): 0 to 1");
    }
}
