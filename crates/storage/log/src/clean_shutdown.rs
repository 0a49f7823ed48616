//! The file of a clean shutdown. If it is there, no log in the directory needs recovery. It holds the broker epoch,
//! with which the broker shows at its next registration that it has lost no records (KIP-966).

use crate::error::Malformed;

/// Name of the file, in each log directory.
pub const FILE: &str = ".kafka_cleanshutdown";

/// The file's text.
pub fn format(broker_epoch: i64) -> String {
    format!("{{\"version\":0,\"brokerEpoch\":{broker_epoch}}}")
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
