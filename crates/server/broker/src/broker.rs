//! The state shared by handlers and mailboxes: the metadata view, hosted partitions, parked requests, share partitions
//! and client telemetry.

use std::sync::Arc;

use milena_base::{Now, Prng};
use milena_config::NodeConfig;
use milena_connection::IncomingRequest;

use crate::damage::Findings;
use crate::events::caller::{Caller, ClientConnection, Operation, Resource};
use crate::events::reply::ConnectionId;
use crate::lag::LagSamples;
use crate::partitions::Partitions;
use crate::partitions::dirs::Dirs;
use crate::remote_reads::RemoteTier;
use crate::remote_reads::reads::RemoteReads;
use crate::shares::Shares;
use crate::stripes::{StripedArc, Stripes};
use crate::telemetry::Telemetry;
use crate::view::View;
use crate::view::settings::Settings;
use crate::waiting::Waiting;

/// How the client ids of Milena's and Apache Kafka's brokers begin.
const BROKER_CLIENT_ID_PREFIXES: [&str; 4] = [
    "broker-",
    "__remote_log_metadata_client_",
    "AddPartitionsManager-client-",
    "Persister-client-",
];

/// The parts of a node that all its threads share. Each part depends only on earlier ones. Functions take only the part
/// that they need.
#[derive(Clone)]
pub struct Broker {
    pub view: Arc<View>,
    pub partitions: Arc<Partitions>,
    pub waiting: Arc<Waiting>,
    pub remote: Arc<RemoteTier>,
    pub(crate) remote_reads: Arc<RemoteReads>,
    /// The same, striped by connection, because every fetch holds a reference to it.
    pub(crate) striped_remote_reads: Arc<Stripes<StripedArc<RemoteReads>>>,
    pub shares: Arc<Shares>,
    pub damage: Arc<Findings>,
    pub lag_samples: Arc<LagSamples>,
    pub telemetry: Arc<Telemetry>,
}

impl Broker {
    pub fn new(settings: Settings, config: NodeConfig, dirs: Dirs, mut prng: Prng) -> Broker {
        let telemetry = Telemetry::new(&config, prng.fork());
        let remote = Arc::new(RemoteTier::new(settings.remote_storage.clone()));
        let view = Arc::new(View::new(settings, config));
        let partitions = Arc::new(Partitions::new(view.clone(), dirs));
        let waiting = Arc::new(Waiting::new(partitions.clone(), prng));
        let remote_reads = Arc::new(RemoteReads::new(remote.clone(), &waiting));
        Broker {
            view,
            damage: Arc::new(Findings::new(partitions.clone())),
            partitions,
            remote,
            shares: Arc::new(Shares::new(waiting.clone(), remote_reads.clone())),
            striped_remote_reads: Arc::new(StripedArc::stripes(remote_reads.clone())),
            remote_reads,
            waiting,
            lag_samples: Arc::default(),
            telemetry: Arc::new(telemetry),
        }
    }

    /// Releases the state of a closed client connection.
    pub fn on_disconnect(&self, connection: ConnectionId) {
        self.waiting.on_disconnect(connection);
        self.telemetry.clients.on_disconnect(connection.0);
    }

    /// Whether a request comes from another broker, which may share its listener with clients. Any client can use a
    /// broker's client id, so it also needs a broker's permission.
    pub fn is_from_broker(&self, client: &ClientConnection, client_id: &[u8]) -> bool {
        let view = &self.view;
        let has_prefix = |prefix: &&str| client_id.starts_with(prefix.as_bytes());
        let operation = Operation::ClusterAction;
        let principal = client.session.principal();
        view.listener_name(client.listener) == view.settings.inter_broker_listener
            && BROKER_CLIENT_ID_PREFIXES.iter().any(has_prefix)
            && view
                .authorizer(client.connection)
                .is_none_or(|it| it.allows(&principal, client.host, operation, Resource::Cluster))
    }

    /// The client that sent a request over a connection.
    pub fn caller(
        &self,
        client: &ClientConnection,
        incoming: &IncomingRequest,
        now: Now,
    ) -> Caller {
        let mut caller = Caller::new(client, incoming, now);
        caller.authorizer = self.view.authorizer(client.connection);
        caller
    }
}
