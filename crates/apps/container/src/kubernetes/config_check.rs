//! Rejects a configuration with which the nodes would not start, before any of them is stopped.

use std::path::Path;

use milena_client::Address;
use milena_config::{NodeConfig, Problem, Properties, Warning};
use milena_tools::settings;

use super::init::{EXTERNAL_PORT, node_keys};
use super::{NEXT_DIR, Release, role};
use crate::variables::get;
use crate::warn;

pub fn run(release: &Release) -> Result<(), String> {
    let nodes = release.nodes()?;
    // Every other node has the roles of the first or of the last one.
    for node in [nodes.first(), nodes.last()].into_iter().flatten().copied() {
        let file = format!("{}.properties", role(node));
        let mut properties = settings::read(&Path::new(NEXT_DIR).join(file))?;
        let host = release.host(node);
        let external = get(release.environment, "MILENA_EXTERNAL");
        let external = external.map(|_| Address::new(&host, EXTERNAL_PORT));
        for (key, value) in node_keys(node, &host, release.voters.contains(&node), external) {
            properties.set(key, value);
        }
        check(&properties)?.iter().for_each(|it| warn(&it.0));
    }
    Ok(())
}

/// The hook does not have the variables and files of the nodes, so it cannot check a value that refers to them.
fn check(properties: &Properties) -> Result<Vec<Warning>, String> {
    let problems = match NodeConfig::from_properties(properties) {
        Ok((_, warnings)) => return Ok(warnings),
        Err(error) => error.problems,
    };
    let is_certain = |problem: &&Problem| {
        let mut unresolved = properties.iter().filter(|(_, value)| value.contains("${"));
        let text = problem.to_string();
        !text.contains("${") && !unresolved.any(|(key, _)| text.contains(key))
    };
    let certain = problems.iter().filter(is_certain);
    let certain: Vec<String> = certain.map(Problem::to_string).collect();
    if certain.is_empty() {
        return Ok(Vec::new());
    }
    Err(format!(
        "the nodes would not start with {}",
        certain.join("; ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_value_is_rejected_unless_a_provider_supplies_it() {
        let check = |lines: &str| {
            let text = format!(
                "process.roles=broker\nnode.id=1\ncontroller.quorum.voters=2@h:9093\n\
                 controller.listener.names=CONTROLLER\n{lines}"
            );
            check(&Properties::parse(text.as_bytes()).unwrap())
        };
        assert!(check("balancer.mode=off\nnum.partitions=${env:COUNT}").is_ok());
        let error = check("balancer.mode=true\nnum.partitions=${env:COUNT}").unwrap_err();
        assert!(error.contains("balancer.mode=true") && !error.contains("COUNT"));
    }
}
