//! Pushes this node's metrics to an OpenTelemetry collector over OTLP/HTTP. It is configured by the standard `OTEL_*`
//! variables, and is disabled without an endpoint.

mod settings;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use milena_base::{LogLimit, Timestamp, WhenFull};
use milena_http_client::run_on_thread;
use milena_http_client::{Client, Method, Options, Request};
use milena_telemetry::Export;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{info, warn};

use crate::context::NodeContext;
use crate::observe::metrics::export_metrics;
use settings::Settings;

/// The retry interval for an unreachable collector, until the next push is due.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
const CONTENT_TYPE: &str = "application/x-protobuf";

/// Pushes periodically until the node stops.
pub async fn export_periodically(node: Arc<NodeContext>) {
    let node_id = node.broker.view.node().to_string();
    let settings = match Settings::read(&|name| std::env::var(name).ok(), &node_id) {
        Ok(Some(settings)) => Arc::new(settings),
        Ok(None) => return,
        Err(reason) => return warn!("the OTLP export is disabled: {reason}"),
    };
    info!("metrics are sent to {}", settings.url.authority());
    let client = Client::new(Options {
        tls: settings.tls.clone(),
        ..Options::default()
    });
    let started = node.clock.now().wall;
    let failure_log_limit = LogLimit::new(1, WhenFull::Log);
    let mut next_push_at = Instant::now();
    loop {
        next_push_at = (next_push_at + settings.interval).max(Instant::now());
        sleep_until(next_push_at).await;
        let task_node = node.clone();
        let task_settings = settings.clone();
        let pending_bodies =
            run_on_thread(move || collect_request_bodies(&task_node, &task_settings, started))
                .await;
        // A failure has already been logged, and the next collection may succeed.
        let mut pending_bodies = pending_bodies.unwrap_or_default();
        let following_push_at = next_push_at + settings.interval;
        while let Err(reason) = send(&client, &mut pending_bodies, &settings).await {
            if let Some(count) = failure_log_limit.count((), node.clock.now().mono) {
                let authority = settings.url.authority();
                warn!(count, "metrics can't be sent to {authority}: {reason}");
            }
            // The next push supersedes this one.
            if pending_bodies.is_empty() || Instant::now() + RETRY_INTERVAL >= following_push_at {
                break;
            }
            sleep(RETRY_INTERVAL).await;
        }
    }
}

/// The request bodies of one push, in order.
type RequestBodies = VecDeque<Bytes>;

fn collect_request_bodies(
    node: &NodeContext,
    settings: &Settings,
    started: Timestamp,
) -> RequestBodies {
    let now = node.clock.now();
    let mut export = Export::new(&settings.resource, started, now.wall);
    export_metrics(node, Vec::new(), &mut export);
    let (requests, dropped) = export.end();
    if dropped > 0 {
        warn!(
            "{dropped} series are not sent to the collector: use metrics.exclude to drop others instead"
        );
    }
    requests.into_iter().map(Bytes::from).collect()
}

/// Sends the remaining requests of a push, dropping those that the collector accepts or permanently rejects.
async fn send(
    client: &Client,
    pending_bodies: &mut RequestBodies,
    settings: &Settings,
) -> Result<(), String> {
    while let Some(body) = pending_bodies.front() {
        let mut request = Request::new(Method::POST, settings.url.clone())
            .header("Content-Type", CONTENT_TYPE)
            .body(body.clone())
            .timeout(settings.timeout);
        for (name, value) in &settings.headers {
            request = request.secret_header(name, value.reveal());
        }
        let response = client
            .send(request)
            .await
            .map_err(|error| error.to_string())?;
        let status = response.status().as_u16();
        // Only the status matters. Reading the body lets the next request reuse the connection.
        let _ = response.bytes().await;
        match status {
            200..300 => drop(pending_bodies.pop_front()),
            429 | 502..=504 => return Err(format!("it responded with status {status}")),
            _ => {
                pending_bodies.clear();
                return Err(format!("it rejected them with status {status}"));
            }
        }
    }
    Ok(())
}
