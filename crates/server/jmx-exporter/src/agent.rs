//! The option `-javaagent:JAR=[HOST:]PORT:FILE`.

use std::path::PathBuf;

use milena_config::JAVA_OPTION_VARIABLES;

use crate::config::read_limited;
use crate::names::Version;

/// Several times the size of the exporter's largest jar.
const JAR_BYTES_MAX: u64 = 64 << 20;

/// A `-javaagent` option. Of other agents only the jar is kept, because their arguments can contain a password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JavaAgent {
    Exporter(Agent),
    /// The JMX exporter with arguments that are not an address and a file.
    Malformed {
        jar: String,
    },
    Other {
        jar: String,
    },
}

/// The option of the JMX exporter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Agent {
    pub jar: String,
    /// Empty for all addresses.
    pub host: String,
    pub port: u16,
    pub file: PathBuf,
}

/// The distinct agents in [`JAVA_OPTION_VARIABLES`].
pub fn java_agents(variable: impl Fn(&str) -> Option<String>) -> Vec<JavaAgent> {
    let mut agents = Vec::new();
    for options in JAVA_OPTION_VARIABLES.into_iter().filter_map(variable) {
        for agent in options.split_whitespace().filter_map(JavaAgent::parse) {
            if !agents.contains(&agent) {
                agents.push(agent);
            }
        }
    }
    agents
}

impl JavaAgent {
    /// Returns `None` for another option. The jar may have been renamed, so the arguments also identify the exporter.
    pub fn parse(option: &str) -> Option<JavaAgent> {
        // A compose file's list of variables keeps the quotes around a value.
        let option = option
            .trim_matches(['"', '\''])
            .strip_prefix("-javaagent:")?;
        let (jar, arguments) = option.split_once('=').unwrap_or((option, ""));
        let path = jar.to_lowercase();
        let is_named =
            path.contains("jmx") && (path.contains("prometheus") || path.contains("exporter"));
        let has_rules = [".yml", ".yaml", ".json"]
            .iter()
            .any(|it| arguments.ends_with(it));
        let jar = jar.to_owned();
        Some(match Agent::parse(&jar, arguments) {
            Some(agent) if is_named || has_rules => JavaAgent::Exporter(agent),
            None if is_named => JavaAgent::Malformed { jar },
            _ => JavaAgent::Other { jar },
        })
    }
}

impl Agent {
    fn parse(jar: &str, arguments: &str) -> Option<Agent> {
        let is_host = |c: char| c.is_ascii_alphanumeric() || "_.-".contains(c);
        let (first, after_first) = arguments.split_once(':')?;
        let (host, rest) = match arguments.strip_prefix('[') {
            Some(bracketed) => bracketed.split_once("]:")?,
            None if first.bytes().all(|c| c.is_ascii_digit()) => ("", arguments),
            None if first.chars().all(is_host) => (first, after_first),
            None => return None,
        };
        let (port, file) = rest.split_once(':').filter(|(_, file)| !file.is_empty())?;
        Some(Agent {
            jar: jar.to_owned(),
            host: host.to_owned(),
            port: port.parse().ok()?,
            file: file.into(),
        })
    }

    /// The version in the jar's name, or else that of its classes. It is `None` if there is neither.
    pub fn version(&self) -> Option<Version> {
        self.version_in_name().or_else(|| self.version_of_classes())
    }

    fn version_in_name(&self) -> Option<Version> {
        let name = self.jar.rsplit('/').next()?;
        let mut numbers = name.split(|c: char| !c.is_ascii_digit() && c != '.');
        let (major, _) = numbers.find_map(|it| it.trim_matches('.').split_once('.'))?;
        Some(if major == "0" {
            Version::V0
        } else {
            Version::V1
        })
    }

    /// The names in a jar are not compressed, and the two versions use different Prometheus libraries.
    fn version_of_classes(&self) -> Option<Version> {
        let jar = read_limited(self.jar.as_ref(), JAR_BYTES_MAX).ok()?;
        // The names are listed at the end.
        let has = |package: &[u8]| jar.windows(package.len()).rev().any(|it| it == package);
        if has(b"io/prometheus/metrics/") {
            return Some(Version::V1);
        }
        has(b"io/prometheus/client/").then_some(Version::V0)
    }
}
