//! The commands of the shell, with paths, wildcards and a current directory.

use std::fmt::Write as _;

use regex_lite::Regex;

use super::nodes::Node;

/// A command: its name, arguments and description, and whether only the interactive shell has it.
struct Command {
    name: &'static str,
    arguments: &'static str,
    description: &'static str,
    shell_only: bool,
}

/// The number of spaces between two columns of names.
const GAP: usize = 2;

const fn command(
    name: &'static str,
    arguments: &'static str,
    description: &'static str,
) -> Command {
    Command {
        name,
        arguments,
        description,
        shell_only: false,
    }
}

const fn shell_only(
    name: &'static str,
    arguments: &'static str,
    description: &'static str,
) -> Command {
    Command {
        shell_only: true,
        ..command(name, arguments, description)
    }
}

const COMMANDS: [Command; 10] = [
    command(
        "cat",
        "targets [targets ...]",
        "Print the contents of files.",
    ),
    shell_only(
        "cd",
        "[target]",
        "Change to a directory, by default the root.",
    ),
    shell_only("exit", "", "Exit the shell."),
    command("find", "[paths [paths ...]]", "List paths recursively."),
    shell_only("help", "", "Show this."),
    shell_only("history", "[numEntriesToShow]", "Show the command history."),
    command(
        "ls",
        "[targets [targets ...]]",
        "List the contents of directories.",
    ),
    shell_only("man", "cmd", "Show what a command does."),
    shell_only("pwd", "", "Print the current directory."),
    command(
        "tree",
        "targets [targets ...]",
        "Print the contents of files as a tree.",
    ),
];

/// The result of a command.
pub enum Outcome {
    Output(String),
    Exit,
}

impl Outcome {
    pub fn text(self) -> String {
        match self {
            Outcome::Output(text) => text,
            Outcome::Exit => String::new(),
        }
    }
}

pub struct Shell {
    root: Node,
    directory: Vec<String>,
    history: Vec<String>,
    /// The width of the terminal. Without a terminal, each name has its own line.
    pub columns: Option<usize>,
}

/// A node that a path leads to.
struct NodeAtPath<'a> {
    path: Vec<String>,
    node: &'a Node,
}

impl Shell {
    pub fn new(root: Node) -> Shell {
        Shell {
            root,
            directory: Vec::new(),
            history: Vec::new(),
            columns: None,
        }
    }

    /// The completions for the last word of a text: commands or paths.
    pub fn completions(&self, text: &str) -> Vec<String> {
        let Some((_, word)) = text.trim_start().rsplit_once(' ') else {
            let names = COMMANDS.iter().map(|command| command.name);
            let matching = names.filter(|name| name.starts_with(text.trim_start()));
            return matching.map(|name| format!("{name} ")).collect();
        };
        let (parent, start) = word.split_at(word.rfind('/').map_or(0, |slash| slash + 1));
        let found = self.resolve(parent);
        let children = found.iter().filter_map(|at| at.node.children()).flatten();
        let matching = children.filter(|(name, _)| name.starts_with(start));
        let completions = matching.map(|(name, node)| {
            let end = if node.children().is_some() { '/' } else { ' ' };
            format!("{parent}{name}{end}")
        });
        completions.collect()
    }

    /// Arranges names in as many columns as fit.
    fn table(&self, names: &[String]) -> String {
        let fits = |lines: &usize| {
            let widths = names.chunks(*lines).map(|column| width(column) + GAP);
            let width_max = self.columns.unwrap_or_default();
            widths.sum::<usize>() <= width_max
        };
        let count = names.len();
        let mut by_columns = (1..=count).rev().map(|columns| count.div_ceil(columns));
        let lines = by_columns.find(fits).unwrap_or(count);
        let columns: Vec<&[String]> = names.chunks(lines.max(1)).collect();
        let mut text = String::new();
        for line in 0..lines {
            for (at, column) in columns.iter().enumerate() {
                let Some(name) = column.get(line) else { break };
                let last = at + 1 == columns.len();
                let padded_width = if last { 0 } else { width(column) + GAP };
                let _ = write!(text, "{name:<padded_width$}");
            }
            text.push('\n');
        }
        text
    }

    /// Runs a typed line.
    pub fn run_line(&mut self, line: &str) -> Outcome {
        let words = words(line);
        if words.is_empty() {
            return Outcome::Output(String::new());
        }
        self.history.push(line.to_owned());
        self.run(&words, true)
    }

