//! Remote storage settings in a properties file that have no effect. A running broker reports whether the store works.

use std::collections::BTreeMap;

use milena_admin::doctor::Report;
use milena_config::NodeConfig;
use milena_object_store::Settings;

const SUBJECT: &str = "remote storage";

pub fn check(config: &NodeConfig, environment: &BTreeMap<String, String>, report: &mut Report) {
    if !config.is_broker() || !config.has_remote_storage() {
        return;
    }
    // The server's own checks report an error.
    let Ok(settings) = Settings::of(config, environment) else {
        return;
    };
    for warning in &settings.warnings {
        let message = format!("{}.", warning.trim_end_matches('.'));
        report.advice(SUBJECT, message, "Correct or remove it.");
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use milena_admin::doctor::Level;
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
    fn settings_that_have_no_effect_are_reported() {
        assert_eq!(findings(""), []);
        assert_eq!(findings("remote.storage.url=file:///missing/bucket"), []);
        let found = findings("remote.storage.url=file:///missing/bucket\nrsm.config.chunk.sise=1");
        assert_matches!(&found[..], [(Level::Advice, message)] if message.contains("chunk.sise"));
    }
}
