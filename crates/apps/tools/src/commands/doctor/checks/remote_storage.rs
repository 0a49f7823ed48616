//! The remote storage settings of a properties file. No request is sent: a running broker reports whether they work.

use std::collections::BTreeMap;

use milena_admin::health::Report;
use milena_config::NodeConfig;
use milena_config::{BrokerKey, keys};
use milena_object_store::Settings;

const SUBJECT: &str = "remote storage";
const BACKUP_INTERVAL: BrokerKey<i64> = keys::REMOTE_STORAGE_BACKUP_INTERVAL_MS;

pub fn check(config: &NodeConfig, environment: &BTreeMap<String, String>, report: &mut Report) {
    if !config.is_broker() {
        return;
    }
    if !config.has_remote_storage() {
        if config.get(BACKUP_INTERVAL) >= 0 {
            report.problem(
                SUBJECT,
                format!("The server cannot start: {BACKUP_INTERVAL} requires remote storage."),
                "Set remote.storage.url, or remove the interval.",
            );
        }
        return;
    }
    match Settings::of(config, environment).and_then(|settings| settings.store().map(|_| settings)) {
        Ok(settings) => {
            for warning in &settings.warnings {
                let message = format!("{}.", warning.trim_end_matches('.'));
                report.advice(SUBJECT, message, "Correct or remove it.");
            }
        }
        Err(error) => report.problem(
            SUBJECT,
            format!("The server cannot start: {error}."),
            "Correct the setting. If the server gets it from an environment variable, set that for the doctor too.",
        ),
    }
}

#[cfg(test)]
mod tests {
    use milena_admin::health::Level;
    use milena_config::Properties;

    use super::*;

    fn findings(settings: &str) -> Vec<(Level, String)> {
        let text = format!(
            "process.roles=broker\nnode.id=1\ncontroller.listener.names=C\ncontroller.quorum.bootstrap.servers=localhost:1\n\
             listener.security.protocol.map=C:PLAINTEXT,PLAINTEXT:PLAINTEXT\nlisteners=PLAINTEXT://a:1\n{settings}"
        );
        let properties = Properties::parse(text.as_bytes()).unwrap();
        let (config, _) = NodeConfig::from_properties(&properties).unwrap();
        let mut report = Report::default();
        check(&config, &BTreeMap::new(), &mut report);
        let findings = report.findings.into_iter();
        findings
            .map(|finding| (finding.level, finding.message))
            .collect()
    }

    #[test]
    fn settings_that_prevent_the_start_or_have_no_effect_are_reported() {
        assert_eq!(findings(""), []);
        assert_eq!(findings("remote.storage.url=file:///missing/bucket"), []);
        for (settings, level, reason) in [
            (
                "remote.storage.url=file://bucket",
                Level::Problem,
                "needs an absolute path",
            ),
            (
                "remote.storage.backup.interval.ms=5",
                Level::Problem,
                "requires remote storage",
            ),
            (
                "remote.storage.url=file:///missing/bucket\nrsm.config.chunk.sise=1",
                Level::Advice,
                "chunk.sise",
            ),
        ] {
            let found = findings(settings);
            assert!(
                found.len() == 1 && found[0].0 == level && found[0].1.contains(reason),
                "{found:?}"
            );
        }
    }
}
