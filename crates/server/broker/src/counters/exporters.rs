//! What this node cannot apply of the JMX exporter's configuration.

use std::collections::BTreeMap;
use std::sync::Mutex;

use milena_protocol::describe_log_dirs_response::ExporterProblem;

/// The current problems of each `-javaagent` option, by its position.
#[derive(Debug, Default)]
pub struct ExporterProblems(Mutex<BTreeMap<usize, Vec<ExporterProblem>>>);

impl ExporterProblems {
    pub fn set(&self, agent: usize, problems: Vec<ExporterProblem>) {
        let mut all = self.0.lock().expect("no panic while held");
        all.insert(agent, problems);
    }

    pub(crate) fn all(&self) -> Vec<ExporterProblem> {
        let all = self.0.lock().expect("no panic while held");
        all.values().flatten().cloned().collect()
    }
}
