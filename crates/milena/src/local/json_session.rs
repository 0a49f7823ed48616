//! `--json`: a local cluster that another program controls. `docs/reference/test-protocol.md` has the messages.
//!
//! The start and each command on standard input produce exactly one line on standard output, in order. Only
//! [`CANCEL`] has no response.

use std::collections::VecDeque;
use std::fs;
use std::process::{Child, ExitStatus};
use std::time::Duration;

use milena_base::BrokerId;
use milena_client::ClientConfig;
use milena_config::NodeConfig;
use milena_protocol::create_topics_request::CreatableTopic;
use milena_tools::settings;
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::sync::mpsc::UnboundedReceiver;

use super::cluster::{Cluster, Event, console_url, is_started_line, print};
use super::groups;
use super::json_command::{self, Action, Command};
use super::topics::{self, IfExists};
use crate::balancer::inter_broker_properties;
use crate::server::{CONSOLE_FAILED, REGISTRY_FAILED, REGISTRY_SERVES};

/// The test packages always request a registry, which cannot serve if users log in only with tokens or certificates.
const REGISTRY_REMEDY: &str =
    "To start without a schema registry, override schema.registry.listener with an empty value.";
/// Ends the earlier commands that wait for a topic or a group, because their caller has been interrupted.
const CANCEL: &str = "cancel";
/// The command `log` returns this many lines of each node.
const LOG_LINES_MAX: usize = 100;

#[derive(Clone, Copy, PartialEq)]
enum State {
    Starting,
    Ready,
    Paused,
    Exited(ExitStatus),
}

pub struct Session<'a> {
    cluster: &'a mut Cluster,
    events: &'a mut UnboundedReceiver<Event>,
    /// The state of node 1 is first.
    states: Vec<State>,
    /// The commands that arrived during an earlier one.
    commands: VecDeque<String>,
    is_stopping: bool,
    console: Option<String>,
    registry: Result<Option<String>, String>,
    warnings: Vec<String>,
}

pub fn print_error(reason: &str) {
    print(&json!({"event": "error", "message": reason}).to_string());
}

