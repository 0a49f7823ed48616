//! Validates the `Host` header to prevent DNS rebinding: another site can point its name at this machine, and a browser
//! would then treat these pages as that site's. Host names must therefore be configured. IP addresses cannot be
//! rebound, so they are always accepted.

use std::net::IpAddr;

/// Whether a `Host` header is an IP address, `localhost`, or one of `names`.
pub fn is_known(header: &str, names: &[String]) -> bool {
    let host = without_port(header).trim_end_matches('.');
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    let host = host.to_ascii_lowercase();
    bare.parse::<IpAddr>().is_ok()
        || host == "localhost"
        || host.ends_with(".localhost")
        || matches_any(header, names)
}

/// Whether `host[:port]` has one of these host names. Ports are ignored on both sides.
pub fn matches_any(authority: &str, names: &[String]) -> bool {
    let host = without_port(authority).trim_end_matches('.');
    let mut names = names.iter().map(|name| without_port(name));
    names.any(|name| name.eq_ignore_ascii_case(host))
}

fn without_port(header: &str) -> &str {
    match header.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => {
            // An IPv6 address is in brackets if a port follows.
            if host.contains(':') && !host.ends_with(']') {
                header
            } else {
                host
            }
        }
        _ => header,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_of_this_machine_are_known() {
        let names = ["kafka.example".to_owned()];
        for known in [
            "localhost:9080",
            "LOCALHOST",
            "127.0.0.1:9080",
            "10.1.2.3",
            "[::1]:9080",
            "[::1]",
            "console.localhost:1",
            "Kafka.example:80",
            "kafka.example.",
        ] {
            assert!(is_known(known, &names), "{known}");
        }
        for foreign in [
            "",
            "evil.example:9080",
            "127.0.0.1.evil.example",
            "localhost.evil.example",
            "notlocalhost",
            "xkafka.example",
        ] {
            assert!(!is_known(foreign, &names), "{foreign}");
        }
    }
}
