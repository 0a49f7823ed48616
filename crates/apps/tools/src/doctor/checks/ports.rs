//! A node's ports: whether the node listens on them, or another program does.

use std::time::Duration;

use milena_config::NodeConfig;

use crate::doctor::machine::Server;
use milena_admin::health::Report;

const ABOUT: &str = "ports";
/// A local port accepts or refuses a connection immediately.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);

pub fn check(config: &NodeConfig, server: Server, report: &mut Report) {
    for listener in config.listeners() {
        let endpoint = &listener.endpoint;
        let (host, port) = (local_host(&endpoint.host), endpoint.port);
        if port == 0 {
            continue;
        }
        let is_listening = is_listening(host, port);
        match (server, is_listening) {
            (Server::Stopped, true) => report.problem(
                ABOUT,
                format!("Port {port} of listener {} is in use by another program.", endpoint.listener),
                format!("`{}` shows which. Stop that program, or change the listener's port.", owner_command(port)),
            ),
            (Server::Running(pid), false) => report.problem(
                ABOUT,
                format!("The server is running (process {pid}) but does not listen on {host}:{port} for listener {}.", endpoint.listener),
                "It may still be starting, or it may use a different properties file. Check its log.",
            ),
            _ => {}
        }
    }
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
    milena_client::run(milena_client::reach(host, port, CONNECT_TIMEOUT)).is_ok()
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use milena_config::Properties;

    use super::*;

    #[test]
    fn a_port_is_used_by_its_server_or_by_another_program() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = taken.local_addr().unwrap().port();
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
        drop(taken);
        assert_eq!(messages(Server::Stopped), None);
        assert!(messages(Server::Running(7)).is_some());
    }
}
