//! The command lines that are equivalent to the console's forms.

use std::fmt::Write;

use maud::{Html, html};
use milena_cli::output::{printable_shell_word, shell_word};

/// Writes command lines of Kafka's tools for this cluster.
#[derive(Clone, Debug)]
pub struct CommandLines {
    /// The options of every line: the cluster's address, and a client properties file if a login is required.
    connection_options: String,
}

impl CommandLines {
    pub fn new(address: &str, has_login: bool) -> CommandLines {
        let login = if has_login {
            " --command-config client.properties"
        } else {
            ""
        };
        CommandLines {
            connection_options: format!("--bootstrap-server {address}{login}"),
        }
    }

    /// Returns a command line as text. In the template `template`, `{topic}` is replaced with that value, quoted for a
    /// shell. A part in brackets is omitted if one of its values is empty: `--topic {topic}[ --config {config}]`.
    /// `[?key …]` is included only if `key` is set, and `[!key …]` only if it is not. `?key=a` and `!key=a` compare
    /// its value, and `&` joins conditions. `{value*}` encloses a value that contains commas in brackets, as kafka-configs
    /// requires.
    pub fn text(&self, tool: &str, template: &str, values: &[(&str, &str)]) -> String {
        fill_line(&self.command_prefix(tool), template, values)
    }

    /// Returns a command line as markup. Inside a form, it is updated from the fields with the same names.
    pub fn line(&self, tool: &str, template: &str, values: &[(&str, &str)]) -> Html {
        following_line(&self.command_prefix(tool), template, values)
    }

    /// Returns the command line in the remedy of a finding.
    pub fn remedy_command(&self, tool: &str, arguments: &str) -> String {
        let program = if tool.starts_with("kafka-") {
            format!("{tool}.sh")
        } else {
            format!("milena {tool}")
        };
        milena_admin::doctor::command_line(&program, &self.connection_options, arguments)
    }

    /// Returns the line of a command that only Milena has.
    pub fn milena_command(&self, command: &str) -> String {
        format!("milena {command} {}", self.connection_options)
    }

    fn command_prefix(&self, tool: &str) -> String {
        format!("{tool}.sh {}", self.connection_options)
    }
}

/// Like [`CommandLines::line`], for any program. `start` is not a template.
pub fn following_line(start: &str, template: &str, values: &[(&str, &str)]) -> Html {
    html! {
        div.line {
            code data-start=(start) data-rest=(template) { (fill_line(start, template, values)) }
        }
    }
}

fn fill_line(start: &str, template: &str, values: &[(&str, &str)]) -> String {
    let value = |name: &str| {
        let bare_name = name.trim_end_matches('*');
        let entry = values.iter().find(|(entry, _)| *entry == bare_name);
        let value = entry.map_or("", |(_, value)| value);
        if bare_name != name && value.contains(',') {
            format!("[{value}]")
        } else {
            value.to_owned()
        }
    };
    format!("{start} {}", fill_template(template, &value))
}

fn fill_template(template: &str, value: &dyn Fn(&str) -> String) -> String {
    let mut text = String::new();
    for (index, part) in template.split(['[', ']']).enumerate() {
        // Every second part was in brackets.
        let part = if index % 2 == 1 {
            evaluate_optional_part(part, value)
        } else {
            part
        };
        let mut pieces = part.split('{');
        text += pieces.next().unwrap_or_default();
        for piece in pieces {
            // A brace before a quotation mark belongs to JSON.
            let _ = match piece.split_once('}').filter(|_| !piece.starts_with('"')) {
                Some((name, suffix)) => {
                    write!(text, "{}{suffix}", quoted_field(&value(name), name))
                }
                None => write!(text, "{{{piece}"),
            };
        }
    }
    text
}

/// Evaluates a part in brackets.
fn evaluate_optional_part<'a>(part: &'a str, value: &dyn Fn(&str) -> String) -> &'a str {
    let holds = |condition: &str| {
        let is_true = match condition[1..].split_once('=') {
            Some((name, expected)) => value(name) == expected,
            None => !value(&condition[1..]).is_empty(),
        };
        is_true == condition.starts_with('?')
    };
    let (is_included, rest) = match part.split_once(' ') {
        Some((conditions, rest)) if conditions.starts_with(['?', '!']) => {
            (conditions.split('&').all(holds), rest)
        }
        _ => (
            placeholder_names(part).all(|name| !value(name).is_empty()),
            part,
        ),
    };
    if is_included { rest } else { "" }
}

fn placeholder_names(part: &str) -> impl Iterator<Item = &str> {
    let pieces = part.split('{').skip(1);
    pieces.filter_map(|piece| piece.split_once('}').map(|(name, _)| name))
}

/// Like [`shell_quoted`], for names. A browser would turn a carriage return in one into a line feed.
fn quoted_field(value: &str, name: &str) -> String {
    if value.contains(|c: char| c.is_control() && !matches!(c, '\n' | '\t')) {
        printable_shell_word(value)
    } else {
        shell_quoted(value, name)
    }
}

/// Quotes a value for a shell. An empty value becomes an upper-case placeholder.
pub fn shell_quoted(value: &str, name: &str) -> String {
    match value {
        "" => name.trim_end_matches('*').to_uppercase(),
        word => shell_word(word),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_can_be_pasted() {
        let tools = CommandLines::new("h:9092", false);
        let text = |template, values: &[(&str, &str)]| {
            let line = tools.text("kafka-topics", template, values);
            line.strip_prefix("kafka-topics.sh --bootstrap-server h:9092 ")
                .expect("the prefix is present")
                .to_owned()
        };
        let create = "--create --topic {topic}[ --config {config}]";
        assert_eq!(text(create, &[("topic", "a.b")]), "--create --topic a.b");
        assert_eq!(text(create, &[]), "--create --topic TOPIC");
        let values = [("topic", "it's; rm -r {config}"), ("config", "a=[1]")];
        assert_eq!(
            text(create, &values),
            "--create --topic 'it'\\''s; rm -r {config}' --config 'a=[1]'"
        );
        let names = [("a", "g "), ("b", "it's\r")];
        assert_eq!(text("{a} {b}", &names), r"'g ' $'it\'s\r'");
        assert_eq!(text("{a*} {b*}", &[("a", "x,y"), ("b", "z")]), "'[x,y]' z");
        let conditional_template = "a[?key  -k] [?key {key}:][!key none]";
        assert_eq!(
            (
                text(conditional_template, &[]),
                text(conditional_template, &[("key", "b")])
            ),
            ("a none".into(), "a -k b:".into())
        );
        let entity = "[?user=* --default][?user&!user=* --name {user}]";
        let entities = ["", "*", "a"].map(|user| text(entity, &[("user", user)]));
        assert_eq!(entities, ["", "--default", "--name a"]);
        assert_eq!(text(r#"'{"a": "{b}"}'"#, &[("b", "c")]), r#"'{"a": "c"}'"#);
        let with_login = CommandLines::new("h:9092", true).text("kafka-topics", "--list", &[]);
        assert_eq!(
            with_login,
            "kafka-topics.sh --bootstrap-server h:9092 --command-config client.properties --list"
        );
    }
}