impl<'a> Session<'a> {
    /// All nodes of `cluster` must have been spawned.
    pub fn new(
        cluster: &'a mut Cluster,
        events: &'a mut UnboundedReceiver<Event>,
        warnings: Vec<String>,
    ) -> Session<'a> {
        Session {
            states: vec![State::Starting; cluster.children.len()],
            cluster,
            events,
            commands: VecDeque::new(),
            is_stopping: false,
            console: None,
            registry: Ok(None),
            warnings,
        }
    }

    /// Returns after a signal. Fails if the cluster does not start.
    pub async fn run(mut self, topics: &[CreatableTopic]) -> Result<(), String> {
        let all: Vec<u16> = self.positions().collect();
        let ready = self.wait_until_ready(&all).await?;
        if !topics.is_empty() {
            self.create_topics(topics, IfExists::Keep, topics::DEFAULT_TIMEOUT)
                .await?;
        }
        print(&ready.to_string());
        while !self.is_stopping {
            match self.commands.pop_front() {
                Some(command) if command.trim() == CANCEL => {}
                Some(command) => match self.execute(&command).await {
                    Ok(response) => print(&response.to_string()),
                    Err(reason) => print_error(&reason),
                },
                None => self.handle_next_event().await?,
            }
        }
        Ok(())
    }

    async fn create_topics(
        &mut self,
        topics: &[CreatableTopic],
        if_exists: IfExists,
        timeout: Duration,
    ) -> Result<(), String> {
        let config = self.client_config()?;
        let nodes = self.serving().map(|node| BrokerId(self.cluster.id(node)));
        let creation = topics::create(config, topics, if_exists, nodes.collect(), timeout);
        self.complete(creation).await
    }

    /// Handles events until the work is done.
    async fn complete(
        &mut self,
        work: impl Future<Output = Result<(), String>>,
    ) -> Result<(), String> {
        let mut work = std::pin::pin!(work);
        while !self.is_stopping {
            if self.commands.iter().any(|command| command.trim() == CANCEL) {
                return Err("the wait was cancelled".into());
            }
            tokio::select! {
                result = &mut work => return result,
                result = self.handle_next_event() => result?,
            }
        }
        Err("the cluster was stopped while waiting for a topic or a group".into())
    }

    /// Configures a client of the serving nodes that logs in as the first node.
    fn client_config(&self) -> Result<ClientConfig, String> {
        let addresses = &self.cluster.addresses;
        let servers = Vec::from_iter(self.serving().map(|node| &*addresses.node(node).client));
        if servers.is_empty() {
            return Err("all nodes are down or paused".into());
        }
        let mut properties = settings::read(&self.cluster.dir.properties(1))?;
        settings::resolve(&mut properties)?;
        let (node, _) =
            NodeConfig::from_properties(&properties).map_err(|error| error.to_string())?;
        let mut properties = inter_broker_properties(&node);
        properties.insert("bootstrap.servers".into(), servers.join(","));
        properties.insert("client.id".into(), "milena-local-cluster".into());
        ClientConfig::new(&properties).map_err(|error| error.to_string())
    }

    fn serving(&self) -> impl Iterator<Item = u16> {
        self.positions()
            .filter(|node| self.state(*node) == State::Ready)
    }

    fn positions(&self) -> impl Iterator<Item = u16> {
        (1..).take(self.states.len())
    }

    fn state(&self, node: u16) -> State {
        self.states[usize::from(node) - 1]
    }

    fn set_state(&mut self, node: u16, state: State) {
        self.states[usize::from(node) - 1] = state;
    }

    fn is_running(&self, node: u16) -> bool {
        !matches!(self.state(node), State::Exited(_))
    }

    async fn execute(&mut self, command: &str) -> Result<Value, String> {
        match json_command::parse(command)? {
            Command::Nodes(action, ids) => {
                let nodes = self.parse_nodes(&ids)?;
                return self.act(action, &nodes).await;
            }
            Command::Log => return Ok(json!({"event": "log", "text": self.log()})),
            Command::CreateTopic(topic, timeout) => {
                self.create_topics(&[topic], IfExists::Fail, timeout)
                    .await?;
            }
            Command::WaitForGroup(group, condition, timeout) => {
                let wait = groups::wait(self.client_config()?, &group, &condition, timeout);
                self.complete(wait).await?;
            }
        }
        Ok(json!({"event": "done"}))
    }

    async fn act(&mut self, action: Action, nodes: &[u16]) -> Result<Value, String> {
        match action {
            Action::Restart => return self.restart(nodes).await,
            Action::Kill => {
                self.end(nodes, Signal::KILL).await?;
                return Ok(json!({"event": "killed"}));
            }
            Action::Stop => self.stop(nodes).await?,
            Action::Pause => self.switch(nodes, Signal::STOP, State::Paused)?,
            Action::Resume => self.switch(nodes, Signal::CONT, State::Ready)?,
        }
        Ok(json!({"event": "done"}))
    }

    async fn restart(&mut self, nodes: &[u16]) -> Result<Value, String> {
        self.end(nodes, Signal::KILL).await?;
        for &node in nodes {
            self.cluster.spawn(node)?;
            self.set_state(node, State::Starting);
        }
        self.wait_until_ready(nodes).await
    }

    async fn stop(&mut self, nodes: &[u16]) -> Result<(), String> {
        let running = Vec::from_iter(nodes.iter().copied().filter(|node| self.is_running(*node)));
        self.end(&running, Signal::TERM).await?;
        for node in running {
            if matches!(self.state(node), State::Exited(status) if !status.success()) {
                return Err(self.failure(node, "did not shut down cleanly"));
            }
        }
        Ok(())
    }

    /// Pauses or resumes all of these nodes, or none.
    fn switch(&mut self, nodes: &[u16], signal: Signal, state: State) -> Result<(), String> {
        let is_up = |node: u16| matches!(self.state(node), State::Ready | State::Paused);
        if let Some(node) = nodes.iter().find(|node| !is_up(**node)) {
            return Err(format!(
                "node {} is down; restart it",
                self.cluster.id(*node)
            ));
        }
        for &node in nodes {
            self.cluster.signal(node, signal)?;
            self.set_state(node, state);
        }
        Ok(())
    }

    fn log(&self) -> String {
        let of_node = |node| {
            let id = self.cluster.id(node);
            let tail = self.cluster.dir.log_tail(node, LOG_LINES_MAX);
            format!("The log of Milena's node {id} ends with:\n{tail}")
        };
        Vec::from_iter(self.positions().map(of_node)).join("\n\n")
    }

    fn failure(&self, node: u16, what: &str) -> String {
        let log = self.cluster.end_of_log(node);
        format!("node {} {what}. {log}", self.cluster.id(node))
    }

    /// Returns the positions of the nodes with these ids.
    fn parse_nodes(&self, ids: &[&str]) -> Result<Vec<u16>, String> {
        let id_of = |node| self.cluster.id(node).to_string();
        let known = Vec::from_iter(self.positions().map(id_of)).join(", ");
        let parse = |id: &&str| {
            let node = self.positions().find(|node| id_of(*node) == *id);
            node.ok_or_else(|| format!("there is no node {id}, only {known}"))
        };
        let mut nodes = ids.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
        if nodes.is_empty() {
            return Err("the command requires at least one node id".into());
        }
        nodes.sort_unstable();
        nodes.dedup();
        Ok(nodes)
    }

    /// Waits for the last event of each process, so that none of its events is attributed to its successor.
    async fn end(&mut self, nodes: &[u16], signal: Signal) -> Result<(), String> {
        for &node in nodes {
            self.cluster.signal(node, signal)?;
            if signal == Signal::TERM && self.state(node) == State::Paused {
                self.cluster.signal(node, Signal::CONT)?;
            }
        }
        while let Some(&node) = nodes.iter().find(|node| self.is_running(**node)) {
            if self.is_stopping {
                return Err(self.failure(node, "was still shutting down"));
            }
            self.handle_next_event().await?;
        }
        Ok(())
    }

    /// Returns the ready message.
    async fn wait_until_ready(&mut self, nodes: &[u16]) -> Result<Value, String> {
        loop {
            let mut starting = None;
            for &node in nodes.iter().rev() {
                match self.state(node) {
                    State::Exited(status) => return Err(self.cluster.start_failure(node, status)),
                    State::Starting => starting = Some(node),
                    State::Ready | State::Paused => {}
                }
            }
            let Some(node) = starting else {
                return self.ready_message();
            };
            if self.is_stopping {
                return Err(self.failure(node, "was stopped before it was ready"));
            }
            self.handle_next_event().await?;
        }
    }

    async fn handle_next_event(&mut self) -> Result<(), String> {
        match self.events.recv().await {
            Some(Event::Output(node, line)) => self.handle_output(node, line),
            Some(Event::Exited(node)) => {
                let status = self.cluster.wait(node)?;
                self.set_state(node, State::Exited(status));
            }
            Some(Event::Command(command)) => self.commands.push_back(command),
            Some(Event::DumpThreads) => self.cluster.dump_threads(),
            Some(Event::Signal) | None => self.is_stopping = true,
        }
        Ok(())
    }

    fn handle_output(&mut self, node: u16, line: String) {
        if is_started_line(&line) {
            self.set_state(node, State::Ready);
        } else if let Some(url) = console_url(&line) {
            self.console = Some(url.to_owned());
        } else if let Some(url) = line.strip_prefix(REGISTRY_SERVES) {
            self.registry = Ok(Some(url.to_owned()));
        } else if line.starts_with(REGISTRY_FAILED) {
            self.registry = Err(format!("{line}\n{REGISTRY_REMEDY}"));
        }
    }

    /// A node serves without its console, and reports the reason only in its log.
    fn console_failure(&self) -> Option<String> {
        let is_missing = self.console.is_none();
        let log = is_missing.then(|| fs::read_to_string(self.cluster.dir.log(1)).ok())??;
        let reason = log[log.rfind(CONSOLE_FAILED)?..].lines().next()?;
        Some(reason.to_owned())
    }

    fn ready_message(&self) -> Result<Value, String> {
        let cluster = &*self.cluster;
        let warnings = self.warnings.iter().cloned().chain(self.console_failure());
        let describe = |(node, child): (u16, &Child)| {
            json!({
                "id": cluster.id(node),
                "address": cluster.addresses.node(node).client,
                "pid": self.is_running(node).then(|| child.id()),
                "metrics_url": format!("http://{}/metrics", cluster.addresses.node(node).metrics),
                "log_file": cluster.dir.log(node).to_string_lossy(),
            })
        };
        Ok(json!({
            "event": "ready",
            "bootstrap_servers": cluster.addresses.bootstrap_servers(),
            "schema_registry_url": self.registry.clone()?,
            "console_url": self.console,
            "directory": cluster.dir.0.to_string_lossy(),
            "nodes": (1..).zip(&cluster.children).map(describe).collect::<Vec<_>>(),
            "warnings": warnings.collect::<Vec<_>>(),
        }))
    }
}
