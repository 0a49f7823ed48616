//! Variables that are shell commands, and the user's initialization scripts.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::variables::Environment;
use crate::warn;

/// Each command, and the variable that receives its output if that variable is not set.
pub const COMMANDS: &[(&str, Option<&str>)] = &[
    ("HOSTNAME_COMMAND", Some("KAFKA_ADVERTISED_HOST_NAME")),
    ("PORT_COMMAND", None),
    ("BROKER_ID_COMMAND", Some("KAFKA_BROKER_ID")),
    ("KAFKA_BROKER_ID_COMMAND", Some("KAFKA_BROKER_ID")),
    (
        "KAFKA_CONTROLLER_QUORUM_VOTERS_COMMAND",
        Some("KAFKA_CONTROLLER_QUORUM_VOTERS"),
    ),
    ("KAFKA_NODE_ID_COMMAND", Some("KAFKA_NODE_ID")),
    ("RACK_COMMAND", Some("KAFKA_BROKER_RACK")),
];
pub const INIT_SCRIPTS_DIR: &str = "/docker-entrypoint-initdb.d";

/// Runs the commands. The output of each sets its variable, and replaces `_{NAME}` in the values of `KAFKA_` variables.
pub fn resolve(environment: &mut Environment) -> Result<(), String> {
    for (name, target) in COMMANDS {
        let is_set = |name: &str| environment.get(name).is_some_and(|value| !value.is_empty());
        if !is_set(name) {
            continue;
        }
        let is_overridden = *name == "HOSTNAME_COMMAND" && is_set("KAFKA_ADVERTISED_LISTENERS");
        let target = target.filter(|target| !is_set(target) && !is_overridden);
        let placeholder = format!("_{{{name}}}");
        if target.is_none()
            && !environment
                .values()
                .any(|value| value.contains(&placeholder))
        {
            warn(&format!(
                "{name} is ignored, because no setting uses its output"
            ));
            continue;
        }
        let output = output_of(name, &environment[*name], environment)?;
        // A pipeline succeeds even if its first program is missing. Only a rack is optional.
        if output.trim().is_empty() && *name != "RACK_COMMAND" {
            return Err(format!("{name} printed nothing"));
        }
        for (variable, value) in environment.iter_mut() {
            if variable.starts_with("KAFKA_") {
                *value = value.replace(&placeholder, &output);
            }
        }
        environment.extend(target.map(|target| (target.to_owned(), output)));
    }
    Ok(())
}

/// Returns the output of a command without its final line break.
pub fn output_of(name: &str, command: &str, environment: &Environment) -> Result<String, String> {
    let mut bash = Command::new("bash");
    bash.args(["-c", command])
        .envs(environment)
        .stderr(Stdio::inherit());
    let output = bash
        .output()
        .map_err(|error| format!("{name}: bash: {error}"))?;
    if !output.status.success() {
        return Err(format!("{name} failed: {}", output.status));
    }
    let text = String::from_utf8_lossy(&output.stdout);
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

/// Returns the files of a directory, sorted by name. Hidden files, which Kubernetes adds to a volume, are skipped.
pub fn files_in(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let visible = entries.filter(|entry| !entry.file_name().to_string_lossy().starts_with('.'));
    let mut files: Vec<PathBuf> = visible
        .map(|entry| entry.path())
        .filter(|path| path.is_file())
        .collect();
    files.sort();
    files
}

/// Runs one of bitnami's initialization scripts. It may leave a process in the background, so its output is not read.
pub fn run_script(path: &Path) -> Result<(), String> {
    let path_text = path.display();
    if path.extension().is_none_or(|extension| extension != "sh") {
        warn(&format!(
            "{path_text} is ignored, because its name does not end in .sh"
        ));
        return Ok(());
    }
    let is_executable = fs::metadata(path).is_ok_and(|file| file.permissions().mode() & 0o001 != 0);
    let command = if is_executable { "\"$0\"" } else { ". \"$0\"" };
    match Command::new("bash")
        .args(["-c", command])
        .arg(path)
        .status()
    {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("{path_text} failed: {status}")),
        Err(error) => Err(format!("{path_text}: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::variables::pairs;

    fn resolved(command: &str, variables: &str) -> Result<Environment, String> {
        let mut environment = pairs(variables);
        environment.insert("HOSTNAME_COMMAND".into(), command.into());
        resolve(&mut environment).map(|()| environment)
    }

    #[test]
    fn the_output_sets_a_variable_or_replaces_a_placeholder() {
        let environment = resolved("echo host", "").unwrap();
        assert_eq!(environment["KAFKA_ADVERTISED_HOST_NAME"], "host");
        let environment = resolved(
            "echo host",
            "KAFKA_ADVERTISED_LISTENERS=A://_{HOSTNAME_COMMAND}:1",
        )
        .unwrap();
        assert_eq!(environment["KAFKA_ADVERTISED_LISTENERS"], "A://host:1");
    }

    #[test]
    fn a_command_that_prints_nothing_is_an_error_if_its_output_is_needed() {
        assert_eq!(
            resolved("false | cat", ""),
            Err("HOSTNAME_COMMAND printed nothing".into())
        );
        assert!(resolved("false | cat", "KAFKA_ADVERTISED_HOST_NAME=host").is_ok());
    }
}
