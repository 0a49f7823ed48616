//! Certificates that have expired or will expire soon, or whose signature Milena rejects.

use std::collections::BTreeSet;
use std::time::Duration;

use milena_client::now_millis;
use milena_config::NodeConfig;
use milena_tls::{Certificate, Stores};

use crate::commands::doctor::cluster::Cluster;
use crate::shared::issuers;
use crate::shared::listeners::certificates_from_config;
use milena_admin::doctor::{Report, abbreviated};

const SUBJECT: &str = "certificates";
const DAY_SECONDS: i64 = 86_400;
const PROBLEM_DAYS: i64 = 7;
const ADVICE_DAYS: i64 = 30;
const RENEW: &str = "Put a new certificate into the keystore. Then set ssl.keystore.location again with kafka-configs, \
                     or restart the broker.";
const REPLACE_CA: &str = "Add a new CA to the trust stores of all nodes and clients. Then give the nodes certificates \
                          that it has issued.";
const REISSUE: &str = "Reissue the certificates with SHA-256, from a CA whose key is P-256, P-384, or RSA of 2048 bits or more.";

pub fn check(cluster: &Cluster, report: &mut Report) {
    let now = cluster.snapshot.taken_ms / 1000;
    for (id, probe) in &cluster.probes {
        if let Err(reason) = &probe.listeners {
            report.not_checked(SUBJECT, reason);
        }
        for probed in probe.listeners.iter().flatten() {
            let listener = format!("{} of broker {id}", probed.listener.name);
            match &probed.certificates {
                Some(Ok(chain)) => check_chain(&listener, chain, &cluster.trusted, now, report),
                Some(Err(reason)) => report.not_checked(SUBJECT, format!("{listener}: {reason}")),
                None => {}
            }
        }
    }
}

/// `listener` is a description such as `SSL of broker 1`.
fn check_chain(
    listener: &str,
    chain: &[Certificate],
    trusted: &[Certificate],
    now: i64,
    report: &mut Report,
) {
    for certificate in chain {
        let name = format!(
            "The certificate {} of listener {listener}",
            certificate.subject
        );
        check_validity(&name, certificate, RENEW, now, report);
        check_signature(&name, certificate, report);
    }
    for issuer in issuers::find(chain, trusted) {
        let name = format!("The CA {} of listener {listener}", issuer.subject);
        check_validity(&name, &issuer, REPLACE_CA, now, report);
    }
}

/// This is only advice, because other clients may accept the certificate. A root's signature is never verified.
fn check_signature(name: &str, certificate: &Certificate, report: &mut Report) {
    if !certificate.has_supported_signature && certificate.subject != certificate.issuer {
        report.advice(
            SUBJECT,
            format!("{name} is signed with an algorithm that Milena's nodes and tools reject."),
            "If they connect to this listener, have it signed with RSA or ECDSA, and SHA-256 or SHA-384.",
        );
    }
}

fn check_validity(
    name: &str,
    certificate: &Certificate,
    remedy: &str,
    now: i64,
    report: &mut Report,
) {
    let end_date = &certificate.end_date;
    let days = (certificate.expires_at - now).div_euclid(DAY_SECONDS);
    if certificate.expires_at < now {
        report.problem(
            SUBJECT,
            format!("{name} expired on {end_date}: clients reject it."),
            remedy,
        );
    } else if certificate.not_before > now {
        let message = format!("{name} is not valid yet: clients reject it.");
        report.problem(
            SUBJECT,
            message,
            "Check the clock of this machine and the certificate's start date.",
        );
    } else if days < ADVICE_DAYS {
        let message = format!("{name} expires in {days} days, on {end_date}.");
        if days < PROBLEM_DAYS {
            report.problem(SUBJECT, message, remedy);
        } else {
            report.advice(SUBJECT, message, remedy);
        }
    }
}

/// Checks the certificates in the key stores and trust stores that a properties file names.
pub fn check_file(config: &NodeConfig, report: &mut Report) {
    let now = now_millis() / 1000;
    let mut unsupported = BTreeSet::new();
    for (endpoint, chain) in certificates_from_config(config) {
        let listener = &endpoint.listener;
        let stores = Stores::new(&|key| config.at_listener(listener, key), &|path| {
            std::fs::read(path)
        });
        // The server's own checks report these errors.
        let Some((chain, stores)) = chain.ok().zip(stores.ok()) else {
            continue;
        };

        check_chain(listener, &chain, stores.authorities(), now, report);
        unsupported.extend(stores.unsupported_authorities().iter().cloned());
        if is_between_nodes(config, listener)
            && stores.has_unverifiable_chain(Duration::from_secs(now.unsigned_abs()))
        {
            report.problem(
                SUBJECT,
                format!("Milena's nodes cannot connect to listener {listener}: they cannot verify a signature in its chain."),
                REISSUE,
            );
        }
    }

    if !unsupported.is_empty() {
        let names = abbreviated(unsupported);
        report.advice(
            SUBJECT,
            format!("Milena rejects the certificates that these trusted CAs have signed: {names}."),
            REISSUE,
        );
    }
}

fn is_between_nodes(config: &NodeConfig, listener: &str) -> bool {
    listener == config.inter_broker_listener()
        || config
            .controller_listener_names()
            .first()
            .is_some_and(|name| name == listener)
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_admin::doctor::Level;

    #[test]
    fn a_certificate_becomes_a_problem_before_it_expires() {
        let certificate = Certificate {
            subject: "CN=kafka".into(),
            issuer: "CN=ca".into(),
            names: ["DNS:a".to_owned()].into(),
            not_before: DAY_SECONDS,
            expires_at: 100 * DAY_SECONDS,
            end_date: "1970-04-11".into(),
            has_supported_signature: true,
        };
        let level = |day: i64| {
            let mut report = Report::default();
            check_validity(
                "SSL of broker 1",
                &certificate,
                RENEW,
                day * DAY_SECONDS,
                &mut report,
            );
            report.findings.pop().map(|finding| finding.level)
        };
        let problem = Some(Level::Problem);
        let advice = Some(Level::Advice);
        assert_eq!(
            [0, 2, 80, 95, 101].map(level),
            [problem, None, advice, problem, problem]
        );
    }
}
