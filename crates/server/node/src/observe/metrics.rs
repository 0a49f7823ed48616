//! `metrics.listener`: `/metrics` for Prometheus, and `/live` and `/ready` for health checks.
//!
//! The listener has a dedicated thread, and pages are rendered on another, low-priority thread, so no Kafka request
//! waits for them.

use std::sync::Arc;
use std::time::Duration;

use milena_broker::mailbox::LagSamplerEvent;
use milena_broker::monitoring::{SystemStats, metrics};
use milena_config::{Secret, keys};
use milena_metrics::{AnonymousSink, BeanQuery, Beans, FamilyFilter, FilteredSink, Sink, Text};
use milena_web::{Address, Body, Login, Options, Request, Response, ResponseFuture, Server};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tracing::{info, warn};

use crate::context::NodeContext;
use crate::context::last_minute::{UsageSample, idle_ratio};
use crate::os::{platform, thread};
use crate::threads::NETWORK_THREADS;

/// How long a scrape waits while another page is being rendered.
pub(super) const RENDER_WAIT_MAX: Duration = Duration::from_secs(10);
/// How long the first scrape waits for a sample of the groups.
const LAG_SAMPLE_WAIT_MAX: Duration = Duration::from_secs(1);
const LAG_SAMPLE_POLL_INTERVAL: Duration = Duration::from_millis(5);
pub(super) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Starts the listener, if one is configured. A failure does not stop the node.
pub fn start(node: &Arc<NodeContext>) -> Option<Server> {
    let layers = node.broker.view.layers();
    let config = layers.current();
    let listener = config.get(keys::METRICS_LISTENER)?.trim();
    if listener.is_empty() {
        return None;
    }
    match start_at(listener, node) {
        Ok(server) => {
            info!("metrics are served on {}", server.address());
            Some(server)
        }
        Err(reason) => {
            warn!("there are no metrics: metrics.listener={listener}: {reason}");
            None
        }
    }
}

fn start_at(listener: &str, node: &Arc<NodeContext>) -> Result<Server, String> {
    let address: Address = listener.parse()?;
    let mut options = Options::named("metrics");
    options.hosts = allowed_hosts(&address, node);
    if address.tls {
        let tls_node = node.clone();
        let current_tls = move || tls_node.certificates.for_metrics();
        current_tls().ok_or("there is no certificate that can be used")?;
        options.tls = Some(Arc::new(move || {
            current_tls().expect("one that was there once stays")
        }));
    }
    let socket = address.bind().map_err(|error| error.to_string())?;
    let handler = Arc::new(MetricsHandler::new(node));
    // A web page can reach a loopback port through DNS rebinding. Other listeners are open to the network or need a
    // password, and are scraped under names that this node cannot know.
    let bound_address = socket.local_addr().map_err(|error| error.to_string())?;
    let is_loopback = bound_address.ip().to_canonical().is_loopback();
    options.checks_host = if is_loopback && handler.login.is_none() {
        |path| path == "/metrics"
    } else {
        |_| false
    };
    if handler.hides_names {
        warn!(
            "metrics that name topics, groups or users are omitted until metrics.password is set"
        );
    }
    let handle = move |request| -> ResponseFuture { Box::pin(handler.clone().handle(request)) };
    Server::start(socket, options, Arc::new(handle)).map_err(|error| error.to_string())
}

/// `metrics.password`, if it is set.
pub(super) fn login(node: &NodeContext) -> Option<Login> {
    let layers = node.broker.view.layers();
    let password = Secret::reveal(layers.current().get(keys::METRICS_PASSWORD)?);
    (!password.is_empty()).then(|| Login::new(None, password))
}

/// This machine's host names, in addition to its addresses.
pub(super) fn allowed_hosts(address: &Address, node: &NodeContext) -> Vec<String> {
    let listeners = node.broker.view.settings.listeners.iter();
    let advertised = listeners.map(|listener| listener.advertised_host.clone());
    advertised
        .chain([address.host.clone(), crate::os::host::name()])
        .collect()
}

pub(super) struct MetricsHandler {
    node: Arc<NodeContext>,
    login: Option<Login>,
    /// `metrics.hide.names` is set, and there is no password.
    hides_names: bool,
    /// Only one page is rendered at a time.
    render_permit: Arc<Semaphore>,
}

impl MetricsHandler {
    fn new(node: &Arc<NodeContext>) -> MetricsHandler {
        let layers = node.broker.view.layers();
        let login = login(node);
        let hides_names = layers.current().get(keys::METRICS_HIDE_NAMES) && login.is_none();
        MetricsHandler {
            node: node.clone(),
            login,
            hides_names,
            render_permit: Arc::new(Semaphore::new(1)),
        }
    }

    /// A handler for a second address. There is none unless `metrics.listener` has all addresses and no TLS.
    pub(super) fn if_public(node: &Arc<NodeContext>) -> Option<MetricsHandler> {
        let layers = node.broker.view.layers();
        let listener = layers.current().get(keys::METRICS_LISTENER)?;
        let address: Address = listener.parse().ok()?;
        (address.host.is_empty() && !address.tls).then(|| MetricsHandler::new(node))
    }

    async fn handle(self: Arc<Self>, request: Request) -> Response {
        if !matches!(request.method(), "GET" | "HEAD") {
            return Response::text(405, "These pages are read-only.").with("allow", "GET, HEAD");
        }
        if request.path() == "/metrics" {
            return self.render_metrics(&request).await;
        }
        let not_found = || Response::text(404, "The pages are /metrics, /live and /ready.");
        health(&self.node, &request).unwrap_or_else(not_found)
    }

