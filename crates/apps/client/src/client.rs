//! A client of one cluster: its nodes, connections to them, and requests with retries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use milena_base::{BrokerId, ErrorCode, Prng, Uuid};
use milena_connection::ExpectedPeer;
use milena_protocol::metadata_request::MetadataRequestTopic;
use milena_protocol::metadata_response::MetadataResponseTopic;
use milena_protocol::{
    DescribeClusterRequest, DescribeClusterResponse, MetadataRequest, MetadataResponse, Request,
    Str,
};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use crate::batches::routes::{GROUP, TRANSACTION, find_coordinators};
use crate::batches::{Recipient, only};
use crate::connection::Call;
use crate::ports::mismatch;
use crate::{Address, ClientConfig, Connection, Error, Pending};

/// A node as the cluster advertises it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    pub id: BrokerId,
    pub address: Address,
    pub rack: Option<Str>,
}

/// Which node a request is sent to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    /// Any node: a connected one, or else the first that can be reached.
    Any,
    /// The node with this id.
    Node(BrokerId),
    /// The node with this id, over a second connection. As in Kafka, a consumer uses a separate connection for its
    /// coordinator, because responses arrive in order and a long-polling fetch would delay heartbeats.
    Coordinator(BrokerId),
    /// The active controller, if the client is connected to controllers. Otherwise any broker, which forwards the request.
    Controller,
}

/// The least time that one of several nodes gets to complete a connection.
const OPEN_TIME_MIN: Duration = Duration::from_secs(1);

/// A client of one cluster.
#[derive(Debug)]
pub struct Client {
    config: ClientConfig,
    random: Prng,
    nodes: BTreeMap<BrokerId, Node>,
    /// The cluster to which `nodes` belong.
    cluster_id: Option<Str>,
    /// −1 while unknown.
    controller: BrokerId,
    /// Keyed by whether the connection is to a coordinator, and by node id. As in Kafka, bootstrap addresses have
    /// negative ids.
    connections: BTreeMap<(bool, BrokerId), Arc<Connection>>,
    topics: BTreeMap<Str, Topic>,
    on_error: fn(&Error),
    /// Whether `security.protocol` is known to match the port, because a request succeeded or the ports were probed.
    ports_checked: bool,
    last_opened: Option<Address>,
    /// The addresses whose last connection timed out or was not opened. They are tried last.
    unresponsive: BTreeSet<Address>,
}

/// A topic, as in the last Metadata response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topic {
    pub id: Uuid,
    /// The topic's error code; 0 for none.
    pub error: i16,
    /// Whether it is an internal topic.
    pub internal: bool,
    pub partitions: BTreeMap<i32, Leader>,
}

/// The leader of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leader {
    /// −1 if there is no leader.
    pub node: BrokerId,
    /// −1 if it is unknown.
    pub epoch: i32,
}

impl Leader {
    pub fn exists(&self) -> bool {
        self.node.0 >= 0
    }
}

/// The state of a call between its attempts.
pub(crate) struct Retries {
    call: &'static str,
    start: Instant,
    deadline: Instant,
    count: u32,
    last_error: Option<Box<Error>>,
}

impl Retries {
    pub(crate) fn new(call: &'static str, timeout: Duration) -> Retries {
        let start = Instant::now();
        Retries {
            call,
            start,
            deadline: start + timeout,
            count: 0,
            last_error: None,
        }
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Restarts the timeout.
    pub(crate) fn extend(&mut self, timeout: Duration) {
        self.deadline = Instant::now() + timeout;
    }

    fn timed_out(&mut self) -> Error {
        Error::TimedOut {
            call: self.call,
            after: self.deadline - self.start,
            last: self.last_error.take(),
        }
    }
}

impl Client {
    /// A client without connections. `random` spreads clients over the brokers.
    pub fn new(config: ClientConfig, random: Prng) -> Client {
        Client {
            config,
            random,
            nodes: BTreeMap::new(),
            cluster_id: None,
            controller: BrokerId::NONE,
            connections: BTreeMap::new(),
            topics: BTreeMap::new(),
            on_error: |_| {},
            ports_checked: false,
            last_opened: None,
            unresponsive: BTreeSet::new(),
        }
    }

