//! Shell completion: generates scripts for bash, zsh and fish from the tools' flags.

use std::fmt::Write as _;

use milena_cli::options::{self, Spec};
use milena_cli::subcommands::Tool;

use crate::NAMES;

/// A word that can be completed, with its description.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Word {
    text: String,
    help: &'static str,
    /// Whether the next word is the flag's value.
    takes_value: bool,
}

/// The command of Milena that prints these scripts.
const COMPLETION: &str = "completion";
/// The other commands that only Milena has.
const MILENA_COMMANDS: &str = "adopt-store balance certs clients container decommission demote doctor install-tools jmx-rules mirror records recover-quorum replay restore secure undo";
const SHELLS: [&str; 3] = ["bash", "zsh", "fish"];

/// Flags whose value is one of a few words. Any other value is completed as a file name.
const CHOICES: &[(&str, &str)] = &[
    (
        "--entity-type",
        "topics brokers broker-loggers clients users ips groups client-metrics",
    ),
    ("--election-type", "preferred unclean"),
    ("--group-type", "classic consumer share streams"),
    ("--group-protocol", "classic consumer"),
    ("--reset-policy", "earliest latest none"),
    ("--acknowledgement-mode", "auto sync async"),
    ("--offset-reset-strategy", "earliest latest"),
    ("--key-distribution", "none range random"),
    ("--isolation-level", "read_committed read_uncommitted"),
    ("--compression-codec", "none gzip snappy lz4 zstd"),
    (
        "--time",
        "earliest latest max-timestamp earliest-local latest-tiered earliest-pending-upload",
    ),
];

/// The server, whose flags are not in this crate.
const SERVER: &str = "kafka-server-start";

enum Table {
    Flags(&'static Spec),
    Commands(&'static Tool),
}

fn table(name: &str) -> Option<Table> {
    use milena_record_tools::commands::*;

    use crate::commands::*;
    Some(match name {
        "kafka-acls" => Table::Flags(&acls::flags::SPEC),
        "kafka-broker-api-versions" => Table::Flags(&api_versions::SPEC),
        "kafka-client-metrics" => Table::Flags(&client_metrics::SPEC),
        "kafka-cluster" => Table::Commands(&cluster::TOOL),
        "kafka-configs" => Table::Flags(&configs::flags::SPEC),
        "kafka-console-consumer" => Table::Flags(&console_consumer::flags::SPEC),
        "kafka-console-producer" => Table::Flags(&console_producer::flags::SPEC),
        "kafka-console-share-consumer" => Table::Flags(&console_share_consumer::SPEC),
        "kafka-consumer-groups" => Table::Flags(&consumer_groups::flags::SPEC),
        "kafka-consumer-perf-test" => Table::Flags(&perf::consumer::SPEC),
        "kafka-delegation-tokens" => Table::Flags(&delegation_tokens::SPEC),
        "kafka-delete-records" => Table::Flags(&delete_records::SPEC),
        "kafka-dump-log" => Table::Flags(&dump_log::flags::SPEC),
        "kafka-e2e-latency" => Table::Flags(&perf::e2e::SPEC),
        "kafka-features" => Table::Commands(&features::TOOL),
        "kafka-get-offsets" => Table::Flags(&get_offsets::SPEC),
        "kafka-groups" => Table::Flags(&groups::SPEC),
        "kafka-jmx" => Table::Flags(&jmx::SPEC),
        "kafka-leader-election" => Table::Flags(&leader_election::SPEC),
        "kafka-log-dirs" => Table::Flags(&log_dirs::SPEC),
        "kafka-metadata-quorum" => Table::Commands(&metadata_quorum::TOOL),
        "kafka-metadata-shell" => Table::Commands(&metadata_shell::TOOL),
        "kafka-producer-perf-test" => Table::Commands(&perf::producer::TOOL),
        "kafka-reassign-partitions" => Table::Flags(&reassign::SPEC),
        "kafka-replica-verification" => Table::Flags(&replica_verification::SPEC),
        "kafka-share-consumer-perf-test" => Table::Flags(&perf::share_consumer::SPEC),
        "kafka-share-groups" => Table::Flags(&share_groups::flags::SPEC),
        "kafka-storage" => Table::Commands(&storage::TOOL),
        "kafka-streams-application-reset" => Table::Flags(&streams_reset::SPEC),
        "kafka-streams-groups" => Table::Flags(&streams_groups::flags::SPEC),
        "kafka-topics" => Table::Flags(&topics::flags::SPEC),
        "kafka-transactions" => Table::Commands(&transactions::TOOL),
        "kafka-verifiable-consumer" => Table::Commands(&perf::verifiable_consumer::TOOL),
        "kafka-verifiable-producer" => Table::Commands(&perf::verifiable_producer::TOOL),
        "kafka-verifiable-share-consumer" => {
            Table::Commands(&perf::verifiable_share_consumer::TOOL)
        }
        _ => return None,
    })
}

/// The server and every tool.
fn names() -> impl Iterator<Item = &'static str> {
    std::iter::once(SERVER).chain(NAMES.iter().copied())
}

fn flag(name: &str, help: &'static str, takes_value: bool) -> Word {
    Word {
        text: format!("--{name}"),
        help,
        takes_value,
    }
}

/// The words after a tool's name: its flags, or its subcommands and all their flags.
fn words(name: &str) -> Vec<Word> {
    let mut words = vec![flag("help", "Print this help.", false)];
    match table(name) {
        Some(Table::Flags(spec)) => {
            let takes_value = |arg| matches!(arg, options::Arg::Required(_));
            let flags = spec.flags.iter();
            words = flags
                .map(|f| flag(f.name, f.help, takes_value(f.arg)))
                .collect();
        }
        Some(Table::Commands(tool)) => {
            // The name of a tool's only subcommand is not part of the command line.
            let named = tool.commands.iter().filter(|_| tool.commands.len() > 1);
            words.extend(named.map(|command| Word {
                text: command.name.to_owned(),
                help: command.help,
                takes_value: false,
            }));
            let args = tool.commands.iter().flat_map(|command| command.args);
            let args = tool.globals.iter().chain(args);
            words.extend(args.map(|arg| flag(arg.name, arg.help, arg.takes_value)));
        }
        None => {
            words = vec![
                flag(
                    "override",
                    "Override a property of the file, key=value.",
                    true,
                ),
                flag("version", "Print the version.", false),
            ];
        }
    }
    words.sort();
    words.dedup_by(|a, b| a.text == b.text);
    words
}

/// The script for a shell; `None` if the shell is not supported.
pub fn script(shell: &str) -> Option<String> {
    match shell {
        "bash" => Some(bash()),
        "zsh" => Some(zsh()),
        "fish" => Some(fish()),
        _ => None,
    }
}

fn joined<'a>(words: impl Iterator<Item = &'a Word>) -> String {
    let words: Vec<&str> = words.map(|word| word.text.as_str()).collect();
    words.join(" ")
}

