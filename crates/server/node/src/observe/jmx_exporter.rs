//! The address of the JMX exporter's `-javaagent` option, served with the rules of its file.
//!
//! As for `metrics.listener`, pages are rendered on a low-priority thread, and a failure does not stop the node.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use milena_http_client::run_on_thread;
use milena_jmx_exporter::{Agent, Exporter, JavaAgent, Login, Version, java_agents};
use milena_metrics::{FamilyFilter, Sink};
use milena_protocol::describe_log_dirs_response::ExporterProblem;
use milena_web::{Address, Body, Options, Request, Response, ResponseFuture, Server};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tracing::{info, warn};

use super::metrics::{self, CONTENT_TYPE, MetricsHandler, RENDER_WAIT_MAX};
use crate::context::NodeContext;
use crate::os::thread;

/// Where `kafka-jmx.sh` looks by default. In the container, `metrics.listener` leaves this port to the exporter.
const JMX_TOOL_PORT: u16 = 9404;

/// Starts a listener for each agent in the environment. `metrics` is the server of `metrics.listener`.
pub fn start(node: &Arc<NodeContext>, metrics: Option<&Server>) -> Vec<Server> {
    let mut servers = Vec::new();
    for (index, agent) in java_agents(|name| std::env::var(name).ok())
        .into_iter()
        .enumerate()
    {
        let reporter = |subject: String| Reporter {
            node: node.clone(),
            index,
            subject,
        };
        match agent {
            JavaAgent::Exporter(agent) => {
                let reporter = reporter(agent.file.display().to_string());
                let started = start_agent(&agent, reporter.clone(), metrics);
                servers.extend(started.inspect_err(|reason| reporter.report_failure(reason)));
            }
            JavaAgent::Malformed { jar } => {
                reporter(format!("-javaagent:{jar}"))
                    .report_failure("its arguments are not [HOST:]PORT:FILE");
            }
            JavaAgent::Other { jar } if is_strimzi_agent(node, &jar) => {}
            JavaAgent::Other { jar } => warn!("-javaagent:{jar} is ignored: there is no JVM"),
        }
    }
    servers
}

/// Whether the node serves the routes of this agent. Another agent may have a similar name.
fn is_strimzi_agent(node: &NodeContext, jar: &str) -> bool {
    let layers = node.broker.view.layers();
    let name = jar.rsplit_once('/').map_or(jar, |(_, name)| name);
    name.starts_with("kafka-agent-") && layers.fixed().system_properties().strimzi_agent.is_some()
}

/// Passes the problems of one agent to the log and the doctor.
#[derive(Clone)]
struct Reporter {
    node: Arc<NodeContext>,
    index: usize,
    /// The file or the option.
    subject: String,
}

impl Reporter {
    fn report_failure(&self, reason: &str) {
        self.report(&[format!("nothing is served: {reason}")], false);
    }

    fn report(&self, problems: &[String], is_serving: bool) {
        let problems = problems.iter().map(|problem| {
            let description = format!("{}: {problem}", self.subject);
            warn!("JMX exporter: {description}");
            ExporterProblem {
                description: description.into(),
                is_serving,
            }
        });
        let counts = &self.node.broker.view.counts;
        counts.exporter_problems.set(self.index, problems.collect());
    }
}

fn start_agent(
    agent: &Agent,
    reporter: Reporter,
    metrics: Option<&Server>,
) -> Result<Server, String> {
    let version = agent.version().unwrap_or_else(|| {
        info!(
            "JMX exporter: the version of {} is unknown, so metrics are named as by version 1",
            agent.jar
        );
        Version::V1
    });
    let exporter = Exporter::load(agent.file.clone(), version)?;
    let settings = exporter.server().clone();
    let access = match Login::new(&settings)? {
        Some(login) => Access::File(Arc::new(login)),
        None if settings.authenticates() => Access::Open,
        None => metrics::login(&reporter.node).map_or(Access::Open, Access::MetricsPassword),
    };
    let address = Address {
        host: agent.host.clone(),
        port: agent.port,
        tls: settings.tls.is_some(),
    };
    let mut options = Options::named("jmx-exporter");
    let load_tls = settings.tls.map(|tls| move || tls.load());
    options.tls = load_tls.map(milena_web::reloading_tls).transpose()?;
    let socket = address.bind().map_err(|error| match metrics {
        Some(server) if server.address().port() == agent.port => {
            format!("metrics.listener has port {}; give it another", agent.port)
        }
        _ => format!("{address}: {error}"),
    })?;
    options.hosts = metrics::allowed_hosts(&address, &reporter.node);
    // As on `metrics.listener`, this prevents DNS rebinding.
    let is_loopback = socket
        .local_addr()
        .is_ok_and(|it| it.ip().to_canonical().is_loopback());
    if !is_loopback || !matches!(access, Access::Open) {
        options.checks_host = |_| false;
    }
    if matches!(access, Access::MetricsPassword(_)) {
        info!(
            "JMX exporter: {address} requires metrics.password, because its file has no authentication"
        );
    }
    reporter.report(&exporter.warnings(), true);
    let mbeans = MetricsHandler::if_public(&reporter.node).filter(|_| agent.port == JMX_TOOL_PORT);
    let handler = Arc::new(ExporterHandler {
        mbeans,
        reporter,
        exporter: Mutex::new(exporter),
        access,
        path: settings.path,
        version,
        render_permit: Arc::new(Semaphore::new(1)),
        login_permit: Arc::new(Semaphore::new(1)),
    });
    let handle = move |request| -> ResponseFuture { Box::pin(handler.clone().handle(request)) };
    let server =
        Server::start(socket, options, Arc::new(handle)).map_err(|error| error.to_string())?;
    info!(
        "JMX exporter: the rules of {} are served on {}",
        agent.file.display(),
        server.address()
    );
    Ok(server)
}