    /// Calls `on_error` for each non-fatal error, such as a retry or an offset reset after OFFSET_OUT_OF_RANGE.
    #[must_use]
    pub fn with_error_listener(mut self, on_error: fn(&Error)) -> Client {
        self.on_error = on_error;
        self
    }

    /// Reports a non-fatal error.
    pub(crate) fn report(&self, error: &Error) {
        (self.on_error)(error);
    }

    pub fn config(&self) -> &ClientConfig {
        &self.config
    }

    /// `request.timeout.ms`, for requests that carry a timeout for the server.
    pub fn request_timeout_ms(&self) -> i32 {
        self.config.request_timeout.as_millis() as i32
    }

    /// The client's random numbers.
    pub fn random(&mut self) -> &mut Prng {
        &mut self.random
    }

    /// The brokers or controllers in the last response about the cluster.
    pub fn nodes(&self) -> &BTreeMap<BrokerId, Node> {
        &self.nodes
    }

    /// The keys of [`Client::nodes`], copied so that the caller can send requests to each.
    pub fn node_ids(&self) -> Vec<BrokerId> {
        self.nodes.keys().copied().collect()
    }

    /// The topics in the metadata.
    pub(crate) fn topic_names(&self) -> impl Iterator<Item = &Str> {
        self.topics.keys()
    }

    /// A topic in the metadata.
    pub fn topic(&self, name: &str) -> Option<&Topic> {
        self.topics.get(name)
    }

    /// The leader of a partition according to the metadata. The error describes what is missing.
    pub fn leader(&self, topic: &str, partition: i32) -> Result<Leader, Error> {
        let known = self.topic(topic);
        let partitions = known.map(|topic| &topic.partitions);
        let Some(partitions) = partitions.filter(|partitions| !partitions.is_empty()) else {
            return Err(Error::NotKnown(format!(
                "The topic {topic} does not currently exist"
            )));
        };
        match partitions.get(&partition) {
            Some(leader) if leader.exists() => Ok(*leader),
            Some(_) => Err(Error::NotKnown(format!(
                "{topic}-{partition} currently has no leader"
            ))),
            None => Err(Error::NotKnown(format!(
                "The topic {topic} has no partition {partition}, only 0 to {}",
                partitions.len() - 1
            ))),
        }
    }

    /// The name of a topic, from the metadata.
    pub fn name_of_topic(&self, id: Uuid) -> Option<&Str> {
        let mut topics = self.topics.iter();
        topics
            .find(|(_, topic)| topic.id == id)
            .map(|(name, _)| name)
    }

    /// An open connection to the target.
    pub fn connection(&mut self, target: Target) -> Call<'_, Arc<Connection>> {
        Box::pin(self.find_or_open(target))
    }

    async fn find_or_open(&mut self, target: Target) -> Result<Arc<Connection>, Error> {
        self.remove_closed();
        match target {
            Target::Any => self.any_connection().await,
            Target::Node(id) => self.node((false, id)).await,
            Target::Coordinator(id) => self.node((true, id)).await,
            Target::Controller if !self.config.controllers => self.any_connection().await,
            Target::Controller => {
                if self.controller.0 < 0 || !self.nodes.contains_key(&self.controller) {
                    self.describe_cluster(false).await?;
                }
                self.node((false, self.controller)).await
            }
        }
    }

    /// Connections to several nodes. The missing ones are opened concurrently, so a node that does not respond delays no
    /// other.
    pub async fn connections(
        &mut self,
        ids: &[BrokerId],
        deadline: Instant,
    ) -> BTreeMap<BrokerId, Result<Arc<Connection>, Error>> {
        let mut opening = JoinSet::new();
        for id in ids.iter().copied() {
            let Some(open) = self.start_opening(id) else {
                continue;
            };
            let late = no_response(&self.nodes[&id].address, self.name_of(id), true);
            opening
                .spawn(async move { (id, timeout_at(deadline, open).await.unwrap_or(Err(late))) });
        }
        let mut all = BTreeMap::new();
        for (id, opened) in opening.join_all().await {
            match opened {
                Ok(connection) => drop(self.connections.insert((false, id), Arc::new(connection))),
                Err(error) => drop(all.insert(id, Err(error))),
            }
        }
        for id in ids {
            let unknown =
                || Error::NotKnown(format!("node {id} is not in the cluster's metadata now"));
            let open = self.connections.get(&(false, *id)).cloned();
            all.entry(*id).or_insert_with(|| open.ok_or_else(unknown));
        }
        all
    }

