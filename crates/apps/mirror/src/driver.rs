//! Runs a [`Replicator`] on real connections.
//!
//! The replicator decides what to fetch from the source and append to the target, but does no I/O, so that the
//! simulator can run it. The driver sends each of its requests in a separate task and passes the responses back, so a
//! slow broker delays no other. It also refreshes the leaders of both clusters, periodically and after a failure.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use milena_base::{BrokerId, Now, Timestamp};
use milena_client::{Address, ClientConfig, Connection, Error as ClientError, now_millis};
use milena_protocol::TopicPartition;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::replicator::{Call, Mode, Replicator, Request, Response, Route, Side, State};
use crate::{Config, Error};

const METADATA_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// Without a failure, metadata is requested after this time for every so many partitions.
const METADATA_INTERVAL: Duration = Duration::from_secs(3);
const PARTITIONS_PER_INTERVAL: usize = 25;
const INTERVALS_MAX: usize = 30;
const CHECK_INTERVAL: Duration = Duration::from_millis(25);

/// A call's id and route, the connection if it could be opened, and the result.
type Completed = (
    u64,
    Route,
    Option<Arc<Connection>>,
    Result<Response, ClientError>,
);

pub(crate) struct Driver<'a> {
    config: &'a Config,
    replicator: RefCell<Replicator>,
    changed: Notify,
    addresses: RefCell<BTreeMap<(Side, BrokerId), Address>>,
    /// The failure of each side's last Metadata request.
    errors: RefCell<BTreeMap<Side, Error>>,
    started: Instant,
}

