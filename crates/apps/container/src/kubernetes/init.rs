//! The init container: writes the node's properties file, and formats an empty volume.

use std::fs;
use std::path::Path;
use std::time::Duration;

use milena_base::{BrokerId, Uuid};
use milena_client::Address;
use milena_config::Properties;
use milena_tools::settings;
use serde_json::Value;

use super::api::Api;
use super::founding::{self, Cluster, Start, Volume};
use super::record::{self, Record};
use super::{
    CONTROLLER_PORT, DATA_DIR, FIRST_CONTROLLER_ID, INTERNAL_PORT, Release, SHARED_DIR, log,
    min_isr, quorum, retry, role,
};
use crate::variables::{Keys, get};
use crate::{format, warn};

const SIZE_LIMIT_KEY: &str = "log.dir.max.bytes";
pub const SERVER_FILE: &str = "/etc/milena/node/server.properties";
const CLIENT_PORT: u16 = 9092;
pub const EXTERNAL_PORT: u16 = 9095;
/// How many brokers are asked for the id of a cluster that has no record.
const BROKERS_QUERIED_MAX: i32 = 3;
/// Long enough for the remaining controllers to elect a leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);

pub fn run(release: &Release) -> Result<(), String> {
    let api = &Api::new()?;
    let node = release.node()?;
    write_properties(release, api, node)?;
    let name = release.name;
    let record = Record { api, name };
    let volume = Volume {
        data_dir: Path::new(DATA_DIR),
    };
    let new_id = Uuid::random(&mut release.binary.prng()?).to_string();
    let new_id = (release.voters.first() == Some(&node)).then_some(new_id.as_str());
    let cluster = Kubernetes { release, record };
    let cluster: &dyn Cluster = match get(release.environment, "MILENA_EPHEMERAL") {
        Some(_) => &Ephemeral(cluster),
        None => &cluster,
    };
    match retry(|| founding::decide(cluster, &volume, new_id))? {
        Start::Resume => log("The volume is already formatted."),
        Start::Found(id) => {
            log(format_args!("Founding cluster {id}."));
            format_volume(release, &id, Some("--standalone"))?;
        }
        Start::Join(id) => {
            log(format_args!(
                "Joining cluster {id} with an empty volume. This requires a running majority of its controllers."
            ));
            let is_controller = release.voters.contains(&node);
            let flag = is_controller.then_some("--no-initial-controllers");
            format_volume(release, &id, flag)?;
        }
    }
    volume.remove_claim()
}

struct Kubernetes<'a> {
    release: &'a Release<'a>,
    record: Record<'a>,
}

impl Cluster for Kubernetes<'_> {
    fn recorded_id(&self) -> Result<Option<String>, String> {
        self.record.cluster_id()
    }

    fn propose(&self, id: &str) -> Result<String, String> {
        let mut entries = record::topology(self.release);
        let properties = settings::load(Path::new(SERVER_FILE))?;
        let min_isr = properties.get(min_isr::KEY);
        entries.extend(min_isr.map(|value| (record::MIN_ISR, value.trim().to_owned())));
        self.record.propose(id, &entries)
    }

    fn running_id(&self) -> Result<Option<String>, String> {
        let clients = [
            self.release.controller_client()?,
            self.release.broker_client(0..BROKERS_QUERIED_MAX)?,
        ];
        Ok(clients.into_iter().find_map(|mut client| {
            let cluster = milena_client::run(client.describe_cluster(false));
            Some(cluster.ok()?.cluster_id.to_string())
        }))
    }
}

/// Without persistent volumes, a cluster ends with its quorum. The record is then no reason to wait for it.
struct Ephemeral<'a>(Kubernetes<'a>);

impl Cluster for Ephemeral<'_> {
    fn recorded_id(&self) -> Result<Option<String>, String> {
        Ok(None)
    }

    fn propose(&self, id: &str) -> Result<String, String> {
        self.0.record.delete_unless(id)?;
        self.0.propose(id)
    }

    fn running_id(&self) -> Result<Option<String>, String> {
        let release = self.0.release;
        if release.voters == [release.node()?].into() {
            return Ok(None);
        }
        let mut client = release.controller_client()?;
        Ok(milena_client::run(async {
            quorum::voters(&mut client, ELECTION_TIMEOUT).await.ok()?;
            let cluster = client.cluster("describeCluster", false).await;
            Some(cluster.ok()?.cluster_id.to_string())
        }))
    }
}

