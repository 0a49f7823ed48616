//! Converts client-chosen metric and label names to valid Prometheus names that cannot collide with this node's
//! metrics.

use super::Client;

/// The prefix of all client metrics. None of this node's metrics has it.
pub const PREFIX: &str = "kafka_client_";
/// The standard KIP-714 prefix is redundant with ours.
const STANDARD_PREFIX: &str = "org.apache.kafka.";

/// The labels that this node adds. A client label of the same name is renamed to `exported_…`, as in Prometheus.
pub const INSTANCE_ID: &str = "client_instance_id";
pub const CLIENT_ID: &str = "client_id";
pub const SOFTWARE: &str = "client_software_name";
pub const VERSION: &str = "client_software_version";
pub const ADDRESS: &str = "client_source_address";
const RESERVED: [&str; 5] = [INSTANCE_ID, CLIENT_ID, SOFTWARE, VERSION, ADDRESS];

/// A longer client id is truncated.
const CLIENT_ID_BYTES_MAX: usize = 256;

pub fn metric(name: &str, suffix: &str) -> String {
    let name = name.strip_prefix(STANDARD_PREFIX).unwrap_or(name);
    let name: String = name.chars().map(sanitize).collect();
    format!("{PREFIX}{name}{suffix}")
}

/// A label that began with two underscores would be one of Prometheus' own, such as the metric's name.
pub fn label(name: &str) -> String {
    let name: String = name.chars().map(sanitize).collect();
    let name = name.trim_start_matches('_');
    let starts_with_letter = name.starts_with(|c: char| c.is_ascii_alphabetic());
    match name {
        reserved if RESERVED.contains(&reserved) => format!("exported_{reserved}"),
        name if starts_with_letter => name.to_owned(),
        name => format!("_{name}"),
    }
}

fn sanitize(c: char) -> char {
    if c.is_ascii_alphanumeric() { c } else { '_' }
}

pub fn client_id<'a>(client: &Client<'a>) -> &'a str {
    let id = client.id.unwrap_or_default();
    &id[..id.floor_char_boundary(CLIENT_ID_BYTES_MAX)]
}