    /// Runs a command.
    pub fn run(&mut self, words: &[String], interactive: bool) -> Outcome {
        let is_available = |command: &&Command| interactive || !command.shell_only;
        let Some((name, rest)) = words.split_first() else {
            return Outcome::Output(String::new());
        };
        if !COMMANDS
            .iter()
            .filter(is_available)
            .any(|command| command.name == name)
        {
            let available = COMMANDS.iter().filter(is_available);
            let available: Vec<String> = available
                .map(|command| format!("'{}'", command.name))
                .collect();
            let text = format!(
                "invalid choice: '{name}' (choose from {})\n",
                available.join(", ")
            );
            return Outcome::Output(text);
        }
        let current_dir = [".".to_owned()];
        let paths: &[String] = if rest.is_empty() { &current_dir } else { rest };
        Outcome::Output(match (&name[..], rest) {
            ("exit", _) => return Outcome::Exit,
            ("cat" | "tree" | "man", []) => "too few arguments\n".into(),
            ("cat", _) => self.cat(rest),
            ("tree", _) => self.tree(rest),
            ("ls", _) => self.ls(paths),
            ("find", _) => self.find(paths),
            ("cd", _) => self.cd(rest.first().map_or("/", String::as_str)),
            ("pwd", _) => format!("/{}\n", self.directory.join("/")),
            ("history", _) => self.history(rest.first()),
            ("man", [name, ..]) => man(name),
            _ => help(),
        })
    }

    /// The nodes that match a path with wildcards.
    fn resolve(&self, path: &str) -> Vec<NodeAtPath<'_>> {
        let mut parts = if path.starts_with('/') {
            Vec::new()
        } else {
            self.directory.clone()
        };
        for part in path.split('/') {
            match part {
                "" | "." => {}
                ".." => drop(parts.pop()),
                part => parts.push(part.to_owned()),
            }
        }
        let mut found = vec![NodeAtPath {
            path: Vec::new(),
            node: &self.root,
        }];
        for part in &parts {
            found = found
                .iter()
                .flat_map(|at| matching_children(at, part))
                .collect();
        }
        found
    }

    /// Appends the output of `show` for each node that the paths match.
    fn for_each_match(
        &self,
        command: &str,
        paths: &[String],
        missing: &str,
        mut show: impl FnMut(&str, &NodeAtPath, &mut String),
    ) -> String {
        let mut text = String::new();
        for path in paths {
            let found = self.resolve(path);
            if found.is_empty() {
                let _ = writeln!(text, "{command}: {path}: {missing}");
            }
            found.iter().for_each(|found| show(path, found, &mut text));
        }
        text
    }

    fn cat(&self, paths: &[String]) -> String {
        let missing = "No such file or directory.";
        self.for_each_match("cat", paths, missing, |path, found, text| {
            match found.node {
                Node::Directory(_) => drop(writeln!(text, "cat: {path}: Is a directory")),
                Node::File(_) => found.node.print(0, text),
            }
        })
    }

    fn tree(&self, paths: &[String]) -> String {
        let missing = "No such file or directory.";
        self.for_each_match("tree", paths, missing, |_, found, text| {
            found.node.print(0, text)
        })
    }

    fn find(&self, paths: &[String]) -> String {
        fn list_recursively(path: &str, node: &Node, text: &mut String) {
            let _ = writeln!(text, "{path}");
            for (name, child) in node.children().into_iter().flatten() {
                let parent = if path == "/" { "" } else { path };
                list_recursively(&format!("{parent}/{name}"), child, text);
            }
        }
        let missing = "no such file or directory.";
        self.for_each_match("find", paths, missing, |path, found, text| {
            list_recursively(path, found.node, text)
        })
    }

    fn ls(&self, paths: &[String]) -> String {
        let mut files = Vec::new();
        let mut directories: Vec<(String, Vec<String>)> = Vec::new();
        let missing = "no such file or directory.";
        let mut text = self.for_each_match("ls", paths, missing, |_, found, _| {
            let name = found.path.last().map_or("/", String::as_str).to_owned();
            match found.node.children() {
                Some(children) => directories.push((name, children.keys().cloned().collect())),
                None => files.push(name),
            }
        });
        text += &self.table(&files);
        let titled = !files.is_empty() || directories.len() > 1;
        for (at, (name, children)) in directories.iter().enumerate() {
            if titled && !children.is_empty() {
                let before = if at > 0 || !files.is_empty() {
                    "\n"
                } else {
                    ""
                };
                let _ = writeln!(text, "{before}{name}:");
            }
            text += &self.table(children);
        }
        text
    }

    fn cd(&mut self, path: &str) -> String {
        let found = self.resolve(path);
        let mut text = String::new();
        let mut target = None;
        if found.is_empty() {
            let _ = writeln!(text, "cd: {path}: no such directory.");
        }
        for found in found {
            match found.node {
                Node::Directory(_) => target = Some(found.path),
                Node::File(_) => drop(writeln!(text, "cd: {path}: not a directory.")),
            }
        }
        if let Some(target) = target {
            self.directory = target;
        }
        text
    }

    fn history(&self, count: Option<&String>) -> String {
        let count = match count.map(|text| text.parse::<usize>()) {
            None => usize::MAX,
            Some(Ok(count)) => count,
            Some(Err(_)) => return "history takes a number\n".into(),
        };
        let skipped = self.history.len().saturating_sub(count);
        let entries = self.history.iter().enumerate().skip(skipped);
        entries
            .map(|(at, line)| format!("{at:5}  {line}\n"))
            .collect()
    }
}

