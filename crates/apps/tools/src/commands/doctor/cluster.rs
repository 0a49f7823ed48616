//! Connects to a cluster and collects the input of the checks: a snapshot, and a probe of each broker.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use milena_admin::Snapshot;
use milena_admin::late_groups::LateGroups;
use milena_admin::snapshot::Quorum;
use milena_admin::unread_deletions::UnreadDeletions;
use milena_base::{BrokerId, ErrorCode};
use milena_cli::connect::{self, Properties};
use milena_cli::transactions::OpenTransaction;
use milena_client::groups::GroupListing;
use milena_client::{Address, Client, ClientConfig, Connection, Error, port_mismatch};
use milena_protocol::describe_transactions_response::TransactionState;
use milena_protocol::list_groups_response::ListedGroup;
use milena_protocol::{
    DescribeTransactionsRequest, ListGroupsRequest, ListTransactionsRequest, Request,
};
use milena_tls::Certificate;
use tokio::net::lookup_host;
use tokio::task::JoinSet;
use tokio::time::{Duration, Instant, timeout_at};

use super::checks::{long_transactions, quorums, shared_cluster, stuck_transactions, transactions};
use super::metrics::Metrics;
use super::probe::{self, Probe};
use crate::shared::issuers;

/// A value, or the reason why it could not be fetched.
pub type Probed<T> = Result<T, String>;

/// The timeout for the first connection, and for each round of the snapshot.
const TIMEOUT: Duration = Duration::from_secs(3);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const GROUPS_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub struct Cluster {
    /// The bootstrap address that responded.
    pub bootstrap: Address,
    /// The addresses that its host name resolves to.
    pub bootstrap_ips: Vec<IpAddr>,
    /// The CAs in the client's trust store.
    pub trusted: Vec<Certificate>,
    pub snapshot: Snapshot,
    /// The quorums that other addresses of this cluster report.
    pub other_quorums: Vec<(Address, Quorum)>,
    pub enforcement: shared_cluster::Enforcement,
    pub unread_deletions: UnreadDeletions,
    pub late_groups: LateGroups,
    /// By broker id, for the brokers that the snapshot reached.
    pub probes: BTreeMap<BrokerId, Probe>,
    /// Each coordinator's groups, with the causes of their latest rebalances.
    pub groups: Vec<Probed<Vec<ListedGroup>>>,
    /// Transactions that have been open for too long and that no coordinator knows.
    pub hanging: Probed<Vec<OpenTransaction>>,
    /// Transactions that are decided but do not end.
    pub stuck_transactions: Probed<Vec<TransactionState>>,
    /// Undecided transactions that began long ago, the oldest first.
    pub long_transactions: Probed<Vec<TransactionState>>,
}

impl Cluster {
    /// The groups of the brokers that listed them.
    pub fn listed_groups(&self) -> impl Iterator<Item = &ListedGroup> {
        self.groups.iter().flatten().flatten()
    }

    /// The metrics of the brokers that returned them.
    pub fn metrics(&self) -> impl Iterator<Item = (BrokerId, &Metrics)> {
        self.probes
            .iter()
            .filter_map(|(id, probe)| Some((*id, probe.metrics.as_ref().ok()?)))
    }
}

/// The client configuration, and the properties that it was built from.
#[derive(Debug)]
pub struct Settings {
    pub config: ClientConfig,
    pub properties: Properties,
}

impl Settings {
    pub fn new(properties: Properties) -> Result<Settings, Error> {
        let config = ClientConfig::new(&properties)?;
        Ok(Settings { config, properties })
    }
}

/// Sends a request and waits for its response until the deadline.
pub async fn call<R: Request>(
    connection: &Connection,
    request: &R,
    deadline: Instant,
) -> Probed<R::Response> {
    match timeout_at(deadline, connection.call(request)).await {
        Ok(response) => response.map_err(|error| error.to_string()),
        Err(_) => Err(format!(
            "the {} request to {} timed out",
            R::API_KEY,
            connection.peer()
        )),
    }
}

