//! Which `Host` is known. A foreign site can give its own name this machine's address, and a browser then takes our pages for that site's.
//! So a name has to be one of ours. A bare address can't be given to anybody else.

use std::net::IpAddr;

/// Whether a `Host` header names this machine, by an address, as `localhost`, or by one of `names`.
pub fn is_known(header: &str, names: &[String]) -> bool {
    let host = without_port(header).trim_end_matches('.');
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    let host = host.to_ascii_lowercase();
    bare.parse::<IpAddr>().is_ok()
        || host == "localhost"
        || host.ends_with(".localhost")
        || is_among(header, names)
}

/// Whether `host[:port]` has one of these host names. Ports are ignored on both sides.
pub fn is_among(authority: &str, names: &[String]) -> bool {
    let host = without_port(authority).trim_end_matches('.');
    let mut names = names.iter().map(|name| without_port(name));
    names.any(|name| name.eq_ignore_ascii_case(host))
}

fn without_port(header: &str) -> &str {
    match header.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => {
            // An IPv6 address stands in brackets where a port follows.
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
