//! Pushes this node's metrics to an OpenTelemetry collector over OTLP/HTTP. It is configured by the standard `OTEL_*`
//! variables, and is disabled without an endpoint.

mod settings;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use milena_base::{LogLimit, Timestamp, WhenFull};
use milena_http_client::{Client, Method, Options, Request};
use milena_telemetry::Export;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{info, warn};

use crate::context::NodeContext;
use crate::observe::metrics::export_metrics;
use settings::Settings;

/// The retry interval for an unreachable collector, until the next push is due.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
const CONTENT_TYPE: &str = "application/x-protobuf";

/// Pushes periodically until the node stops.
pub async fn watch(node: Arc<NodeContext>) {
    let node = node.broker.view.node().0.to_string();
    let settings = match Settings::read(&|name| std::env::var(name).ok(), &node) {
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
    let failures = LogLimit::new(1, WhenFull::Log);
    let mut due = Instant::now();
    loop {
        due = (due + settings.interval).max(Instant::now());
        sleep_until(due).await;
        let (task_node, target) = (node.clone(), settings.clone());
        let push = spawn_blocking(move || collect(&task_node, &target, started)).await;
        // A panic has already been logged, and the next collection may succeed.
        let mut push = push.unwrap_or_default();
        let next = due + settings.interval;
        while let Err(reason) = send(&client, &mut push, &settings).await {
            if let Some(count) = failures.count((), node.clock.now().mono) {
                let target = settings.url.authority();
                warn!(count, "metrics can't be sent to {target}: {reason}");
            }
            // The next push supersedes this one.
            if push.is_empty() || Instant::now() + RETRY_INTERVAL >= next {
                break;
            }
            sleep(RETRY_INTERVAL).await;
        }
    }
}

/// The request bodies of one push, in order.
type RequestBodies = VecDeque<Bytes>;

fn collect(node: &NodeContext, settings: &Settings, started: Timestamp) -> RequestBodies {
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
async fn send(client: &Client, push: &mut RequestBodies, settings: &Settings) -> Result<(), String> {
    while let Some(body) = push.front() {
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
            200..300 => drop(push.pop_front()),
            429 | 502..=504 => return Err(format!("it responded with status {status}")),
            _ => {
                push.clear();
                return Err(format!("it rejected them with status {status}"));
            }
        }
    }
    Ok(())
}