/// The children that match one part of a path.
fn matching_children<'a>(parent: &NodeAtPath<'a>, part: &str) -> Vec<NodeAtPath<'a>> {
    let child_at = |name: &str, node: &'a Node| NodeAtPath {
        path: parent
            .path
            .iter()
            .cloned()
            .chain([name.to_owned()])
            .collect(),
        node,
    };
    match wildcard(part) {
        None => parent
            .node
            .child(part)
            .map(|node| child_at(part, node))
            .into_iter()
            .collect(),
        Some(pattern) => {
            let children = parent.node.children().into_iter().flatten();
            let matching = children.filter(|(name, _)| pattern.is_match(name));
            matching.map(|(name, node)| child_at(name, node)).collect()
        }
    }
}

/// The pattern of a part with `*`, `?` or `{a,b}`; `None` for a plain name.
fn wildcard(part: &str) -> Option<Regex> {
    let mut pattern = String::from("^");
    let mut plain = true;
    let mut group = false;
    let mut chars = part.chars();
    while let Some(c) = chars.next() {
        let word = match c {
            '*' => ".*",
            '?' => ".",
            '{' if !group => "(?:",
            '}' if group => ")",
            ',' if group => "|",
            _ => {
                let plain = match c {
                    '\\' => chars.next().unwrap_or('\\'),
                    c => c,
                };
                pattern += &regex_lite::escape(&plain.to_string());
                continue;
            }
        };
        group = (group || c == '{') && c != '}';
        plain = false;
        pattern += word;
    }
    // An invalid pattern is also treated as a literal name.
    if plain {
        None
    } else {
        Regex::new(&(pattern + "$")).ok()
    }
}

fn width(names: &[String]) -> usize {
    let widths = names.iter().map(|name| name.chars().count());
    widths.max().unwrap_or(0)
}

/// Splits a line into words at spaces. Quotes and backslashes work as in a shell.
fn words(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word = None::<String>;
    let mut quote = None;
    let mut chars = line.chars();
    while let Some(c) = chars.next() {
        match (c, quote) {
            ('\\', _) => word.get_or_insert_default().extend(chars.next()),
            ('\'' | '"', None) => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            (c, Some(open)) if c == open => quote = None,
            (c, None) if c.is_whitespace() => words.extend(word.take()),
            (c, _) => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    words
}

fn help() -> String {
    let mut text = String::from("Commands of the metadata shell:\n\n");
    for command in &COMMANDS {
        let _ = writeln!(text, "  {:<10} {}", command.name, command.description);
    }
    text
}

fn man(name: &str) -> String {
    match COMMANDS.iter().find(|command| command.name == name) {
        Some(command) => {
            let usage = format!("{name} {}", command.arguments);
            format!(
                "{name}: {}\n\nusage: {}\n",
                command.description,
                usage.trim_end()
            )
        }
        None => format!("man: unknown command {name}. Type help to get a list of commands.\n"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_testkit::check;

    /// A shell on the metadata of a small cluster, built from log records.
    fn shell() -> Shell {
        use milena_protocol::{ConfigRecord, FeatureLevelRecord, MetadataRecord, TopicRecord};
        let mut image = milena_metadata::Image::default();
        let feature = |name: &str, feature_level| {
            MetadataRecord::FeatureLevel(FeatureLevelRecord {
                name: name.to_string().into(),
                feature_level,
            })
        };
        let records = [
            feature("metadata.version", 30),
            feature("group.version", 1),
            MetadataRecord::Topic(TopicRecord {
                name: "orders".to_string().into(),
                topic_id: milena_base::Uuid::DIRECTORY_LOST,
            }),
            MetadataRecord::Config(ConfigRecord {
                resource_type: 2,
                resource_name: "orders".to_string().into(),
                name: "retention.ms".to_string().into(),
                value: Some("1000".to_string().into()),
            }),
        ];
        records
            .iter()
            .for_each(|record| image.replay(record).expect("it fits"));
        Shell::new(Node::root(&image))
    }

    #[test]
    fn commands_walk_the_tree() {
        let mut shell = shell();
        check("metadata_shell.txt", |line| shell.run_line(line).text());
    }

    #[test]
    fn names_are_printed_in_columns_on_a_terminal() {
        let mut shell = shell();
        let mut ls = |columns| {
            shell.columns = Some(columns);
            shell.run_line("ls image").text()
        };
        let wide = "acls          configs          producerIds  topics\n\
                    clientQuotas  delegationToken  provenance   \n\
                    cluster       features         scram        \n";
        assert_eq!(ls(52), wide);
        assert_eq!(ls(51).lines().count(), 4);
        assert_eq!(ls(104).lines().count(), 2);
        assert_eq!(ls(105).lines().count(), 1);
        assert_eq!(ls(29).lines().count(), 10);
    }

    #[test]
    fn commands_and_paths_are_completed() {
        let shell = shell();
        assert_eq!(shell.completions("pw"), ["pwd "]);
        assert_eq!(shell.completions("ls im"), ["image/"]);
        assert_eq!(shell.completions("ls /image/to"), ["/image/topics/"]);
        let file = "cat image/features/meta";
        assert_eq!(shell.completions(file), ["image/features/metadataVersion "]);
        assert!(shell.completions("ls nope/x").is_empty());
    }
}
