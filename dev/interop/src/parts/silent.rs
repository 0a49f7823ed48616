//! Opens 10,000 connections that never authenticate to a listener with TLS and SASL. The checks are in
//! `dev/interop/python/silent.py`.

use std::process::Command;

use super::java;
use super::node_dir::NodeDir;
use super::server::{End, Vendor};
use super::tls::{certificates, run_program, stores};

pub fn run() -> Result<(), String> {
    let (node_dir, certificates) = (NodeDir::standalone()?, certificates()?);
    let [clients] = milena_testkit::free_ports();
    let (port, controller) = (node_dir.port, node_dir.controller());
    node_dir.add_properties(&format!(
        "listeners=PLAINTEXT://127.0.0.1:{port},SASL_SSL://127.0.0.1:{clients},CONTROLLER://{controller}\n\
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,CONTROLLER:PLAINTEXT\n\
         sasl.enabled.mechanisms=PLAIN\nconnections.max.reauth.ms=3600000\n\
         listener.name.sasl_ssl.plain.sasl.jaas.config=PlainLoginModule required user_alice=sesame;\n{}",
        stores(certificates.path(), "node1")
    ))?;
    let server = node_dir.format_and_start(Vendor::Milena)?;
    let mut python = Command::new("python3");
    python.arg(java::root().join("dev/interop/python/silent.py"));
    python.args([clients.to_string(), server.pid().to_string()]);
    python.arg(certificates.path().join("ca.pem"));
    let output =
        run_program(python, "").map_err(|reason| format!("{reason}\n{}", server.log_tail()))?;
    print!("  {output}");
    // All connections come from one address, which is logged once a minute.
    let log = server.log_tail();
    match log.matches("within 30 s").count() {
        1..=4 => server.end(End::Clean).map(drop),
        lines => Err(format!("the log has {lines} lines about them:\n{log}")),
    }
}
