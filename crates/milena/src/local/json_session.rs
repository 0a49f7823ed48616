//! `--json`: a local cluster that another program controls. `docs/reference/test-protocol.md` has the messages.
//!
//! The start and each command on standard input produce exactly one line on standard output, in order.

use std::collections::VecDeque;
use std::fs;
use std::process::{Child, ExitStatus};

use milena_protocol::create_topics_request::CreatableTopic;
use serde_json::{Value, json};
use tokio::sync::mpsc::UnboundedReceiver;

use super::cluster::{Cluster, Event, console_url, is_started_line, print};
use super::topics;
use crate::server::{CONSOLE_FAILED, REGISTRY_FAILED, REGISTRY_SERVES};

/// The test packages always request a registry, which cannot serve if users log in only with tokens or certificates.
const REGISTRY_REMEDY: &str =
    "To start without a schema registry, override schema.registry.listener with an empty value.";

#[derive(Clone, Copy, PartialEq)]
enum State {
    Starting,
    Ready,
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
        let all: Vec<u16> = self.node_ids().collect();
        let ready = self.wait_until_ready(&all).await?;
        if !topics.is_empty() {
            self.create_topics(topics).await?;
        }
        print(&ready.to_string());
        while !self.is_stopping {
            match self.commands.pop_front() {
                Some(command) => match self.execute(&command).await {
                    Ok(response) => print(&response.to_string()),
                    Err(reason) => print_error(&reason),
                },
                None => self.handle_next_event().await?,
            }
        }
        Ok(())
    }

    async fn create_topics(&mut self, topics: &[CreatableTopic]) -> Result<(), String> {
        let file = self.cluster.dir.properties(1);
        let servers = self.cluster.addresses.bootstrap_servers();
        let creation = topics::create(topics, &file, servers, self.states.len() as u16);
        let mut creation = std::pin::pin!(creation);
        while !self.is_stopping {
            tokio::select! {
                result = &mut creation => return result,
                result = self.handle_next_event() => result?,
            }
        }
        Err("the cluster was stopped before its topics were created".into())
    }

    fn node_ids(&self) -> impl Iterator<Item = u16> {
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
        let mut words = command.split_whitespace();
        let verb = words
            .next()
            .filter(|verb| ["kill", "restart"].contains(verb));
        let verb = verb.ok_or_else(|| format!("{command:?} is neither kill nor restart"))?;
        let nodes = self.parse_nodes(words)?;
        self.kill(&nodes).await?;
        if verb == "kill" {
            return Ok(json!({"event": "killed"}));
        }
        for &node in &nodes {
            self.cluster.spawn(node)?;
            self.set_state(node, State::Starting);
        }
        self.wait_until_ready(&nodes).await
    }

    fn parse_nodes<'w>(&self, words: impl Iterator<Item = &'w str>) -> Result<Vec<u16>, String> {
        let count = self.states.len();
        let parse = |word: &str| {
            let node = self.node_ids().find(|node| node.to_string() == word);
            node.ok_or_else(|| format!("there is no node {word}; the ids are 1 to {count}"))
        };
        let mut nodes = words.map(parse).collect::<Result<Vec<_>, _>>()?;
        if nodes.is_empty() {
            return Err("the command requires at least one node id".into());
        }
        nodes.sort_unstable();
        nodes.dedup();
        Ok(nodes)
    }

    /// Waits for the last event of each process, so that none of its events is attributed to its successor.
    async fn kill(&mut self, nodes: &[u16]) -> Result<(), String> {
        for &node in nodes {
            let killed = self.cluster.child(node).kill();
            killed.map_err(|error| format!("cannot kill node {node}: {error}"))?;
        }
        while nodes.iter().any(|node| self.is_running(*node)) {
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
                    State::Ready => {}
                }
            }
            let Some(node) = starting else {
                return self.ready_message();
            };
            if self.is_stopping {
                let log = self.cluster.end_of_log(node);
                return Err(format!(
                    "node {node} was stopped before it was ready. {log}"
                ));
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
                "id": node,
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
