//! `milena container kubernetes TASK`: the commands of the Helm chart in `helm/milena`, which supplies their variables.
//!
//! | Task | Runs in | Does |
//! |---|---|---|
//! | `init` | a pod's init container | writes the node's configuration, and formats an empty volume |
//! | `caught-up` | the startup probe | checks that the node is in sync, so that a rolling update can continue |
//! | `before-upgrade` | a hook | checks the values, empties the nodes that will be removed, and holds the pods |
//! | `after-upgrade` | a hook | restarts the pods, settles the membership, and applies users, topics and ACLs |

mod acls;
mod api;
mod caught_up;
mod config_check;
mod founding;
mod init;
mod min_isr;
mod post_rollout;
mod prepare;
mod quorum;
mod record;
mod restart;
mod scale_down;
mod stop_check;
mod topics;
mod workloads;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::path::Path;
use std::str::FromStr;
use std::time::{Duration, Instant};

use milena_base::BrokerId;
use milena_client::{Client, ClientConfig};
use milena_tools::settings;

use crate::Binary;
use crate::variables::{Environment, get};

/// The chart's ConfigMap, with the keys that all nodes share.
const SHARED_DIR: &str = "/etc/milena/shared";
/// The files that the ConfigMap will have after the upgrade. Only the first hook has them.
const NEXT_DIR: &str = "/etc/milena/next";
const DATA_DIR: &str = "/var/lib/milena/data";
const CONTROLLER_PORT: u16 = 9093;
const INTERNAL_PORT: u16 = 9094;
/// The node id of the first separate controller. A broker's id is the ordinal of its pod.
const FIRST_CONTROLLER_ID: BrokerId = BrokerId(1000);
/// The version of the state that the chart stores: the cluster's ConfigMap, the annotations of the StatefulSet, and the
/// founder's claim.
const FORMAT_VERSION: &str = "1";
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// An unchanged reason to wait is logged again after this time.
const LOG_INTERVAL: Duration = Duration::from_secs(30);
/// After this long a task fails, and Kubernetes shows the error. It restarts an init container.
const RETRY_TIME_MAX: Duration = Duration::from_mins(10);

pub fn run(binary: Binary, environment: &Environment, task: &[&str]) -> Result<(), String> {
    let run = match task {
        ["init"] => init::run,
        ["caught-up"] => caught_up::check,
        ["before-upgrade"] => prepare::run,
        ["after-upgrade"] => post_rollout::run,
        _ => return Err("the tasks are init, caught-up, before-upgrade and after-upgrade".into()),
    };
    run(&Release::new(binary, environment)?)
}

/// How the hooks replace outdated pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Restarts {
    Checked,
    /// The value `upgrade.force`.
    Forced,
}

/// A release of the chart, as its variables describe it.
struct Release<'a> {
    binary: Binary,
    environment: &'a Environment,
    /// The name of the brokers' StatefulSet, and the prefix of all other names.
    name: &'a str,
    /// The domain of the headless Service.
    domain: &'a str,
    /// The node ids of the controllers.
    voters: BTreeSet<BrokerId>,
}

impl<'a> Release<'a> {
    fn new(binary: Binary, environment: &'a Environment) -> Result<Release<'a>, String> {
        Ok(Release {
            binary,
            environment,
            name: required(environment, "MILENA_NAME")?,
            domain: required(environment, "MILENA_DOMAIN")?,
            voters: parse_ids(required(environment, "MILENA_VOTERS")?)?,
        })
    }

    fn variable(&self, name: &str) -> Result<&'a str, String> {
        required(self.environment, name)
    }

    /// The number of brokers. Only hooks have it, so that scaling restarts no pod.
    fn brokers(&self) -> Result<i32, String> {
        parse_number(self.variable("MILENA_BROKERS")?)
    }

    /// The ids of all brokers and controllers. Only hooks have them.
    fn nodes(&self) -> Result<BTreeSet<BrokerId>, String> {
        let voters = self.voters.iter().copied();
        Ok((0..self.brokers()?).map(BrokerId).chain(voters).collect())
    }

    /// Only hooks have this value.
    fn restarts(&self) -> Result<Restarts, String> {
        Ok(match self.variable("MILENA_FORCE")? {
            "true" => Restarts::Forced,
            _ => Restarts::Checked,
        })
    }

    /// The id of the node in this pod.
    fn node(&self) -> Result<BrokerId, String> {
        node_id(self.name, self.variable("MILENA_POD")?)
    }

