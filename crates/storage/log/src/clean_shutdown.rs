//! The file of a clean shutdown. If it is there, no log in the directory needs recovery. It holds the broker epoch,
//! with which the broker shows at its next registration that it has lost no records (KIP-966).
//!
//! The readers search the text for their field instead of parsing it as JSON. Otherwise, damage in the long list of log
//! start offsets would also discard the epoch, and the controller would take the shutdown for an unclean one.

use milena_stored_json::to_text;
use serde::Serialize;

use crate::error::Malformed;

/// Name of the file, in each log directory.
pub const FILE: &str = ".kafka_cleanshutdown";

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct CleanShutdownJson<'a> {
    version: u32,
    broker_epoch: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    milena_log_starts: Option<&'a str>,
}

/// The file's text, as Apache Kafka writes it.
pub fn format(broker_epoch: i64) -> String {
    format_with_starts(broker_epoch, None)
}

/// The file's text, with the log start offsets from `recorded_starts::format`.
pub(crate) fn format_with_starts(broker_epoch: i64, starts: Option<&str>) -> String {
    to_text(&CleanShutdownJson {
        version: 0,
        broker_epoch,
        milena_log_starts: starts,
    })
}

/// Parses the broker epoch. Kafka before 3.8 wrote an empty file, which is an error here.
pub fn parse(text: &str) -> Result<i64, Malformed> {
    let key = "\"brokerEpoch\"";
    let malformed = || Malformed(format!("no broker epoch in {text:?}"));
    let (_, rest) = text.split_once(key).ok_or_else(malformed)?;
    let rest = rest
        .trim_start()
        .strip_prefix(':')
        .ok_or_else(malformed)?
        .trim_start();
    let end = rest
        .find(|c: char| !c.is_ascii_digit() && c != '-')
        .unwrap_or(rest.len());
    rest[..end].parse().map_err(|_| malformed())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_broker_epoch_of_a_clean_stop_is_read_back() {
        assert_eq!(format(17), r#"{"version":0,"brokerEpoch":17}"#);
        assert_eq!(parse(&format(17)), Ok(17));
        assert_eq!(parse(r#"{ "brokerEpoch" : -1, "version" : 0 }"#), Ok(-1));
        for text in ["", "{}", r#"{"brokerEpoch":"x"}"#, r#"{"brokerEpoch"}"#] {
            assert!(parse(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn unknown_fields_and_damage_after_the_epoch_are_ignored() {
        assert_eq!(parse(r#"{"new":[],"brokerEpoch":17}"#), Ok(17));
        assert_eq!(parse(r#"{"brokerEpoch":17,"milenaLogStarts":"4"#), Ok(17));
    }
}
