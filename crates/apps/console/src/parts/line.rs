//! Command lines that do what a button does.

use std::fmt::Write;

use maud::{Markup, html};

/// Writes the lines of Kafka's tools for this cluster.
#[derive(Clone, Debug)]
pub struct Tools {
    /// What every line has: the cluster's address, and a file with the login where one is needed.
    connection: String,
}

impl Tools {
    pub fn new(address: &str, logs_in: bool) -> Tools {
        let login = if logs_in {
            " --command-config client.properties"
        } else {
            ""
        };
        Tools {
            connection: format!("--bootstrap-server {address}{login}"),
        }
    }

    /// A line as text. In `rest`, `{topic}` is the value of that name, quoted for a shell, and what stands in brackets is left out where a value in
    /// it is empty: `--topic {topic}[ --config {config}]`. `[?key …]` stands only where there is a key, `[!key …]` only where there is none. A value with
    /// commas is kept together by `{value*}`, as kafka-configs wants it.
    pub fn text(&self, tool: &str, rest: &str, values: &[(&str, &str)]) -> String {
        let value = |name: &str| {
            let bare = name.trim_end_matches('*');
            let own = values.iter().find(|(own, _)| *own == bare);
            let value = own.map_or("", |(_, value)| value);
            match bare != name && value.contains(',') {
                true => format!("[{value}]"),
                false => value.to_owned(),
            }
        };
        format!("{} {}", self.start(tool), fill(rest, &value))
    }

    /// The same on a page. Within a form the line follows the form's fields, by their names.
    pub fn line(&self, tool: &str, rest: &str, values: &[(&str, &str)]) -> Markup {
        let start = self.start(tool);
        html! {
            div.line {
                code data-start=(start) data-rest=(rest) { (self.text(tool, rest, values)) }
            }
        }
    }

    /// The line of a command that only Milena has.
    pub fn milena(&self, command: &str) -> String {
        format!("milena {command} {}", self.connection)
    }

    fn start(&self, tool: &str) -> String {
        format!("{tool}.sh {}", self.connection)
    }
}

fn fill(rest: &str, value: &dyn Fn(&str) -> String) -> String {
    let mut text = String::new();
    for (at, part) in rest.split(['[', ']']).enumerate() {
        // Every second part was in brackets.
        let part = if at % 2 == 1 {
            optional(part, value)
        } else {
            part
        };
        let mut pieces = part.split('{');
        text += pieces.next().unwrap_or_default();
        for piece in pieces {
            let (name, behind) = piece.split_once('}').unwrap_or((piece, ""));
            let _ = write!(text, "{}{behind}", quoted(&value(name), name));
        }
    }
    text
}

/// What remains of a part in brackets.
fn optional<'a>(part: &'a str, value: &dyn Fn(&str) -> String) -> &'a str {
    let (wants, rest) = match part.split_once(' ') {
        Some((condition, rest)) if condition.starts_with('?') => {
            (!value(&condition[1..]).is_empty(), rest)
        }
        Some((condition, rest)) if condition.starts_with('!') => {
            (value(&condition[1..]).is_empty(), rest)
        }
        _ => (fields(part).all(|name| !value(name).is_empty()), part),
    };
    if wants { rest } else { "" }
}

fn fields(part: &str) -> impl Iterator<Item = &str> {
    let pieces = part.split('{').skip(1);
    pieces.filter_map(|piece| piece.split_once('}').map(|(name, _)| name))
}

/// As one word of a shell. What is not there yet stands in capitals.
fn quoted(value: &str, name: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_./:=,@%+-".contains(c);
    match value {
        "" => name.trim_end_matches('*').to_uppercase(),
        plain if plain.chars().all(is_plain) => plain.to_owned(),
        other => format!("'{}'", other.replace('\'', "'\\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_can_be_pasted() {
        let tools = Tools::new("h:9092", false);
        let text = |rest, values: &[(&str, &str)]| {
            let line = tools.text("kafka-topics", rest, values);
            line.strip_prefix("kafka-topics.sh --bootstrap-server h:9092 ")
                .expect("it begins so")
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
        assert_eq!(text("{a*} {b*}", &[("a", "x,y"), ("b", "z")]), "'[x,y]' z");
        let either = "a[?key  -k] [?key {key}:][!key none]";
        assert_eq!(
            (text(either, &[]), text(either, &[("key", "b")])),
            ("a none".into(), "a -k b:".into())
        );
        let with_login = Tools::new("h:9092", true).text("kafka-topics", "--list", &[]);
        assert_eq!(
            with_login,
            "kafka-topics.sh --bootstrap-server h:9092 --command-config client.properties --list"
        );
    }
}
