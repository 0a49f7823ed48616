//! The ports of a node: whether it listens there, or somebody else does.

use std::time::Duration;

use milena_config::NodeConfig;

use crate::doctor::machine::Server;
use crate::doctor::report::Report;

const ABOUT: &str = "ports";
/// On this machine a port answers at once.
const PATIENCE: Duration = Duration::from_millis(300);

pub fn look(config: &NodeConfig, server: Server, report: &mut Report) {
    for listener in config.listeners() {
        let endpoint = &listener.endpoint;
        let (host, port) = (here(&endpoint.host), endpoint.port);
        if port == 0 {
            continue;
        }
        let answers = answers(host, port);
        match (server, answers) {
            (Server::Stopped, true) => report.problem(
                ABOUT,
                format!("Port {port} of listener {} is taken by another program, and this server does not run.", endpoint.listener),
                format!("`ss -ltnp 'sport = :{port}'` names it. End it, or give the listener another port."),
            ),
            (Server::Runs(pid), false) => report.problem(
                ABOUT,
                format!("The server runs (process {pid}) and does not listen on {host}:{port} of listener {}.", endpoint.listener),
                "It may still be starting, or it runs with another file: read its log.",
            ),
            _ => {}
        }
    }
}

/// Where a program on this machine reaches a listener.
pub fn here(host: &str) -> &str {
    match host {
        "" | "0.0.0.0" | "::" => "localhost",
        host => host,
    }
}

fn answers(host: &str, port: u16) -> bool {
    milena_client::run(milena_client::reach(host, port, PATIENCE)).is_ok()
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use milena_config::Properties;

    use super::*;

    #[test]
    fn a_port_is_taken_by_its_server_or_by_another_program() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = taken.local_addr().unwrap().port();
        let text = format!(
            "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=C\ncontroller.quorum.bootstrap.servers=localhost:1\n\
             listener.security.protocol.map=C:PLAINTEXT,PLAINTEXT:PLAINTEXT\nlisteners=PLAINTEXT://127.0.0.1:{port},C://127.0.0.1:0\n"
        );
        let properties = Properties::parse(text.as_bytes()).unwrap();
        let (config, _) = NodeConfig::from_properties(&properties).unwrap();
        let said = |server| {
            let mut report = Report::default();
            look(&config, server, &mut report);
            report.findings.pop().map(|finding| finding.says)
        };
        let other = said(Server::Stopped).expect("somebody else has it");
        assert!(other.contains("taken by another program"), "{other}");
        assert_eq!(said(Server::Runs(7)), None);
        drop(taken);
        assert_eq!(said(Server::Stopped), None);
        assert!(said(Server::Runs(7)).is_some());
    }
}
