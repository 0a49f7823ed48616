//! The two routes of Strimzi's Java agent, which are served if `KAFKA_OPTS` names that agent.
//!
//! The pod's probe requests `/v1/ready`. If a pod stays unready, the operator requests `/v1/broker-state`, and restarts
//! the pod unless it is recovering its logs.

use std::io;
use std::sync::Arc;

use milena_broker::monitoring::metrics::readiness;
use milena_config::{NodeConfig, Properties};
use milena_health::NotReady;
use milena_http_client::kubernetes;
use milena_tls::ServerTls;
use milena_web::{Address, Handler, Options, Request, Response, ResponseFuture, Server, Sockets};

use crate::context::NodeContext;

/// The agent's file has no addresses. These keys are Milena's, for several nodes on one host.
const READINESS_LISTENER: (&str, &str) = ("readinessListener", "localhost:8080");
const STATE_LISTENER: (&str, &str) = ("brokerStateListener", ":8443");

/// Values of Kafka's `BrokerState`.
const STARTING: u8 = 1;
const RECOVERY: u8 = 2;
const RUNNING: u8 = 3;
const PENDING_CONTROLLED_SHUTDOWN: u8 = 6;

/// The contents of the agent's file, with the certificates that it names.
pub struct AgentSettings {
    readiness: Address,
    state: Address,
    tls: Arc<ServerTls>,
}

impl AgentSettings {
    /// Returns `None` unless the node runs under Strimzi. This waits for the Kubernetes API server.
    pub fn read(config: &NodeConfig) -> Result<Option<AgentSettings>, String> {
        let Some(path) = &config.system_properties().strimzi_agent else {
            return Ok(None);
        };
        let agent = std::fs::read(path)
            .map_err(|error| error.to_string())
            .and_then(|bytes| Properties::parse(&bytes).map_err(|error| error.to_string()))
            .and_then(|settings| AgentSettings::from_properties(&settings));
        let in_file = |reason| {
            format!(
                "Strimzi's agent in KAFKA_OPTS: {}: {reason}",
                path.display()
            )
        };
        agent.map(Some).map_err(in_file)
    }

    fn from_properties(settings: &Properties) -> Result<AgentSettings, String> {
        let address =
            |(key, default): (&str, &str)| settings.get(key).unwrap_or(default).parse::<Address>();
        Ok(AgentSettings {
            tls: Arc::new(server_tls(settings)?),
            readiness: address(READINESS_LISTENER)?,
            state: address(STATE_LISTENER)?,
        })
    }
}

/// The bound ports.
pub struct StrimziAgent {
    readiness: Sockets,
    state: Sockets,
    tls: Arc<ServerTls>,
}

impl StrimziAgent {
    pub fn bind(settings: AgentSettings) -> Result<StrimziAgent, String> {
        let bind = |address: Address| {
            address
                .bind()
                .map_err(|error| format!("Strimzi's agent in KAFKA_OPTS: {address}: {error}"))
        };
        Ok(StrimziAgent {
            readiness: bind(settings.readiness)?,
            state: bind(settings.state)?,
            tls: settings.tls,
        })
    }

    /// Serves until the result is dropped.
    pub fn serve(self, node: &Arc<NodeContext>) -> io::Result<[Server; 2]> {
        let routes = Arc::new(Routes { node: node.clone() });
        let ready = handler("/v1/ready", routes.clone(), Routes::readiness);
        let state = handler("/v1/broker-state", routes, Routes::broker_state);
        let tls = self.tls;
        let mut options = Options::named("broker-state");
        options.tls = Some(Arc::new(move || tls.clone()));
        // The client's certificate is what permits a request.
        options.checks_host = |_| false;
        Ok([
            Server::start(self.readiness, Options::named("readiness"), ready)?,
            Server::start(self.state, options, state)?,
        ])
    }
}

/// Presents the pod's certificate, and requires one from the cluster's CA.
fn server_tls(settings: &Properties) -> Result<ServerTls, String> {
    let required = |key: &str| {
        let missing = || format!("{key} is missing; this version of Strimzi is not supported");
        settings.get(key).ok_or_else(missing)
    };
    let namespace = required("namespace")?;
    let pod = required("sslKeyStoreSecretName")?;
    let identity = kubernetes::secret(namespace, pod)?;
    let mut authorities = kubernetes::secret(namespace, required("sslTrustStoreSecretName")?)?;
    authorities.retain(|key, _| key.ends_with(".crt"));
    let authorities: Vec<String> = authorities.into_values().collect();
    if authorities.iter().all(|it| it.trim().is_empty()) {
        // Without a trust store, every public CA would be accepted.
        return Err("the Secret of the cluster's CA has no certificate".into());
    }
    let keys = |key: &str| match key {
        "ssl.keystore.type" | "ssl.truststore.type" => Some("PEM".to_owned()),
        "ssl.keystore.key" => identity.get(&format!("{pod}.key")).cloned(),
        "ssl.keystore.certificate.chain" => identity.get(&format!("{pod}.crt")).cloned(),
        "ssl.truststore.certificates" => Some(authorities.join("\n")),
        "ssl.client.auth" => Some("required".to_owned()),
        _ => None,
    };
    ServerTls::new(&keys, &|path| std::fs::read(path)).map_err(|error| error.to_string())
}

fn handler(path: &'static str, routes: Arc<Routes>, respond: fn(&Routes) -> Response) -> Handler {
    Arc::new(move |request: Request| -> ResponseFuture {
        let response = if request.path().trim_end_matches('/') == path {
            respond(&routes)
        } else {
            Response::text(404, format!("The only page is {path}."))
        };
        Box::pin(std::future::ready(response))
    })
}

struct Routes {
    node: Arc<NodeContext>,
}

impl Routes {
    fn config<T>(&self, read: fn(&NodeConfig) -> T) -> T {
        read(self.node.broker.view.layers().fixed())
    }

    fn readiness(&self) -> Response {
        match self.check_broker().and_then(|()| self.check_controller()) {
            Ok(()) => Response::new(204, "text/plain", String::new()),
            Err(reason) => Response::text(503, format!("not ready: {reason}")),
        }
    }

    fn check_broker(&self) -> Result<(), String> {
        if !self.config(NodeConfig::is_broker) {
            return Ok(());
        }
        readiness(&self.node.broker, false).map_err(|reason| reason.to_string())
    }

    fn check_controller(&self) -> Result<(), String> {
        let waits = &self.node.broker.peers.waits;
        waits.review_controller_wait(self.node.clock.mono())
    }

    /// Segments are not counted in advance. The operator only logs the numbers, and takes a missing one as 0.
    fn broker_state(&self) -> Response {
        if !self.config(NodeConfig::is_broker) {
            return Response::text(404, "This node is not a broker.");
        }
        let logs = self.node.broker.partitions.logs_to_open();
        let state = match readiness(&self.node.broker, false) {
            Err(NotReady::Stopping) => PENDING_CONTROLLED_SHUTDOWN,
            Err(_) if logs > 0 => RECOVERY,
            Err(NotReady::Fenced) => STARTING,
            _ => RUNNING,
        };
        let body = if state == RECOVERY {
            format!(
                r#"{{"brokerState":{state},"recoveryState":{{"remainingLogsToRecover":{logs}}}}}"#
            )
        } else {
            format!(r#"{{"brokerState":{state}}}"#)
        };
        Response::new(200, "application/json", body)
    }
}
