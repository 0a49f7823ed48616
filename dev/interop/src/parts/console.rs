//! Uses each page of the console in a real Chromium, compares its figures with a cluster whose contents are known, and
//! tests it with 10,000 topics.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use milena_base::Prng;
use milena_client::{Client, ClientConfig, Error, Target};
use milena_protocol::CreateTopicsRequest;
use milena_protocol::create_topics_request::CreatableTopic;

use super::node_dir::NodeDir;
use super::server::{self, End, Vendor};
use super::{examples, java, prerequisites, python};

const TOPICS: usize = 10_000;
/// Topics per request. More do not fit into one metadata batch.
const TOPICS_PER_REQUEST: usize = 1000;

/// The short case for CI: every page, without the large cluster.
pub fn run() -> Result<(), String> {
    browse(false)
}

pub fn run_long() -> Result<(), String> {
    browse(true)
}

fn browse(with_many_topics: bool) -> Result<(), String> {
    prerequisites::programs(&["chromedriver"])?;
    let node_dir = NodeDir::standalone()?;
    let [port] = milena_testkit::free_ports();
    node_dir.add_properties(&format!("console.listener=localhost:{port}\n"))?;
    let server = node_dir.format_and_start(Vendor::Milena)?;
    let screenshots = std::env::temp_dir().join("milena-console");
    fs::create_dir_all(&screenshots).map_err(|e| e.to_string())?;
    let visit = |scenario: &str| {
        let script = java::root().join("dev/interop/python/console.py");
        let mut visit = Command::new("python3");
        visit
            .env("MILENA_BIN", server::milena()?)
            .arg(script)
            .arg(scenario)
            .arg(format!("http://localhost:{port}"));
        python::run(visit.arg(&screenshots))
    };
    let mut search = Command::new("python3");
    search
        .env("MILENA_BIN", server::milena()?)
        .arg("-B")
        .arg(java::root().join("dev/interop/python/console_search.py"))
        .args([format!("http://localhost:{port}"), node_dir.bootstrap()])
        .arg(&screenshots);
    let mut visited = visit("pages").and_then(|()| python::run(&mut search));
    if with_many_topics {
        visited = visited
            .and_then(|()| create_topics(&node_dir.bootstrap()))
            .and_then(|()| visit("many"));
    }
    visited.map_err(|reason| format!("{reason}\n-- the broker said:\n{}", server.log_tail()))?;
    server.end(End::Clean)?;
    compare_numbers(&screenshots, with_many_topics)?;
    println!("  pictures are in {}", screenshots.display());
    Ok(())
}

/// The script starts its own cluster of three nodes.
fn compare_numbers(screenshots: &Path, with_many_topics: bool) -> Result<(), String> {
    let script = java::root().join("dev/interop/python/console_figures.py");
    let mut command = Command::new(examples::python()?);
    command
        .arg("-B")
        .arg(script)
        .arg(server::milena()?)
        .arg(screenshots);
    python::run(command.args(with_many_topics.then_some("5000")))
}

fn create_topics(bootstrap: &str) -> Result<(), String> {
    let started_at = Instant::now();
    let properties = [("bootstrap.servers".to_owned(), bootstrap.to_owned())];
    let config = ClientConfig::new(&properties.into()).map_err(|error| error.to_string())?;
    let topic = |number: usize| CreatableTopic {
        name: format!("many-{number:05}").into(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    let created = milena_client::run(async {
        let mut client = Client::new(config, Prng::new(1));
        for first in (0..TOPICS).step_by(TOPICS_PER_REQUEST) {
            let request = CreateTopicsRequest {
                topics: (first..first + TOPICS_PER_REQUEST).map(topic).collect(),
                timeout_ms: 30_000,
                validate_only: false,
            };
            let response = client.call("createTopics", Target::Any, &request).await?;
            for topic in &response.topics {
                Error::check(topic.error_code, topic.error_message.as_deref())?;
            }
        }
        Ok::<(), Error>(())
    });
    created.map_err(|error| error.to_string())?;
    println!(
        "  {TOPICS} topics were made in {:.1} s",
        started_at.elapsed().as_secs_f32()
    );
    Ok(())
}
