//! Where brokers tell clients to go. A client that finds one broker by its bootstrap address goes to these for everything else, so a wrong one is the
//! usual reason why a cluster answers and no record arrives.

use std::collections::BTreeMap;
use std::net::IpAddr;

use milena_client::{Address, Error};

use crate::doctor::broker::{Broker, BrokerReport};
use crate::doctor::cluster::Cluster;
use crate::doctor::report::{Report, some};

const ABOUT: &str = "addresses";

pub fn look(cluster: &Cluster, report: &mut Report) {
    for broker in &cluster.brokers {
        if broker.is_fenced {
            stopped(broker, report);
            continue;
        }
        match &broker.told {
            Ok(_) if leads_elsewhere(&cluster.entrance, &broker.address) => report.problem(
                ABOUT,
                format!(
                    "Broker {} tells clients to go to {}, which is another machine for each of them.",
                    broker.id, broker.address
                ),
                "Set its advertised.listeners to an address that clients reach, and start it again.",
            ),
            Ok(told) if is_translated(cluster, broker, told) => report.advice(
                ABOUT,
                format!(
                    "Broker {} tells clients the address at which they arrive, {}, and it was found at {}: a published port or NAT is between, and clients elsewhere may not reach the inner address.",
                    broker.id, broker.address, cluster.entrance
                ),
                format!("Set advertised.listeners to what clients use, for example PLAINTEXT://{}, and start it again.", cluster.entrance),
            ),
            Ok(told) => {
                if let Err(why) = &told.configs
                    && why.contains("Unexpected broker id")
                {
                    report.problem(
                        ABOUT,
                        format!("{} is told as the address of broker {}, and another broker answers there.", broker.address, broker.id),
                        "Set advertised.listeners of both to addresses of their own, and start them again.",
                    );
                }
            }
            Err(error) => unreached(cluster, broker, error, report),
        }
    }
    shared(cluster, report);
    elsewhere(cluster, report);
}

/// Without the number of the system's error.
fn plain(why: &str) -> &str {
    why.split(" (os error").next().unwrap_or(why)
}

fn stopped(broker: &Broker, report: &mut Report) {
    let (id, tool) = (broker.id, crate::say::command("kafka-cluster"));
    report.problem(
        ABOUT,
        format!("Broker {id} is part of the cluster and does not run, or can't reach its controllers."),
        format!("Start it and read its log. If it is gone for good and has no replicas, run `{tool} unregister --id {id} --bootstrap-server …`."),
    );
}

fn unreached(cluster: &Cluster, broker: &Broker, error: &Error, report: &mut Report) {
    let (id, address) = (broker.id, &broker.address);
    let Error::Connect { why, .. } = error else {
        let remedy = "Check the security keys of --command-config and of that broker's listener.";
        return report.problem(
            ABOUT,
            format!("No connection to broker {id}: {error}."),
            remedy,
        );
    };
    let why = plain(why);
    let remedy = match cluster.brokers.len() {
        1 => format!(
            "Set advertised.listeners to an address that clients reach, as {} is one here, and start it again. Behind a published container port or NAT the node can't know it.",
            cluster.entrance
        ),
        _ => "Set its advertised.listeners to an address that clients reach, and start it again. If the address is right, look whether the broker hangs, or a firewall is between.".to_owned(),
    };
    report.problem(
        ABOUT,
        format!("Broker {id} tells clients to go to {address}, which can't be reached from here ({why})."),
        remedy,
    );
}

/// Whether a node that leaves `advertised.listeners` out sees another address than its clients.
fn is_translated(cluster: &Cluster, broker: &Broker, told: &BrokerReport) -> bool {
    let Ok(configs) = &told.configs else {
        return false;
    };
    let value = |key| configs.value(key).unwrap_or_default();
    let leaves_out =
        value("advertised.listeners").is_empty() && value("listeners").contains("0.0.0.0");
    let at: Result<IpAddr, _> = broker.address.host.parse();
    leaves_out && at.is_ok_and(|at| !cluster.entrance_at.contains(&at))
}

