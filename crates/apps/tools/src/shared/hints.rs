//! Commands that a tool suggests to its user.

use std::path::Path;

use milena_cli::output::shell_word;

/// The command line of a tool, for hints that a user can paste. It is the script if one of `bin/` has started this program
/// (they set `MILENA_SCRIPTS` to their folder), and this program otherwise.
pub fn command(tool: &str) -> String {
    let program = std::env::args().next().unwrap_or_default();
    command_line(std::env::var("MILENA_SCRIPTS").ok(), &program, tool)
}

fn command_line(scripts: Option<String>, program: &str, tool: &str) -> String {
    let path = Path::new(program);
    let called_as = path.file_stem().and_then(|stem| stem.to_str());
    let is_link = called_as.is_some_and(|name| crate::NAMES.contains(&name));
    let is_own = !tool.starts_with("kafka-");
    let program = shell_word(program);
    match scripts {
        // Milena's own commands have no script and no link.
        _ if is_own && is_link => format!("milena {tool}"),
        _ if is_own => format!("{program} {tool}"),
        Some(folder) => shell_word(&format!("{folder}/{tool}.sh")),
        // The program was started by a link with a tool's name. The other tools have such links, too.
        None if is_link => shell_word(&path.with_file_name(tool).to_string_lossy()),
        None => format!("{program} {tool}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hint_uses_the_command_form_that_started_the_tool() {
        let command = |scripts: Option<&str>, program| {
            command_line(scripts.map(str::to_owned), program, "kafka-topics")
        };
        assert_eq!(command(None, "milena"), "milena kafka-topics");
        let built = "target/release/milena";
        assert_eq!(command(None, built), "target/release/milena kafka-topics");
        assert_eq!(command(Some("bin"), built), "bin/kafka-topics.sh");
        assert_eq!(command(None, "/opt/kafka-groups"), "/opt/kafka-topics");
        assert_eq!(command(None, "/a b/milena"), "'/a b/milena' kafka-topics");
        assert_eq!(command(Some("a b"), built), "'a b/kafka-topics.sh'");
        assert_eq!(command(None, "/a b/kafka-groups"), "'/a b/kafka-topics'");
        assert_eq!(
            command_line(Some("bin".into()), "milena", "records"),
            "milena records"
        );
    }
}