fn format_volume(release: &Release, id: &str, flag: Option<&str>) -> Result<(), String> {
    let id = format!("--cluster-id={id}");
    let args: Vec<&str> = ["format", &id].into_iter().chain(flag).collect();
    if format::storage(release.binary, &args, Path::new(SERVER_FILE)) == 0 {
        Ok(())
    } else {
        Err("cannot format the volume".into())
    }
}

fn write_properties(release: &Release, api: &Api, node: BrokerId) -> Result<(), String> {
    let is_broker = node < FIRST_CONTROLLER_ID;
    let mut external = None;
    let mut rack = None;
    if is_broker {
        external = retry(|| external_address(release, api))?;
        rack = retry(|| zone(release, api))?;
    }
    let is_controller = release.voters.contains(&node);
    let mut keys = node_keys(node, &release.host(node), is_controller, external);
    keys.extend(rack.map(|rack| ("broker.rack".to_owned(), rack)));
    let path = format!("{SHARED_DIR}/{}.properties", role(node));
    // A ConfigMap holds UTF-8, unlike a properties file.
    let shared = fs::read_to_string(&path).map_err(|error| format!("{path}: {error}"))?;
    let shared = Properties::parse_text(&shared).map_err(|error| format!("{path}: {error}"))?;
    // It comes first, so that the value `config` can override it.
    let limit = size_limit(release)?.map(|bytes| (SIZE_LIMIT_KEY.to_owned(), bytes.to_string()));
    let text = Properties::from_iter(limit.into_iter().chain(shared.as_map().clone()).chain(keys))
        .to_text();
    fs::write(SERVER_FILE, text).map_err(|error| format!("{SERVER_FILE}: {error}"))
}

/// The size of a volume that the node must enforce itself. Kubernetes would do so by evicting the pod.
fn size_limit(release: &Release) -> Result<Option<u64>, String> {
    let size = get(release.environment, "MILENA_STORAGE_SIZE");
    let bytes = size.map(|size| parse_size(size).ok_or_else(|| format!("{size} is not a size")));
    bytes.transpose()
}

/// Parses a quantity that the chart's schema allows, such as `1.5Gi`.
fn parse_size(size: &str) -> Option<u64> {
    let (size, base) = size
        .strip_suffix('i')
        .map_or((size, 1000_f64), |it| (it, 1024.0));
    let mut units = ['M', 'G', 'T', 'P'].into_iter().zip(2..);
    let (number, power) =
        units.find_map(|(unit, power)| Some((size.strip_suffix(unit)?, power)))?;
    Some((number.parse::<f64>().ok()? * base.powi(power)) as u64)
}

/// The keys that differ between nodes.
pub fn node_keys(
    node: BrokerId,
    host: &str,
    is_controller: bool,
    external: Option<Address>,
) -> Keys {
    let mut roles = Vec::new();
    let mut listeners = Vec::new();
    let listener = |name, port| (name, port, Address::new(host, port));
    if node < FIRST_CONTROLLER_ID {
        roles.push("broker");
        listeners.extend([
            listener("CLIENT", CLIENT_PORT),
            listener("INTERNAL", INTERNAL_PORT),
        ]);
        listeners.extend(external.map(|address| ("EXTERNAL", EXTERNAL_PORT, address)));
    }
    if is_controller {
        roles.push("controller");
        listeners.push(listener("CONTROLLER", CONTROLLER_PORT));
    }
    let (bound, advertised): (Vec<_>, Vec<_>) = listeners
        .iter()
        .map(|(name, port, address)| (format!("{name}://:{port}"), format!("{name}://{address}")))
        .unzip();
    let keys = [
        ("node.id", node.to_string()),
        ("process.roles", roles.join(",")),
        ("listeners", bound.join(",")),
        ("advertised.listeners", advertised.join(",")),
        ("log.dirs", DATA_DIR.to_owned()),
        (
            "controller.quorum.auto.join.enable",
            is_controller.to_string(),
        ),
    ];
    Keys::from(keys.map(|(key, value)| (key.to_owned(), value)))
}

/// The Kubernetes node on which this pod runs.
fn machine(release: &Release, api: &Api) -> Result<Value, String> {
    let name = release.variable("MILENA_KUBERNETES_NODE")?;
    api.get(&format!("/api/v1/nodes/{name}"))
}

fn zone(release: &Release, api: &Api) -> Result<Option<String>, String> {
    let Some(label) = get(release.environment, "MILENA_RACK_LABEL") else {
        return Ok(None);
    };
    let machine = machine(release, api)?;
    let zone = machine["metadata"]["labels"][label].as_str();
    let zone = zone.filter(|zone| !zone.is_empty());
    if zone.is_none() {
        warn(&format!(
            "broker.rack is not set, because the Kubernetes node has no label {label}"
        ));
    }
    Ok(zone.map(str::to_owned))
}