/// Whether the cluster was found on another machine, and its broker speaks of this one.
fn leads_elsewhere(entrance: &Address, told: &Address) -> bool {
    is_loopback(&told.host) && !is_loopback(&entrance.host)
}

pub fn is_loopback(host: &str) -> bool {
    let address: Result<IpAddr, _> = host.parse();
    host == "localhost" || address.is_ok_and(|address| address.to_canonical().is_loopback())
}

/// Brokers with one address for two.
fn shared(cluster: &Cluster, report: &mut Report) {
    let mut by_address: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    for broker in cluster.alive() {
        by_address
            .entry(broker.address.to_string())
            .or_default()
            .push(broker.id);
    }
    for (address, ids) in by_address.into_iter().filter(|(_, ids)| ids.len() > 1) {
        report.problem(
            ABOUT,
            format!(
                "Brokers {} all tell clients to go to {address}: only one of them is there.",
                some(ids)
            ),
            "Give each an address of its own in advertised.listeners, and start them again.",
        );
    }
}

/// Listeners for others, such as those between containers.
fn elsewhere(cluster: &Cluster, report: &mut Report) {
    let mut unreached = Vec::new();
    for (id, listeners) in cluster.told(|told| {
        told.listeners
            .iter()
            .map(|heard| (heard.listener.clone(), heard.reached.is_ok()))
            .collect::<Vec<_>>()
    }) {
        let own = cluster.broker(id).map(|broker| broker.address.clone());
        let silent = listeners.into_iter().filter(|(listener, is_reached)| {
            !is_reached && Some(&listener.address) != own.as_ref()
        });
        unreached.extend(silent.map(|(listener, _)| {
            format!("{}://{} of broker {id}", listener.name, listener.address)
        }));
    }
    if !unreached.is_empty() {
        report.unseen(
            ABOUT,
            format!(
                "{} can't be reached from here. Look from where its clients are.",
                some(unreached)
            ),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(cluster: &Cluster) -> Vec<String> {
        super::super::said(look, cluster)
    }

    #[test]
    fn addresses_that_lead_nowhere_or_elsewhere_are_problems() {
        let mut cluster = Cluster::healthy(3);
        assert_eq!(said(&cluster), [""; 0]);
        cluster.brokers[0].address = Address::new("localhost", 9092);
        cluster.brokers[1].told = Err(Error::Connect {
            address: "10.0.0.2:9092".into(),
            named: "broker 2".into(),
            advertised: true,
            why: "Connection refused (os error 111)".into(),
        });
        cluster.brokers[2].is_fenced = true;
        assert_eq!(
            said(&cluster),
            [
                "Broker 1 tells clients to go to localhost:9092, which is another machine for each of them.",
                "Broker 2 tells clients to go to 10.0.0.2:9092, which can't be reached from here (Connection refused).",
                "Broker 3 is part of the cluster and does not run, or can't reach its controllers.",
            ]
        );
        let mut cluster = Cluster::healthy(2);
        cluster.brokers[1].address = cluster.brokers[0].address.clone();
        assert!(
            said(&cluster)[0].starts_with("Brokers 1, 2 all tell clients to go to 10.0.0.1:9092")
        );
    }

    #[test]
    fn a_node_behind_a_published_port_can_not_know_its_address() {
        let mut cluster = Cluster::healthy(1);
        cluster.brokers[0].set("listeners", "PLAINTEXT://0.0.0.0:9092");
        assert_eq!(said(&cluster), [""; 0]);
        cluster.entrance = Address::new("localhost", 19092);
        cluster.entrance_at = vec!["127.0.0.1".parse().unwrap()];
        assert!(said(&cluster)[0].contains("a published port or NAT is between"));
        cluster.brokers[0].set("advertised.listeners", "PLAINTEXT://10.0.0.1:9092");
        assert_eq!(said(&cluster), [""; 0]);
    }
}
