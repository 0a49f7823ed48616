//! Advertised addresses that work from here but not for other clients. A client uses its bootstrap address only to
//! discover these, so a wrong one is the usual reason why a cluster responds but no record arrives.

use std::net::IpAddr;

use milena_admin::doctor::{Report, abbreviated};
use milena_admin::snapshot::Broker;
use milena_base::address::is_loopback;

use crate::commands::doctor::cluster::Cluster;

const SUBJECT: &str = "addresses";

pub fn check(cluster: &Cluster, report: &mut Report) {
    let bootstrap = &cluster.bootstrap;
    for broker in cluster.snapshot.live_brokers() {
        let id = broker.id;
        let address = &broker.address;
        if is_loopback(&address.host)
            && !is_loopback(&bootstrap.host)
            && broker.connectivity.is_ok()
        {
            report.problem(
                SUBJECT,
                format!("Broker {id} advertises the loopback address {address}, which remote clients cannot use."),
                "Set its advertised.listeners to an address that clients can reach, and restart it.",
            );
        } else if is_translated(cluster, broker) {
            report.advice(
                SUBJECT,
                format!(
                    "Broker {id} advertises its local address {address}, but was reached at {bootstrap}. It is behind \
                     NAT or a published port, so other clients may not reach it."
                ),
                format!("Set advertised.listeners to the address that clients use, such as PLAINTEXT://{bootstrap}, and restart it."),
            );
        }
    }
    check_ipv6_only(cluster, report);
    check_other_listeners(cluster, report);
}

fn check_ipv6_only(cluster: &Cluster, report: &mut Report) {
    for (id, probe) in &cluster.probes {
        for probed in probe
            .listeners
            .iter()
            .flatten()
            .filter(|probed| probed.refuses_ipv4)
        {
            let address = &probed.listener.address;
            report.problem(
                SUBJECT,
                format!(
                    "Broker {id} accepts connections to {address} only over IPv6, but Java clients use the IPv4 \
                     address of that host."
                ),
                "Use that host name in its listeners, or advertise the IPv6 address, and restart it.",
            );
        }
    }
}

/// Whether a broker without `advertised.listeners` sees a different address than its clients use.
fn is_translated(cluster: &Cluster, broker: &Broker) -> bool {
    let Ok(configs) = &broker.configs else {
        return false;
    };
    let value = |key| configs.value(key).unwrap_or_default();
    let is_implicit =
        value("advertised.listeners").is_empty() && value("listeners").contains("0.0.0.0");
    let ip: Result<IpAddr, _> = broker.address.host.parse();
    is_implicit && ip.is_ok_and(|ip| !cluster.bootstrap_ips.contains(&ip))
}

/// Listeners for other networks, such as the one between containers, need not be reachable from here.
fn check_other_listeners(cluster: &Cluster, report: &mut Report) {
    let mut unreachable = Vec::new();
    for (id, probe) in &cluster.probes {
        let failed = probe
            .listeners
            .iter()
            .flatten()
            .filter(|probed| !probed.is_reachable);
        let failed = failed.map(|probed| &probed.listener);
        unreachable
            .extend(failed.map(|listener| {
                format!("{}://{} of broker {id}", listener.name, listener.address)
            }));
    }
    if !unreachable.is_empty() {
        let listeners = abbreviated(unreachable);
        report.not_checked(
            SUBJECT,
            format!(
                "{listeners} cannot be reached from here; run the doctor where its clients run"
            ),
        );
    }
}

#[cfg(test)]
mod tests {
    use milena_client::Address;
    use milena_protocol::describe_configs_response::DescribeConfigsResourceResult;

    use super::super::messages;
    use super::*;

    fn set(cluster: &mut Cluster, key: &str, value: &'static str) {
        let entry = DescribeConfigsResourceResult {
            value: Some(value.into()),
            ..Default::default()
        };
        let configs = cluster.broker_mut(1).configs.as_mut().unwrap();
        std::sync::Arc::make_mut(&mut configs.0).insert(key.into(), entry);
    }

    #[test]
    fn a_remote_broker_must_not_advertise_localhost() {
        let mut cluster = Cluster::healthy(1);
        assert_eq!(messages(check, &cluster), [""; 0]);
        cluster.broker_mut(1).address = Address::new("localhost", 9092);
        assert!(messages(check, &cluster)[0].contains("the loopback address localhost:9092"));
    }

    #[test]
    fn a_broker_behind_a_published_port_needs_advertised_listeners() {
        let mut cluster = Cluster::healthy(1);
        set(&mut cluster, "listeners", "PLAINTEXT://0.0.0.0:9092");
        assert_eq!(messages(check, &cluster), [""; 0]);
        cluster.bootstrap = Address::new("localhost", 19092);
        cluster.bootstrap_ips = vec!["127.0.0.1".parse().unwrap()];
        assert!(messages(check, &cluster)[0].contains("behind NAT or a published port"));
        set(
            &mut cluster,
            "advertised.listeners",
            "PLAINTEXT://10.0.0.1:9092",
        );
        assert_eq!(messages(check, &cluster), [""; 0]);
    }
}