/// What a request must present, apart from a client certificate.
enum Access {
    Open,
    File(Arc<Login>),
    /// A second address must not reveal what that password protects.
    MetricsPassword(milena_web::Login),
}

struct ExporterHandler {
    reporter: Reporter,
    exporter: Mutex<Exporter>,
    /// Responds to `kafka-jmx.sh` as `metrics.listener` does.
    mbeans: Option<MetricsHandler>,
    access: Access,
    path: String,
    version: Version,
    /// Only one page is rendered at a time.
    render_permit: Arc<Semaphore>,
    /// Only one password is hashed at a time, so that wrong ones cannot occupy all cores.
    login_permit: Arc<Semaphore>,
}

impl ExporterHandler {
    async fn handle(self: Arc<Self>, request: Request) -> Response {
        if !matches!(request.method(), "GET" | "HEAD") {
            return Response::text(405, "These pages are read-only.").with("allow", "GET, HEAD");
        }
        // As on `metrics.listener`, probes need no password.
        if let Some(response) = metrics::health(&self.reporter.node, &request) {
            return response;
        }
        if let Err(rejection) = self.authenticate(&request).await {
            return rejection;
        }
        let is_from_tool = request.query().all("mbean[]").count() > 0;
        if is_from_tool && let Some(mbeans) = &self.mbeans {
            return mbeans.render_metrics(&request).await;
        }
        if request.path().trim_end_matches('/') == self.path.trim_end_matches('/') {
            return self.render(&request).await;
        }
        let hint = format!("The metrics are at {}.", self.path);
        match request.path() {
            "/-/healthy" => Response::text(200, "Exporter is healthy."),
            _ if self.version == Version::V0 => self.render(&request).await,
            "/" => Response::text(200, hint),
            _ => Response::text(404, hint),
        }
    }

    async fn authenticate(&self, request: &Request) -> Result<(), Response> {
        let login = match &self.access {
            Access::Open => return Ok(()),
            Access::MetricsPassword(login) => return login.check(request, "metrics"),
            Access::File(login) => login.clone(),
        };
        let header = request
            .header("authorization")
            .unwrap_or_default()
            .to_owned();
        if login.remembers(&header) {
            return Ok(());
        }
        let Ok(permit) = timeout(RENDER_WAIT_MAX, self.login_permit.clone().acquire_owned()).await
        else {
            return Err(Response::text(503, "Other logins are in progress."));
        };
        let verified = run_on_thread(move || {
            let _permit = permit;
            thread::lower_priority();
            login.verify(&header)
        });
        let unavailable = |_| Response::text(503, "The login cannot be verified now.");
        if verified.await.map_err(unavailable)? {
            return Ok(());
        }
        let rejection = Response::text(401, "This page requires a user name and a password.");
        Err(rejection.with("www-authenticate", "Basic realm=\"/\""))
    }

    async fn render(self: Arc<Self>, request: &Request) -> Response {
        let names: Vec<String> = request.query().all("name[]").map(str::to_owned).collect();
        let Ok(permit) = timeout(RENDER_WAIT_MAX, self.render_permit.clone().acquire_owned()).await
        else {
            return Response::text(503, "Another scrape is in progress.");
        };
        let body = Body::from_writer(move |out| {
            let _permit = permit;
            thread::lower_priority();
            let mut exporter = self.exporter.lock().unwrap_or_else(PoisonError::into_inner);
            if exporter.reload() {
                info!("JMX exporter: {} has changed", self.reporter.subject);
                self.reporter.report(&exporter.warnings(), true);
            }
            let node = &self.reporter.node;
            let collect = |sink: &mut dyn Sink| {
                metrics::export_filtered(node, &FamilyFilter::default(), sink)
            };
            let uptime = Duration::from_millis(node.clock.mono().as_millis());
            exporter.scrape(uptime, &collect, &names, out)
        });
        Response::new(200, CONTENT_TYPE, body)
    }
}