    fn pod(&self, node: BrokerId) -> String {
        if node < FIRST_CONTROLLER_ID {
            format!("{}-{node}", self.name)
        } else {
            format!(
                "{}-controller-{}",
                self.name,
                node.0 - FIRST_CONTROLLER_ID.0
            )
        }
    }

    fn host(&self, node: BrokerId) -> String {
        format!("{}.{}", self.pod(node), self.domain)
    }

    /// A client of these brokers. Like every client, it works within one call of `milena_client::run` only.
    fn broker_client(&self, ordinals: impl Iterator<Item = i32>) -> Result<Client, String> {
        self.client("bootstrap.servers", ordinals.map(BrokerId), INTERNAL_PORT)
    }

    fn controller_client(&self) -> Result<Client, String> {
        let voters = self.voters.iter().copied();
        self.client("bootstrap.controllers", voters, CONTROLLER_PORT)
    }

    fn client(
        &self,
        key: &str,
        nodes: impl Iterator<Item = BrokerId>,
        port: u16,
    ) -> Result<Client, String> {
        // The TLS files of a hook are those of the new values.
        let [next, shared] =
            [NEXT_DIR, SHARED_DIR].map(|dir| Path::new(dir).join("client.properties"));
        let file = if next.exists() { next } else { shared };
        let mut properties = settings::load(&file)?.as_map().clone();
        let addresses: Vec<_> = nodes
            .map(|node| format!("{}:{port}", self.host(node)))
            .collect();
        properties.insert(key.into(), addresses.join(","));
        let config = ClientConfig::new(&properties).map_err(error_text)?;
        Ok(Client::new(config, self.binary.prng()?))
    }
}

fn required<'a>(environment: &'a Environment, name: &str) -> Result<&'a str, String> {
    get(environment, name).ok_or_else(|| format!("{name} is not set; the Helm chart sets it"))
}

/// The name of a node's properties file in the chart's ConfigMap.
fn role(node: BrokerId) -> &'static str {
    if node < FIRST_CONTROLLER_ID {
        "broker"
    } else {
        "controller"
    }
}

fn node_id(name: &str, pod: &str) -> Result<BrokerId, String> {
    let ordinal = |set: &str| {
        let ordinal: u16 = pod.strip_prefix(name)?.strip_prefix(set)?.parse().ok()?;
        Some(i32::from(ordinal)).filter(|ordinal| *ordinal < FIRST_CONTROLLER_ID.0)
    };
    let controller = ordinal("-controller-").map(|ordinal| FIRST_CONTROLLER_ID.0 + ordinal);
    let id = controller.or_else(|| ordinal("-")).map(BrokerId);
    id.ok_or_else(|| format!("{pod} is not the name of a pod of {name}"))
}

/// State without a version has the first one. `location` names the place of the state.
fn check_format(location: &str, version: Option<&str>) -> Result<(), String> {
    match version {
        Some(version) if version != FORMAT_VERSION => Err(format!(
            "{location} has format version {version}, but this release of Milena reads only version {FORMAT_VERSION}"
        )),
        _ => Ok(()),
    }
}

fn parse_number<T: FromStr>(text: &str) -> Result<T, String> {
    text.parse()
        .map_err(|_| format!("{text:?} is not a number"))
}

fn parse_ids(list: &str) -> Result<BTreeSet<BrokerId>, String> {
    list.split_terminator(',').map(parse_number).collect()
}

fn error_text(error: impl Display) -> String {
    error.to_string()
}

fn log(message: impl Display) {
    milena_tools::out(format_args!("{message}\n"));
}

/// Repeats an attempt until it succeeds, and logs its errors.
fn retry<T>(mut attempt: impl FnMut() -> Result<T, String>) -> Result<T, String> {
    let deadline = Instant::now() + RETRY_TIME_MAX;
    let mut logged = String::new();
    let mut logged_at = Instant::now();
    loop {
        match attempt() {
            Err(error) if Instant::now() < deadline => {
                if error != logged || logged_at.elapsed() >= LOG_INTERVAL {
                    log(format_args!("Waiting: {error}"));
                    logged = error;
                    logged_at = Instant::now();
                }
                std::thread::sleep(RETRY_INTERVAL);
            }
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_node_id_follows_from_the_name_of_the_pod() {
        assert_eq!(node_id("k", "k-12"), Ok(BrokerId(12)));
        assert_eq!(node_id("k", "k-controller-2"), Ok(BrokerId(1002)));
        assert_eq!(node_id("k-controller", "k-controller-2"), Ok(BrokerId(2)));
        for pod in ["k", "k-", "k--1", "k-1000", "other-1", "k-hook-x7"] {
            assert!(node_id("k", pod).is_err(), "{pod}");
        }
    }
}