fn bash() -> String {
    let mut cases = format!("        {COMPLETION}) words=\"{}\" ;;\n", SHELLS.join(" "));
    for name in names() {
        let words = words(name);
        let value_flags = joined(words.iter().filter(|word| word.takes_value));
        let words = joined(words.iter());
        let _ = writeln!(
            cases,
            "        {name})\n            words=\"{words}\"\n            valued=\"{value_flags}\" ;;"
        );
    }
    let mut choices = String::new();
    for (flag, words) in CHOICES {
        let _ = writeln!(choices, "                {flag}) words=\"{words}\" ;;");
    }
    format!(
        "# Milena's completion for bash: source <(milena completion bash)
_milena() {{
    local tool=${{COMP_WORDS[0]##*/}} word=${{COMP_WORDS[COMP_CWORD]}} last=${{COMP_WORDS[COMP_CWORD-1]}}
    local words=\"\" valued=\"\"
    if [ \"$tool\" = milena ]; then
        if [ \"$COMP_CWORD\" -le 1 ]; then
            COMPREPLY=($(compgen -W \"{COMPLETION} {MILENA_COMMANDS} {}\" -- \"$word\"))
            return
        fi
        tool=${{COMP_WORDS[1]}}
    fi
    case ${{tool%.sh}} in
{cases}    esac
    case \" $valued \" in
        *\" $last \"*)
            words=\"\"
            case $last in
{choices}            esac ;;
    esac
    COMPREPLY=($(compgen -W \"$words\" -- \"$word\"))
}}
complete -o default -F _milena milena {}
",
        names().collect::<Vec<_>>().join(" "),
        scripts().join(" "),
    )
}

fn zsh() -> String {
    format!(
        "# Milena's completion for zsh: source <(milena completion zsh)
autoload -U +X bashcompinit && bashcompinit
{}",
        bash()
    )
}

fn fish() -> String {
    let mut text =
        String::from("# Milena's completion for fish: milena completion fish | source\n");
    let shells = SHELLS.join(" ");
    let _ = writeln!(
        text,
        "complete -c milena -n __fish_use_subcommand -f -a '{COMPLETION} {MILENA_COMMANDS}'\n\
        complete -c milena -n '__fish_seen_subcommand_from {COMPLETION}' -f -a '{shells}'"
    );
    for name in names() {
        let _ = writeln!(
            text,
            "complete -c milena -n __fish_use_subcommand -f -a {name}"
        );
        for word in words(name) {
            let spec = fish_word(&word);
            let _ = writeln!(
                text,
                "complete -c {name}.sh {spec}\n\
                complete -c milena -n '__fish_seen_subcommand_from {name}' {spec}"
            );
        }
    }
    text
}

fn fish_word(word: &Word) -> String {
    let help = word.help.replace('\\', "\\\\").replace('\'', "\\'");
    let choices = CHOICES.iter().find(|(flag, _)| *flag == word.text);
    let value = match choices.filter(|_| word.takes_value) {
        Some((_, words)) => format!(" -x -a '{words}'"),
        None if word.takes_value => " -r".into(),
        None => String::new(),
    };
    match word.text.strip_prefix("--") {
        Some(flag) => format!("-l {flag}{value} -d '{help}'"),
        None => format!("-f -a {} -d '{help}'", word.text),
    }
}

fn scripts() -> Vec<String> {
    names().map(|name| format!("{name}.sh")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_tool_has_a_table() {
        for name in NAMES {
            assert!(table(name).is_some(), "{name} has no row in the completion");
        }
    }

    #[test]
    fn scripts_contain_tools_and_flags() {
        for shell in ["bash", "zsh", "fish"] {
            let text = script(shell).unwrap();
            assert!(NAMES.iter().all(|name| text.contains(name)), "{shell}");
            let flag = if shell == "fish" {
                "-l partitions"
            } else {
                "--partitions"
            };
            assert!(text.contains(flag), "{shell}");
        }
        assert_eq!(script("tcsh"), None);
    }
}