/// Describes the transactions that a coordinator lists for this request.
pub async fn describe_transactions(
    connection: &Connection,
    request: &ListTransactionsRequest,
    deadline: Instant,
) -> Probed<Vec<TransactionState>> {
    let listed = call(connection, request, deadline).await?;
    Error::check(listed.error_code, None).map_err(|error| error.to_string())?;
    if listed.transaction_states.is_empty() {
        return Ok(Vec::new());
    }
    let ids = listed.transaction_states.into_iter();
    let request = DescribeTransactionsRequest {
        transactional_ids: ids.map(|state| state.transactional_id).collect(),
    };
    let described = call(connection, &request, deadline).await?;
    // An id can expire between the two requests. After another error, the transaction's state is unknown.
    let mut states = described.transaction_states;
    states.retain(|state| state.error_code != ErrorCode::TransactionalIdNotFound.code());
    for state in &states {
        Error::check(state.error_code, None).map_err(|error| error.to_string())?;
    }
    Ok(states)
}

/// Takes a snapshot through the first bootstrap address that responds, and returns that address too.
pub async fn snapshot(settings: &Settings) -> Result<(Address, Snapshot), Error> {
    let bootstrap = first_responding(&settings.config, Instant::now() + TIMEOUT).await?;
    let snapshot = Snapshot::take(&mut client_via(&bootstrap, settings), TIMEOUT).await?;
    Ok((bootstrap, snapshot))
}

fn client_via(bootstrap: &Address, settings: &Settings) -> Client {
    let mut config = settings.config.clone();
    config.bootstrap = vec![bootstrap.clone()];
    Client::new(config, connect::seed())
}

/// Takes a snapshot and probes all brokers concurrently.
pub async fn inspect(settings: Settings) -> Result<Cluster, Error> {
    let (bootstrap, snapshot) = snapshot(&settings).await?;
    let settings = Arc::new(settings);
    let deadline = Instant::now() + PROBE_TIMEOUT;
    let mut tasks = JoinSet::new();
    for broker in snapshot
        .live_brokers()
        .filter(|broker| broker.connectivity.is_ok())
    {
        let leader_partitions = probe::LeaderPartitions::for_broker(&snapshot, broker.id);
        tasks.spawn(probe::run(
            settings.clone(),
            broker.clone(),
            leader_partitions,
            deadline,
        ));
    }
    let (probes, enforcement, bootstrap_ips, other_quorums) = tokio::join!(
        tasks.join_all(),
        shared_cluster::fetch(&snapshot, &bootstrap, &settings.config, deadline),
        resolve(&bootstrap, deadline),
        quorums::describe_others(&snapshot, &bootstrap, &settings.config, deadline)
    );
    let probes: BTreeMap<BrokerId, Probe> = probes.into_iter().collect();
    let deadline = Instant::now() + PROBE_TIMEOUT;
    let (hanging, stuck_transactions, long_transactions) = tokio::join!(
        transactions::confirm(&snapshot, &probes, deadline),
        stuck_transactions::find(&snapshot, &probes, deadline),
        long_transactions::find(&snapshot, &probes, deadline)
    );
    let groups = list_groups(&probes, Instant::now() + TIMEOUT).await;
    // They run last, so that the offsets of many groups cannot make another check time out.
    let (unread_deletions, late_groups) = match all_groups(&snapshot, &groups) {
        Ok(all) => {
            let deadline = Instant::now() + GROUPS_TIMEOUT;
            let [mut first, mut second] = [(); 2].map(|()| client_via(&bootstrap, &settings));
            tokio::join!(
                UnreadDeletions::find(&mut first, all.clone(), deadline),
                LateGroups::find(&mut second, &all, deadline)
            )
        }
        Err(reason) => (
            UnreadDeletions::unknown(&reason),
            LateGroups::unknown(&reason),
        ),
    };
    Ok(Cluster {
        bootstrap,
        bootstrap_ips,
        trusted: issuers::trusted_by_client(&settings.properties),
        snapshot,
        other_quorums,
        enforcement,
        unread_deletions,
        late_groups,
        probes,
        groups,
        hanging,
        stuck_transactions,
        long_transactions,
    })
}

/// Lists each broker's groups with their rebalances. The responses can be large, so all checks share them.
async fn list_groups(
    probes: &BTreeMap<BrokerId, Probe>,
    deadline: Instant,
) -> Vec<Probed<Vec<ListedGroup>>> {
    let request = ListGroupsRequest {
        include_rebalances: true,
        ..Default::default()
    };
    // All requests are sent first, so that a slow broker does not use up the time of the others.
    let connections = probes
        .values()
        .filter_map(|probe| probe.connection.as_ref());
    let requests = Vec::from_iter(connections.map(|connection| connection.send(&request)));

    let mut listings = Vec::new();
    for sent in requests {
        let timeout = deadline.saturating_duration_since(Instant::now());
        let groups = async {
            let response = sent?.with_timeout(timeout).response().await?;
            Error::check(response.error_code, None).map(|()| response.groups)
        };
        listings.push(groups.await.map_err(|error| error.to_string()));
    }
    listings
}