    pub(super) async fn render_metrics(&self, request: &Request) -> Response {
        let login = self.login.as_ref();
        if let Some(Err(rejection)) = login.map(|login| login.check(request, "metrics")) {
            return rejection;
        }
        let queries = request.query();
        let beans: Option<Vec<BeanQuery>> = queries.all("mbean[]").map(BeanQuery::parse).collect();
        let Some(beans) = beans else {
            return Response::text(
                400,
                "mbean[] must have the form domain:key=value,key=value; * and ? are wildcards.",
            );
        };
        let included_names = request.query().all("name[]").map(str::to_owned).collect();
        let Ok(permit) = timeout(RENDER_WAIT_MAX, self.render_permit.clone().acquire_owned()).await
        else {
            return Response::text(503, "Another scrape is in progress.");
        };
        let content_type = if beans.is_empty() {
            CONTENT_TYPE
        } else {
            "application/x-ndjson"
        };
        let node = self.node.clone();
        let hides_names = self.hides_names;
        let body = Body::from_writer(move |out| {
            let _permit = permit;
            thread::lower_priority();
            let export = |sink: &mut dyn Sink| {
                if hides_names {
                    export_metrics(&node, included_names, &mut AnonymousSink(sink));
                } else {
                    export_metrics(&node, included_names, sink);
                }
            };
            if !beans.is_empty() {
                let mut beans = Beans::new(beans, out);
                export(&mut beans);
                return beans.end();
            }
            let mut text = Text::new(out);
            export(&mut text);
            text.end()
        });
        Response::new(200, content_type, body)
    }
}

/// The response to `/live` or `/ready`, or `None` for another page.
pub(super) fn health(node: &NodeContext, request: &Request) -> Option<Response> {
    match request.path() {
        "/live" => Some(liveness(node)),
        "/ready" => {
            let requires_sync = request.query().all("in-sync").any(|it| it == "true");
            Some(readiness(node, requires_sync))
        }
        _ => None,
    }
}

fn readiness(node: &NodeContext, requires_sync: bool) -> Response {
    match metrics::readiness(&node.broker, requires_sync) {
        Ok(()) => Response::text(200, "ready"),
        Err(reason) if reason.is_about_sync() => {
            Response::text(503, format!("not in sync\nreason: {reason}"))
        }
        Err(reason) => Response::text(503, format!("not ready\nreason: {reason}")),
    }
}

/// Names the stuck threads, but fails only if a restart would help.
fn liveness(node: &NodeContext) -> Response {
    let liveness = metrics::liveness(&node.broker, node.clock.mono());
    let (status, mut text) = if liveness.needs_restart() {
        (503, "not live".to_owned())
    } else {
        (200, "live".to_owned())
    };
    text.extend(liveness.stuck.iter().map(|it| format!("\nstuck: {it}")));
    if !liveness.stuck.is_empty() {
        text += &format!("\nreason: {}", liveness.verdict);
    }
    Response::text(status, text)
}

/// Exports all metrics except those in `metrics.exclude`. If `included_names` is not empty, it exports just those.
pub fn export_metrics(node: &NodeContext, included_names: Vec<String>, sink: &mut dyn Sink) {
    let layers = node.broker.view.layers();
    let filter = FamilyFilter {
        only: included_names,
        except: layers.current().get(keys::METRICS_EXCLUDE).to_vec(),
    };
    export_filtered(node, &filter, sink);
}

pub(super) fn export_filtered(node: &NodeContext, filter: &FamilyFilter, sink: &mut dyn Sink) {
    node.broker.view.counts.machine.set(system_stats(node));
    if metrics::needs_lag_sample(|name| filter.includes(name)) {
        sample_group_lag(node);
    }
    let mut filtered = FilteredSink { filter, sink };
    metrics::collect(&node.broker, node.clock.now(), &mut filtered);
    node.app_metrics.export(&mut filtered);
}

/// Starts sampling groups for the next few minutes. Only the first caller waits for the result, and only briefly.
fn sample_group_lag(node: &NodeContext) {
    let deadline = node.clock.now().mono + LAG_SAMPLE_WAIT_MAX;
    node.dispatch_action(LagSamplerEvent::MetricsRequested.into());
    while node.broker.lag_samples.newest().is_none() && node.clock.now().mono < deadline {
        std::thread::sleep(LAG_SAMPLE_POLL_INTERVAL);
    }
}

fn system_stats(node: &NodeContext) -> SystemStats {
    let view = &node.broker.view;
    let now = node.clock.now();
    let cpu_time = platform::threads_cpu_time(NETWORK_THREADS);
    let current = UsageSample {
        at: now.mono,
        cpu_time: cpu_time.unwrap_or_default(),
        busy_time: view.counts.requests.busy_time(),
        listeners: node.connections.traffic(view.settings.listeners.len()),
    };
    let baseline = node.usage_samples.baseline(&current);
    let elapsed = current.at.since(baseline.at);
    let idle_ratio_of = |busy: fn(&UsageSample) -> Duration| {
        let busy = busy(&current).saturating_sub(busy(&baseline));
        idle_ratio(busy, elapsed, view.request_threads())
    };
    let mut started = now.wall;
    started.0 -= now.mono.as_millis() as i64;
    SystemStats {
        network_idle_ratio: cpu_time.map(|_| idle_ratio_of(|sample| sample.cpu_time)),
        handler_idle_ratio: idle_ratio_of(|sample| sample.busy_time),
        listeners_baseline: (elapsed, baseline.listeners),
        listeners: current.listeners,
        requests_queued: node.offload.queued_count(),
        responses_queued: node.memory.queued_responses.get(),
        memory_pools: node.memory.usage().collect(),
        request_memory: node.memory.request_memory(),
        process: platform::process(started),
    }
}