impl<'a> Driver<'a> {
    pub fn new(config: &'a Config, mode: Mode) -> Driver<'a> {
        Driver {
            config,
            replicator: RefCell::new(Replicator::new(mode, config.limits)),
            changed: Notify::new(),
            addresses: RefCell::default(),
            errors: RefCell::default(),
            started: Instant::now(),
        }
    }

    pub fn read<T>(&self, read: impl FnOnce(&Replicator) -> T) -> T {
        read(&self.replicator.borrow())
    }

    pub fn change(&self, change: impl FnOnce(&mut Replicator)) {
        change(&mut self.replicator.borrow_mut());
        self.changed.notify_one();
    }

    pub fn decide_gap(&self, key: &TopicPartition, end: i64, is_accepted: bool) {
        self.change(|replicator| replicator.decide_gap(key, end, is_accepted, self.now().mono));
    }

    pub fn errors(&self) -> Vec<String> {
        self.errors
            .borrow()
            .values()
            .map(Error::to_string)
            .collect()
    }

    /// Runs the replicator until `work` completes.
    pub async fn run_during<T>(&self, work: impl Future<Output = T>) -> T {
        tokio::select! {
            result = work => result,
            never = self.exchange() => match never {},
            never = self.refresh_metadata(Side::Source) => match never {},
            never = self.refresh_metadata(Side::Target) => match never {},
        }
    }

    /// Waits until the condition holds. Returns false if no partition has advanced for `default.api.timeout.ms`.
    pub async fn wait_until(&self, condition: impl Fn(&Replicator) -> bool) -> bool {
        let mut best = 0;
        let mut advanced_at = Instant::now();
        while !self.read(&condition) {
            let position = self.read(|replicator| {
                let positions = replicator.progress().map(|partition| {
                    let is_checked = partition.state != State::Checking;
                    i128::from(partition.copied.unwrap_or(0))
                        + i128::from(partition.compared_to)
                        + i128::from(is_checked)
                });
                positions.sum::<i128>()
            });
            if position > best {
                best = position;
                advanced_at = Instant::now();
            } else if advanced_at.elapsed()
                > self
                    .config
                    .source
                    .api_timeout
                    .max(self.config.target.api_timeout)
            {
                return false;
            }
            sleep(CHECK_INTERVAL).await;
        }
        true
    }

    fn now(&self) -> Now {
        Now {
            mono: milena_base::Instant::ZERO + self.started.elapsed(),
            wall: Timestamp(now_millis()),
        }
    }

    async fn exchange(&self) -> Infallible {
        let mut connections: BTreeMap<Route, Arc<Connection>> = BTreeMap::new();
        let mut tasks: JoinSet<Completed> = JoinSet::new();
        loop {
            let calls = self.replicator.borrow_mut().poll(self.now());
            for call in calls {
                let Route { side, node, .. } = call.route;
                let connection = connections
                    .remove(&call.route)
                    .filter(|connection| connection.is_open());
                let address = self.addresses.borrow().get(&(side, node)).cloned();
                tasks.spawn(send(
                    call,
                    connection,
                    address,
                    self.config.client_config(side).clone(),
                ));
            }

            let pause = self.read(Replicator::deadline).since(self.now().mono);
            let mut completed = tokio::select! {
                Some(completed) = tasks.join_next() => Some(completed),
                _ = timeout(pause.min(METADATA_INTERVAL), self.changed.notified()) => None,
            };
            while let Some(joined) = completed {
                let (id, route, connection, result) =
                    joined.expect("sending a request does not panic");
                if connection.as_ref().is_some_and(|it| it.has_timed_out()) {
                    // The idle connections to that broker are probably dead too, and each would cost another timeout.
                    connections.retain(|it, _| (it.side, it.node) != (route.side, route.node));
                }
                connections.extend(connection.map(|connection| (route, connection)));
                let result = result.map_err(|error| error.to_string());
                self.replicator
                    .borrow_mut()
                    .on_response(id, result, self.now());
                completed = tasks.try_join_next();
            }
        }
    }

    async fn refresh_metadata(&self, side: Side) -> Infallible {
        let mut client = self.config.client(side);
        loop {
            let partitions = self.read(|replicator| replicator.progress().count());
            let intervals = partitions
                .div_ceil(PARTITIONS_PER_INTERVAL)
                .clamp(1, INTERVALS_MAX);
            let due = Instant::now() + METADATA_INTERVAL * intervals as u32;
            let is_needed = || {
                self.errors.borrow().contains_key(&side) || self.read(|it| it.needs_metadata(side))
            };
            while Instant::now() < due && !is_needed() {
                sleep(CHECK_INTERVAL).await;
            }

            let topics = self.read(Replicator::topic_names);
            match client.metadata_once(Some(&topics), false).await {
                Ok(response) => {
                    let nodes = client.nodes().values();
                    let addresses = nodes.map(|node| ((side, node.id), node.address.clone()));
                    self.addresses.borrow_mut().extend(addresses);
                    self.errors.borrow_mut().remove(&side);
                    self.change(|replicator| replicator.on_metadata(side, &response));
                }
                Err(error) => {
                    self.errors
                        .borrow_mut()
                        .insert(side, Error::request(side, error));
                    sleep(client.config().retry_backoff_max).await;
                }
            }
            sleep(METADATA_INTERVAL_MIN).await;
        }
    }
}

async fn send(
    call: Call,
    connection: Option<Arc<Connection>>,
    address: Option<Address>,
    config: ClientConfig,
) -> Completed {
    let id = call.id;
    let route = call.route;
    let label = format!("broker {}", route.node);
    let opened = match (connection, address) {
        (Some(connection), _) => Ok(connection),
        (None, Some(address)) => Connection::open(&address, (&label, true), &config)
            .await
            .map(Arc::new),
        (None, None) => Err(ClientError::NotKnown(format!(
            "{label} is not in the cluster's metadata"
        ))),
    };
    let connection = match opened {
        Ok(connection) => connection,
        Err(error) => return (id, route, None, Err(error)),
    };

    let version = call.version_max;
    let result = match call.request {
        Request::Fetch(request) => call_once(&connection, request, version)
            .await
            .map(Response::Fetch),
        Request::ListOffsets(request) => call_once(&connection, request, version)
            .await
            .map(Response::ListOffsets),
        Request::Produce(request) => call_once(&connection, request, version)
            .await
            .map(Response::Produce),
    };
    (id, route, Some(connection), result)
}

async fn call_once<R: milena_protocol::Request>(
    connection: &Connection,
    request: R,
    version_max: i16,
) -> Result<R::Response, ClientError> {
    let pending = connection.send_capped(&request, version_max)?;
    // The frame has a copy of the records, and the memory budget counts only one.
    drop(request);
    pending.response().await
}