    /// Connects to a node without borrowing the client. `None` if the node is unknown or already connected.
    pub(crate) fn start_opening(&mut self, id: BrokerId) -> Option<Call<'static, Connection>> {
        self.remove_closed();
        let is_open = self.connections.contains_key(&(false, id));
        let address = self.nodes.get(&id).filter(|_| !is_open)?.address.clone();
        let label = self.name_of(id);
        let config = self.config.clone();
        let expected = self.expected_peer(id);
        Some(Box::pin(async move {
            let name = (label.as_str(), true);
            Connection::open_with(&address, name, &config, &config.security, expected).await
        }))
    }

    /// Keeps a connection from [`Client::start_opening`] for later requests.
    pub(crate) fn adopt(&mut self, target: Target, connection: Connection) -> Recipient {
        let connection = Arc::new(connection);
        if let Target::Node(id) = target {
            self.connections.insert((false, id), connection.clone());
        }
        self.recipient(target, connection)
    }

    pub(crate) fn recipient(&self, target: Target, connection: Arc<Connection>) -> Recipient {
        let node = match target {
            Target::Node(id) | Target::Coordinator(id) => self.nodes.get(&id).cloned(),
            Target::Any | Target::Controller => None,
        };
        Recipient { connection, node }
    }

    /// Sends a request to several nodes, which then process it concurrently. `timeout` limits the time to connect.
    pub async fn send_to_each<R: Request>(
        &mut self,
        ids: &[BrokerId],
        request: &R,
        timeout: Duration,
    ) -> Vec<(BrokerId, Result<Pending<R>, Error>)> {
        let mut sent = Vec::new();
        for (id, connection) in self.connections(ids, Instant::now() + timeout).await {
            sent.push((id, connection.and_then(|it| it.send(request))));
        }
        sent
    }

    async fn any_connection(&mut self) -> Result<Arc<Connection>, Error> {
        let mut ordinary = self.connections.range(..(true, BrokerId(i32::MIN)));
        if let Some((_, connection)) = ordinary.next_back() {
            return Ok(connection.clone());
        }
        let mut candidates: Vec<(BrokerId, Address)> = Vec::new();
        candidates.extend(self.nodes.values().map(|n| (n.id, n.address.clone())));
        self.random.shuffle(&mut candidates);
        let mut bootstrap: Vec<(BrokerId, Address)> = self
            .config
            .bootstrap
            .iter()
            .cloned()
            .enumerate()
            .map(|(i, address)| (BrokerId(-1 - i as i32), address))
            .collect();
        self.random.shuffle(&mut bootstrap);
        candidates.extend(bootstrap);
        candidates.sort_by_key(|(_, address)| self.unresponsive.contains(address));
        let mut last_error = None;
        let mut candidates = candidates.into_iter();
        while let Some((id, address)) = candidates.next() {
            let label = self.name_of(id);
            // A node that accepts and never responds must leave time for the others.
            let has_others = candidates
                .as_slice()
                .iter()
                .any(|(_, other)| *other != address);
            let limit = (self.config.api_timeout / 3).max(OPEN_TIME_MIN);
            let limit = if has_others { limit } else { Duration::MAX };
            let opened = timeout(limit, self.open((false, id), &address, &label)).await;
            match opened.unwrap_or_else(|_| Err(no_response(&address, label, id.0 >= 0))) {
                Ok(connection) => return Ok(connection),
                Err(error) => last_error = Some(error),
            }
        }
        Err(last_error.expect("there is a bootstrap address"))
    }

    async fn node(&mut self, key: (bool, BrokerId)) -> Result<Arc<Connection>, Error> {
        if let Some(connection) = self.connections.get(&key) {
            return Ok(connection.clone());
        }
        let (_, id) = key;
        let Some(node) = self.nodes.get(&id).cloned() else {
            return Err(Error::NotKnown(format!(
                "node {id} is not in the current cluster metadata"
            )));
        };
        let label = self.name_of(id);
        self.open(key, &node.address, &label).await
    }

    fn expected_peer(&self, id: BrokerId) -> Option<ExpectedPeer> {
        let cluster_id = self.cluster_id.clone()?;
        let node = Some(id);
        (self.config.verifies_nodes && id.0 >= 0).then_some(ExpectedPeer { cluster_id, node })
    }

    fn name_of(&self, id: BrokerId) -> String {
        match (id.0 < 0, self.config.controllers) {
            (true, false) => "bootstrap server".to_string(),
            (true, true) => "bootstrap controller".to_string(),
            (false, false) => format!("broker {id}"),
            (false, true) => format!("controller {id}"),
        }
    }

    async fn open(
        &mut self,
        key: (bool, BrokerId),
        address: &Address,
        label: &str,
    ) -> Result<Arc<Connection>, Error> {
        // The caller may stop waiting before the attempt fails.
        self.unresponsive.insert(address.clone());
        let config = &self.config;
        let (_, id) = key;
        let expected = self.expected_peer(id);
        let name = (label, id.0 >= 0);
        let open = Connection::open_with(address, name, config, &config.security, expected);
        let connection = match open.await {
            Ok(connection) => Arc::new(connection),
            Err(error) => return Err(self.diagnose(address, error).await),
        };
        self.unresponsive.remove(address);
        self.last_opened = Some(address.clone());
        self.connections.insert(key, connection.clone());
        Ok(connection)
    }

    /// Checks, once, whether the connection failed because of a `security.protocol` mismatch. Otherwise returns the
    /// original error.
    async fn diagnose(&mut self, address: &Address, error: Error) -> Error {
        let is_disconnect = matches!(error, Error::Disconnected { .. } | Error::Malformed { .. });
        if !is_disconnect || std::mem::replace(&mut self.ports_checked, true) {
            return error;
        }
        let mismatch = Box::pin(mismatch(address, &self.config)).await;
        mismatch.unwrap_or(error)
    }

    /// Removes closed connections. If a node timed out, its other connections are closed too, as are bootstrap
    /// connections, which may lead to the same node. Each of them would cost another `request.timeout.ms`.
    fn remove_closed(&mut self) {
        let closed = self.connections.iter().filter(|(_, c)| !c.is_open());
        let timed_out = closed.filter(|(_, c)| c.has_timed_out());
        let timed_out: BTreeSet<BrokerId> = timed_out.map(|((_, id), _)| *id).collect();
        for id in &timed_out {
            let address = match usize::try_from(-1 - id.0) {
                Ok(index) => self.config.bootstrap.get(index),
                Err(_) => self.nodes.get(id).map(|node| &node.address),
            };
            self.unresponsive.extend(address.cloned());
        }
        self.connections.retain(|(_, id), connection| {
            if timed_out.contains(id) || !timed_out.is_empty() && id.0 < 0 {
                connection.close("the node did not respond on another connection");
            }
            connection.is_open()
        });
    }

    /// Sends a request without retries.
    pub async fn call_once<R: Request>(
        &mut self,
        target: Target,
        request: &R,
    ) -> Result<R::Response, Error> {
        self.connection(target).await?.call(request).await
    }

    /// Sends a request, and retries as Kafka's clients do. `call` names it in the error after a timeout.
    pub async fn call<R: Request>(
        &mut self,
        call: &'static str,
        target: Target,
        request: &R,
    ) -> Result<R::Response, Error> {
        let attempt = async |client: &mut Client| client.call_once(target, request).await;
        self.retry(call, attempt).await
    }

    /// Retries until there is a result or a permanent error, or until `default.api.timeout.ms` has passed.
    pub async fn retry<T>(
        &mut self,
        call: &'static str,
        attempt: impl AsyncFnMut(&mut Client) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let timeout = self.config.api_timeout;
        self.retry_within(call, timeout, attempt).await
    }

    /// Like [`Client::retry`], with a custom timeout.
    pub async fn retry_within<T>(
        &mut self,
        call: &'static str,
        timeout: Duration,
        mut attempt: impl AsyncFnMut(&mut Client) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut retries = Retries::new(call, timeout);
        loop {
            let error = match timeout_at(retries.deadline, attempt(self)).await {
                Ok(Ok(value)) => {
                    self.record_success();
                    return Ok(value);
                }
                Ok(Err(error)) => error,
                Err(_) => return Err(self.abandon(&mut retries)),
            };
            self.back_off(&mut retries, error).await?;
        }
    }

    /// A request has succeeded, so `security.protocol` matches the port.
    pub(crate) fn record_success(&mut self) {
        self.ports_checked = true;
    }

    /// Ends a call whose attempt was dropped at the deadline.
    pub(crate) fn abandon(&self, retries: &mut Retries) -> Error {
        for connection in self.connections.values() {
            connection.close_if_abandoned_since(retries.start);
        }
        retries.timed_out()
    }

    /// Waits until the next attempt is due, or returns the error that ends the call.
    pub(crate) fn back_off<'a>(
        &'a mut self,
        retries: &'a mut Retries,
        mut error: Error,
    ) -> Call<'a, ()> {
        Box::pin(async move {
            // A port that requires authentication closes the connection on the first request.
            if let Some(address) = self.last_opened.clone().filter(|_| error.is_retriable()) {
                error = self.diagnose(&address, error).await;
            }
            if !error.is_retriable() {
                return Err(error);
            }
            // The controller may have changed.
            self.controller = BrokerId::NONE;
            self.report(&error);
            retries.last_error = Some(Box::new(error));
            let due = Instant::now() + self.jittered(self.config.backoff(retries.count));
            if due >= retries.deadline {
                return Err(retries.timed_out());
            }
            retries.count += 1;
            sleep_until(due).await;
            Ok(())
        })
    }

    /// Like [`Client::retry`], for a non-idempotent change. If an earlier response was lost, the error `already_applied` is
    /// treated as success. For example, a retried topic creation fails because the first attempt created the topic.
    pub async fn change(
        &mut self,
        call: &'static str,
        already_applied: ErrorCode,
        mut attempt: impl AsyncFnMut(&mut Client) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut response_lost = false;
        let attempt = async |client: &mut Client| match attempt(client).await {
            Err(error) if response_lost && error.code() == Some(already_applied) => Ok(()),
            result => {
                response_lost |= result.as_ref().is_err_and(Error::may_have_executed);
                result
            }
        };
        self.retry(call, attempt).await
    }

    /// Adds up to 20% jitter to a backoff, as Kafka does.
    pub(crate) fn jittered(&mut self, backoff: Duration) -> Duration {
        let thousandths = 800 + self.random.below(401) as u32;
        backoff * thousandths / 1000
    }

    /// Requests metadata of these topics, or of all (`None`), and of the brokers. It does not retry.
    pub async fn metadata_once(
        &mut self,
        topics: Option<&[Str]>,
        auto_create: bool,
    ) -> Result<MetadataResponse, Error> {
        let mut request = metadata_request(topics);
        request.allow_auto_topic_creation = auto_create;
        let response = self.connection(Target::Any).await?.call(&request).await?;
        let nodes = response.brokers.iter();
        let nodes = nodes.map(|b| node(b.node_id, &b.host, b.port, &b.rack));
        self.nodes = nodes.map(|node| (node.id, node)).collect();
        self.cluster_id = response.cluster_id.as_ref().map(Str::detached);
        self.controller = BrokerId(response.controller_id);
        if request.topics.is_none() {
            self.topics.clear();
        }
        for topic in &response.topics {
            if let Some(name) = &topic.name {
                self.topics.insert(name.detached(), topic_from(topic));
            }
        }
        Ok(response)
    }

    /// Like [`Client::metadata_once`], with retries. Per-topic errors are left in the response.
    pub async fn metadata(
        &mut self,
        call: &'static str,
        topics: Option<&[Str]>,
    ) -> Result<MetadataResponse, Error> {
        self.retry(call, async |client: &mut Client| {
            client.metadata_once(topics, false).await
        })
        .await
    }

    /// Sends DescribeCluster to a broker or controller. It does not retry.
    pub async fn describe_cluster(
        &mut self,
        include_fenced: bool,
    ) -> Result<DescribeClusterResponse, Error> {
        let request = DescribeClusterRequest {
            endpoint_type: if self.config.controllers { 2 } else { 1 },
            include_fenced_brokers: include_fenced,
            ..Default::default()
        };
        let response = self.any_connection().await?.call(&request).await?;
        Error::check(response.error_code, response.error_message.as_deref())?;
        let nodes = response.brokers.iter();
        let nodes = nodes.map(|b| node(b.broker_id, &b.host, b.port, &b.rack));
        self.nodes = nodes.map(|node| (node.id, node)).collect();
        self.cluster_id = Some(response.cluster_id.detached());
        self.controller = BrokerId(response.controller_id);
        Ok(response)
    }

    /// The number of brokers, including those that are down if the cluster can list them. Unlike
    /// [`Client::describe_cluster`], it does not add those to the known nodes. It does not retry.
    pub async fn count_registered_brokers(&mut self) -> Result<usize, Error> {
        let request = DescribeClusterRequest {
            include_fenced_brokers: true,
            ..Default::default()
        };
        match self.call_once(Target::Any, &request).await {
            Ok(response) => {
                Error::check(response.error_code, None).map(|()| response.brokers.len())
            }
            Err(Error::Unsupported { .. }) => Ok(self.nodes().len()),
            Err(error) => Err(error),
        }
    }

    /// Like [`Client::describe_cluster`], with retries.
    pub async fn cluster(
        &mut self,
        call: &'static str,
        include_fenced: bool,
    ) -> Result<DescribeClusterResponse, Error> {
        let attempt = async |client: &mut Client| client.describe_cluster(include_fenced).await;
        self.retry(call, attempt).await
    }

    /// Looks up the coordinator of a group. It does not retry.
    pub async fn coordinator_once(&mut self, group: &Str) -> Result<Node, Error> {
        self.find_coordinator(GROUP, group).await
    }

    /// Looks up the transaction coordinator of a transactional id. It does not retry.
    pub async fn transaction_coordinator_once(&mut self, id: &Str) -> Result<Node, Error> {
        self.find_coordinator(TRANSACTION, id).await
    }

    fn find_coordinator(&mut self, kind: i8, key: &Str) -> Call<'_, Node> {
        let keys = BTreeSet::from([(kind, key.clone())]);
        Box::pin(async move { only(find_coordinators(self, keys).await) })
    }

    /// Adds a coordinator, which the last metadata may lack.
    pub(crate) fn add_node(&mut self, node: &Node) {
        self.nodes.insert(node.id, node.clone());
    }
}

