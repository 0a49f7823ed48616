//! The text forms of network addresses. No name is resolved. Schemes, default ports and error messages are left to the
//! callers, because they follow Kafka's and differ between configuration keys and tools.

use std::net::IpAddr;

/// Splits `host:port` or `[ipv6]:port`, and removes the brackets. The host is not validated and can be empty.
pub fn split_host_port(text: &str) -> Option<(&str, u16)> {
    let (host, port) = split_port(text)?;
    Some((trim_brackets(host), port))
}

/// Like [`split_host_port`], but returns the host as written, for callers that validate or print it.
pub fn split_port(text: &str) -> Option<(&str, u16)> {
    let (host, port) = text.rsplit_once(':')?;
    Some((host, port.parse().ok()?))
}

/// Removes the brackets of an IPv6 address, even if they are unbalanced.
pub fn trim_brackets(host: &str) -> &str {
    host.trim_matches(['[', ']'])
}

/// The text between the brackets of `[ipv6]`, or `None` unless both are present.
pub fn strip_brackets(host: &str) -> Option<&str> {
    host.strip_circumfix('[', ']')
}

/// Whether a host, without brackets, is `localhost` or a loopback address.
pub fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(is_loopback_ip)
}

/// Unlike [`IpAddr::is_loopback`], this accepts `::ffff:127.0.0.1`, which a dual-stack socket reports for IPv4.
pub fn is_loopback_ip(ip: IpAddr) -> bool {
    ip.to_canonical().is_loopback()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_port_follows_the_last_colon() {
        assert_eq!(split_host_port("kafka:9092"), Some(("kafka", 9092)));
        assert_eq!(split_host_port(":0"), Some(("", 0)));
        assert_eq!(split_host_port("[::1]:9092"), Some(("::1", 9092)));
        assert_eq!(split_host_port("::1:9092"), Some(("::1", 9092)));
        assert_eq!(split_port("[::1]:9092"), Some(("[::1]", 9092)));
    }

    #[test]
    fn a_missing_or_invalid_port_is_rejected() {
        for text in ["", "kafka", "kafka:", "kafka:-1", "kafka:65536", "[::1]"] {
            assert_eq!(split_host_port(text), None, "{text}");
        }
    }

    #[test]
    fn stripping_requires_both_brackets_and_trimming_does_not() {
        assert_eq!(strip_brackets("[::1]"), Some("::1"));
        for host in ["[::1", "::1]", "::1"] {
            assert_eq!(strip_brackets(host), None, "{host}");
            assert_eq!(trim_brackets(host), "::1");
        }
    }

    #[test]
    fn only_localhost_and_loopback_addresses_are_loopback() {
        for host in [
            "localhost",
            "LocalHost",
            "127.1.2.3",
            "::1",
            "::ffff:127.0.0.1",
        ] {
            assert!(is_loopback(host), "{host}");
        }
        for host in [
            "",
            "0.0.0.0",
            "::",
            "10.0.0.1",
            "127.example",
            "localhost.example",
        ] {
            assert!(!is_loopback(host), "{host}");
        }
    }
}