fn all_groups(
    snapshot: &Snapshot,
    listings: &[Probed<Vec<ListedGroup>>],
) -> Probed<Vec<GroupListing>> {
    if listings.len() < snapshot.live_brokers().count() {
        return Err("the groups cannot be listed while a broker is unreachable".into());
    }

    // While its coordinator moves, two brokers can list a group.
    let mut groups = BTreeSet::new();
    for listing in listings {
        groups.extend(listing.as_ref()?.iter().map(GroupListing::from));
    }
    Ok(Vec::from_iter(groups))
}

async fn resolve(address: &Address, deadline: Instant) -> Vec<IpAddr> {
    let found = timeout_at(deadline, lookup_host((address.host.as_str(), address.port))).await;
    found
        .into_iter()
        .flatten()
        .flatten()
        .map(|found| found.ip())
        .collect()
}

/// Connects to all bootstrap addresses concurrently, so that an unresponsive one does not use up the timeout.
async fn first_responding(config: &ClientConfig, deadline: Instant) -> Result<Address, Error> {
    let mut connecting = JoinSet::new();
    for address in config.bootstrap.clone() {
        let config = config.clone();
        connecting.spawn(async move {
            let opened = open(&address, ("bootstrap server", false), &config, deadline).await;
            (address, opened)
        });
    }
    let mut last = None;
    while let Some(attempt) = connecting.join_next().await {
        match attempt {
            Ok((address, Ok(_))) => return Ok(address),
            Ok((address, Err(error))) => last = Some((address, error)),
            Err(_) => {}
        }
    }
    let (address, error) = last.expect("there is a bootstrap address");
    // A port that requires TLS or a login closes the connection without a response.
    match timeout_at(deadline, port_mismatch(&address, config)).await {
        Ok(Some(mismatch)) if matches!(error, Error::Disconnected { .. }) => Err(mismatch),
        _ => Err(error),
    }
}

/// [`Connection::open`] with a deadline.
pub async fn open(
    address: &Address,
    (name, advertised): (&str, bool),
    config: &ClientConfig,
    deadline: Instant,
) -> Result<Connection, Error> {
    let opened = timeout_at(
        deadline,
        Connection::open(address, (name, advertised), config),
    )
    .await;
    opened.unwrap_or_else(|_| {
        Err(Error::Connect {
            address: address.to_string(),
            label: name.to_owned(),
            advertised,
            reason: "timed out".into(),
        })
    })
}

#[cfg(test)]
impl Cluster {
    /// Healthy nodes that are both brokers and controllers.
    pub fn healthy(nodes: i32) -> Cluster {
        let mut snapshot = milena_admin::fixtures::cluster(nodes);
        for (id, broker) in &mut snapshot.brokers {
            broker.address = Address::new(format!("10.0.0.{id}"), 9092);
        }
        let probe = || Probe {
            connection: None,
            open_transactions: Ok(Vec::new()),
            max_timestamps: Ok(Vec::new()),
            listeners: Ok(Vec::new()),
            metrics: Ok(Metrics::default()),
        };
        Cluster {
            bootstrap: Address::new("10.0.0.1", 9092),
            bootstrap_ips: vec!["10.0.0.1".parse().expect("an address")],
            trusted: Vec::new(),
            snapshot,
            other_quorums: Vec::new(),
            enforcement: Default::default(),
            unread_deletions: Default::default(),
            late_groups: Default::default(),
            probes: (1..=nodes).map(|id| (BrokerId(id), probe())).collect(),
            groups: Vec::new(),
            hanging: Ok(Vec::new()),
            stuck_transactions: Ok(Vec::new()),
            long_transactions: Ok(Vec::new()),
        }
    }

    pub fn broker_mut(&mut self, id: i32) -> &mut milena_admin::snapshot::Broker {
        self.snapshot
            .brokers
            .get_mut(&BrokerId(id))
            .expect("the broker exists")
    }

    pub fn metrics_mut(&mut self, id: i32) -> &mut Metrics {
        let probe = self
            .probes
            .get_mut(&BrokerId(id))
            .expect("the broker exists");
        probe.metrics.as_mut().expect("it has metrics")
    }
}