/// A Metadata request for these topics, or for all (`None`), that creates none of them.
pub fn metadata_request(topics: Option<&[Str]>) -> MetadataRequest {
    let topic = |name: &Str| MetadataRequestTopic {
        name: Some(name.clone()),
        ..Default::default()
    };
    MetadataRequest {
        topics: topics.map(|names| names.iter().map(topic).collect()),
        allow_auto_topic_creation: false,
        ..Default::default()
    }
}

fn no_response(address: &Address, label: String, advertised: bool) -> Error {
    Error::Connect {
        address: address.to_string(),
        label,
        advertised,
        reason: "no response in time".into(),
    }
}

fn topic_from(topic: &MetadataResponseTopic) -> Topic {
    let partitions = topic.partitions.iter().map(|p| {
        let node = BrokerId(p.leader_id);
        let epoch = p.leader_epoch;
        (p.partition_index, Leader { node, epoch })
    });
    Topic {
        id: topic.topic_id,
        error: topic.error_code,
        internal: topic.is_internal,
        partitions: partitions.collect(),
    }
}

pub(crate) fn node(id: i32, host: &Str, port: i32, rack: &Option<Str>) -> Node {
    Node {
        id: BrokerId(id),
        address: Address::new(host.as_str(), port as u16),
        rack: rack.clone(),
    }
}
