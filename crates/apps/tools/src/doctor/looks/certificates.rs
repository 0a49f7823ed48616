//! Certificates that have ended, or are about to.

use milena_client::now_millis;
use milena_config::NodeConfig;
use milena_tls::Certificate;

use crate::doctor::cluster::Cluster;
use crate::doctor::report::Report;

const ABOUT: &str = "certificates";
const DAY_SECONDS: i64 = 86_400;
const SOON_DAYS: i64 = 7;
const NOT_LONG_DAYS: i64 = 30;

pub fn look(cluster: &Cluster, report: &mut Report) {
    let now = cluster.now_ms / 1000;
    for broker in &cluster.brokers {
        let listeners = broker.told.iter().flat_map(|told| &told.listeners);
        for heard in listeners {
            let listener = format!("{} of broker {}", heard.listener.name, broker.id);
            match &heard.certificates {
                Some(Ok(certificates)) => certificates
                    .iter()
                    .for_each(|one| look_at(&listener, one, now, report)),
                Some(Err(why)) => report.unseen(ABOUT, format!("{listener}: {why}")),
                None => {}
            }
        }
    }
}

/// `listener`: `SSL of broker 1`.
pub fn look_at(listener: &str, certificate: &Certificate, now: i64, report: &mut Report) {
    let Certificate {
        subject, end_date, ..
    } = certificate;
    let days = (certificate.ends - now).div_euclid(DAY_SECONDS);
    let remedy = "Put a new one into the keystore, and name it again by kafka-configs (ssl.keystore.location), or start the broker again.";
    if certificate.ends < now {
        report.problem(ABOUT, format!("The certificate {subject} of listener {listener} ended on {end_date}: clients refuse it."), remedy);
    } else if certificate.begins > now {
        let says = format!(
            "The certificate {subject} of listener {listener} does not count yet: clients refuse it."
        );
        report.problem(
            ABOUT,
            says,
            "Check the clock of this machine and the certificate's first day.",
        );
    } else if days < NOT_LONG_DAYS {
        let says = format!(
            "The certificate {subject} of listener {listener} ends in {days} days, on {end_date}."
        );
        match days < SOON_DAYS {
            true => report.problem(ABOUT, says, remedy),
            false => report.advice(ABOUT, says, remedy),
        }
    }
}

/// The certificates in the keystores that a properties file names.
pub fn of_file(config: &NodeConfig, report: &mut Report) {
    let now = now_millis() / 1000;
    for (endpoint, certificates) in crate::certs::of_config(config) {
        let listener = &endpoint.listener;
        match certificates {
            Ok(certificates) => certificates
                .iter()
                .for_each(|one| look_at(listener, one, now, report)),
            Err(why) => report.problem(
                ABOUT,
                format!("Listener {listener} has no certificate that can be read: {why}."),
                "Correct its ssl.keystore keys.",
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::report::Level;

    #[test]
    fn a_certificate_that_ends_soon_is_a_problem_before_it_ends() {
        let certificate = Certificate {
            subject: "CN=kafka".into(),
            issuer: "CN=ca".into(),
            names: ["DNS:a".to_owned()].into(),
            begins: DAY_SECONDS,
            ends: 100 * DAY_SECONDS,
            end_date: "1970-04-11".into(),
        };
        let level = |day: i64| {
            let mut report = Report::default();
            look_at(
                "SSL of broker 1",
                &certificate,
                day * DAY_SECONDS,
                &mut report,
            );
            report.findings.pop().map(|finding| finding.level)
        };
        let (problem, advice) = (Some(Level::Problem), Some(Level::Advice));
        assert_eq!(
            [0, 2, 80, 95, 101].map(level),
            [problem, None, advice, problem, problem]
        );
    }
}
