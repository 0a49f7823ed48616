//! A node's ports: whether the node listens on them, or another program does.

use std::time::Duration;

use milena_base::address::split_host_port;
use milena_config::{NodeConfig, keys};

use crate::commands::doctor::machine::Server;
use milena_admin::doctor::Report;

const SUBJECT: &str = "ports";
/// A local port accepts or refuses a connection immediately.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);

pub fn check(config: &NodeConfig, server: Server, report: &mut Report) {
    for listener in config.listeners() {
        let endpoint = &listener.endpoint;
        let host = local_host(&endpoint.host);
        let port = endpoint.port;
        if port == 0 {
            continue;
        }
        let is_listening = match server {
            Server::Stopped => is_in_use(host, port),
            Server::Running(_) => is_listening(host, port),
        };
        match (server, is_listening) {
            (Server::Stopped, true) => report.problem(
                SUBJECT,
                format!("Port {port} of listener {} is in use by another program.", endpoint.listener),
                format!("`{}` shows which. Stop that program, or change the listener's port.", owner_command(port)),
            ),
            (Server::Running(pid), false) => report.problem(
                SUBJECT,
                format!("The server is running (process {pid}) but does not listen on {host}:{port} for listener {}.", endpoint.listener),
                "It may still be starting, or it may use a different properties file. Check its log.",
            ),
            _ => {}
        }
    }
    if server == Server::Stopped {
        check_http_ports(config, report);
    }
}

/// The node starts without a service whose port is in use.
fn check_http_ports(config: &NodeConfig, report: &mut Report) {
    for key in [
        keys::CONSOLE_LISTENER,
        keys::METRICS_LISTENER,
        keys::SCHEMA_REGISTRY_LISTENER,
    ] {
        let address = config
            .get(key)
            .unwrap_or_default()
            .trim()
            .trim_end_matches('/');
        let address = address.split_once("://").map_or(address, |(_, rest)| rest);
        let Some((host, port)) = split_host_port(address) else {
            continue;
        };
        if is_in_use(local_host(host), port) {
            report.advice(
                SUBJECT,
                format!("Port {port} of {key} is in use by another program, so the node would start without that service."),
                format!("`{}` shows which. Stop that program, or change {key}.", owner_command(port)),
            );
        }
    }
}

/// A listener on `localhost` needs both loopback addresses, even if the hosts file has only one.
fn is_in_use(host: &str, port: u16) -> bool {
    let hosts: &[&str] = if host.eq_ignore_ascii_case("localhost") {
        &["127.0.0.1", "::1"]
    } else {
        &[host]
    };
    port != 0 && hosts.iter().any(|host| is_listening(host, port))
}

/// The command that shows which program listens on a port.
fn owner_command(port: u16) -> String {
    if cfg!(target_os = "linux") {
        format!("ss -ltnp 'sport = :{port}'")
    } else {
        format!("lsof -iTCP:{port} -sTCP:LISTEN")
    }
}

/// The host name at which a local client reaches a listener.
pub fn local_host(host: &str) -> &str {
    match host {
        "" | "0.0.0.0" | "::" => "localhost",
        host => host,
    }
}

fn is_listening(host: &str, port: u16) -> bool {
    milena_client::run(milena_client::connect(host, port, CONNECT_TIMEOUT)).is_ok()
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use milena_config::Properties;

    use super::*;

    #[test]
    fn a_port_is_used_by_its_server_or_by_another_program() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let text = format!(
            "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=C\ncontroller.quorum.bootstrap.servers=localhost:1\n\
             listener.security.protocol.map=C:PLAINTEXT,PLAINTEXT:PLAINTEXT\nlisteners=PLAINTEXT://127.0.0.1:{port},C://127.0.0.1:0\n"
        );
        let properties = Properties::parse(text.as_bytes()).unwrap();
        let (config, _) = NodeConfig::from_properties(&properties).unwrap();
        let messages = |server| {
            let mut report = Report::default();
            check(&config, server, &mut report);
            report.findings.pop().map(|finding| finding.message)
        };
        let other = messages(Server::Stopped).expect("the port is in use");
        assert!(other.contains("in use by another program"), "{other}");
        assert_eq!(messages(Server::Running(7)), None);
        drop(listener);
        assert_eq!(messages(Server::Stopped), None);
        assert!(messages(Server::Running(7)).is_some());
    }

    #[test]
    fn localhost_needs_both_loopback_addresses() {
        // A machine may have no IPv6.
        for other in ["127.0.0.1:0", "[::1]:0"]
            .into_iter()
            .flat_map(TcpListener::bind)
        {
            let port = other.local_addr().unwrap().port();
            let text = format!(
                "process.roles=broker\nnode.id=1\ncontroller.listener.names=C\ncontroller.quorum.voters=2@localhost:1\n\
                 listeners=PLAINTEXT://localhost:{port}\nschema.registry.listener=http://localhost:{port}\n"
            );
            let properties = Properties::parse(text.as_bytes()).unwrap();
            let (config, _) = NodeConfig::from_properties(&properties).unwrap();
            let mut report = Report::default();
            check(&config, Server::Stopped, &mut report);
            assert_eq!(report.findings.len(), 2, "{report:?}");
        }
    }
}