/// The address at which clients outside Kubernetes reach this broker.
fn external_address(release: &Release, api: &Api) -> Result<Option<Address>, String> {
    if get(release.environment, "MILENA_EXTERNAL").is_none() {
        return Ok(None);
    }
    let pod = release.variable("MILENA_POD")?;
    let service = api.get(&api.path("api/v1", &format!("services/{pod}-external")))?;
    let domain = get(release.environment, "MILENA_EXTERNAL_DOMAIN");
    let host = domain.map(|domain| format!("{pod}.{domain}"));
    let address = service_address(&service, host, || machine(release, api))?;
    let missing = || format!("the Service {pod}-external has no address yet");
    address.map(Some).ok_or_else(missing)
}

fn service_address(
    service: &Value,
    host: Option<String>,
    machine: impl Fn() -> Result<Value, String>,
) -> Result<Option<Address>, String> {
    let is_node_port = service["spec"]["type"] == "NodePort";
    let host = if host.is_some() {
        host
    } else if is_node_port {
        machine_address(&machine()?)
    } else {
        let ingress = &service["status"]["loadBalancer"]["ingress"][0];
        let host = ingress["hostname"].as_str().or(ingress["ip"].as_str());
        host.map(str::to_owned)
    };
    let field = if is_node_port { "nodePort" } else { "port" };
    let port = service["spec"]["ports"][0][field].as_u64();
    let port = port.and_then(|port| u16::try_from(port).ok());
    Ok(host.zip(port).map(|(host, port)| Address::new(host, port)))
}

fn machine_address(machine: &Value) -> Option<String> {
    let addresses = machine["status"]["addresses"].as_array()?;
    let of_type = |kind: &str| addresses.iter().find(|address| address["type"] == kind);
    let address = of_type("ExternalIP").or_else(|| of_type("InternalIP"))?;
    address["address"].as_str().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn sizes_are_decimal_or_binary() {
        let sizes = ["100Mi", "1.5G", "1K"].map(parse_size);
        assert_eq!(sizes, [Some(100 << 20), Some(1_500_000_000), None]);
    }

    #[test]
    fn each_role_has_its_listeners() {
        let combined = node_keys(
            BrokerId(0),
            "h",
            true,
            Some(Address::new("2001:db8::1", 30_001)),
        );
        assert_eq!(combined["process.roles"], "broker,controller");
        assert_eq!(
            combined["advertised.listeners"],
            "CLIENT://h:9092,INTERNAL://h:9094,EXTERNAL://[2001:db8::1]:30001,CONTROLLER://h:9093"
        );
        let broker = node_keys(BrokerId(3), "h", false, None);
        assert_eq!(broker["listeners"], "CLIENT://:9092,INTERNAL://:9094");
        assert_eq!(broker["controller.quorum.auto.join.enable"], "false");
        let controller = node_keys(BrokerId(1000), "h", true, None);
        assert_eq!(controller["process.roles"], "controller");
        assert_eq!(controller["listeners"], "CONTROLLER://:9093");
    }

    #[test]
    fn the_external_address_depends_on_the_type_of_the_service() {
        let address = |kind: &str, ingress: Value, host: Option<&str>| {
            let service = json!({
                "spec": {"type": kind, "ports": [{"port": 9095, "nodePort": 30_001}]},
                "status": {"loadBalancer": {"ingress": ingress}},
            });
            let machine = json!({"status": {"addresses": [
                {"type": "InternalIP", "address": "inner"},
                {"type": "ExternalIP", "address": "outer"},
            ]}});
            let address =
                service_address(&service, host.map(str::to_owned), || Ok(machine.clone()));
            address
                .unwrap()
                .map(|it| it.to_string())
                .unwrap_or_default()
        };
        assert_eq!(address("NodePort", Value::Null, None), "outer:30001");
        assert_eq!(address("NodePort", Value::Null, Some("h")), "h:30001");
        assert_eq!(address("LoadBalancer", Value::Null, None), "");
        assert_eq!(address("LoadBalancer", Value::Null, Some("h")), "h:9095");
        for ingress in [json!([{"ip": "lb"}]), json!([{"hostname": "lb"}])] {
            assert_eq!(address("LoadBalancer", ingress, None), "lb:9095");
        }
    }
}
