//! `zookeeper.connect`: `host:port,host:port/chroot`. The chroot at the end applies to all servers.

use std::fmt;

/// The default port.
const PORT: u16 = 2181;

/// The servers of a ZooKeeper ensemble and the chroot, which is empty for the root.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    pub servers: Vec<(String, u16)>,
    pub chroot: String,
}

/// Why a connect string is invalid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BadAddress(pub String);

impl Address {
    pub fn parse(text: &str) -> Result<Address, BadAddress> {
        let (hosts, chroot) = match text.find('/') {
            Some(at) => (&text[..at], text[at..].trim().trim_end_matches('/')),
            None => (text, ""),
        };
        if chroot
            .split('/')
            .skip(1)
            .any(|part| matches!(part, "" | "." | ".."))
        {
            return Err(BadAddress(format!(
                "{chroot} is not a valid ZooKeeper path"
            )));
        }
        let hosts = hosts
            .split(',')
            .map(str::trim)
            .filter(|host| !host.is_empty());
        let servers = hosts.map(server).collect::<Result<Vec<_>, _>>()?;
        if servers.is_empty() {
            return Err(BadAddress(
                "no server is specified; expected host:port".into(),
            ));
        }
        Ok(Address {
            servers,
            chroot: chroot.to_owned(),
        })
    }
}

fn server(text: &str) -> Result<(String, u16), BadAddress> {
    let bad = || BadAddress(format!("{text} is not host:port"));
    let (host, port) = match text.strip_prefix('[') {
        Some(rest) => {
            let (host, rest) = rest.split_once(']').ok_or_else(bad)?;
            (host, rest.strip_prefix(':'))
        }
        None => match text.rsplit_once(':') {
            Some((host, port)) => (host, Some(port)),
            None => (text, None),
        },
    };
    let port = port.map_or(Ok(PORT), |port| port.parse().map_err(|_| bad()))?;
    if host.is_empty() || port == 0 {
        Err(bad())
    } else {
        Ok((host.to_owned(), port))
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, (host, port)) in self.servers.iter().enumerate() {
            let comma = if at == 0 { "" } else { "," };
            if host.contains(':') {
                write!(f, "{comma}[{host}]:{port}")?
            } else {
                write!(f, "{comma}{host}:{port}")?
            }
        }
        f.write_str(&self.chroot)
    }
}
