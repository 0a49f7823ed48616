//! Masks values that vary between runs, and selects the part of standard error that is compared.

use regex_lite::{Captures, Regex};

/// Patterns and their replacements. They apply to stdout and to the first sentence on stderr.
const RULES: &[(&str, &str)] = &[
    // Random ids are generated when a topic is created, a directory is formatted, or a member joins.
    (r"TopicId: [\w-]{22}", "TopicId: ID"),
    (r#""topicId":"[\w-]{22}""#, r#""topicId":"ID""#),
    (r"directory\.id=[\w-]{22}", "directory.id=ID"),
    (r#"([dD]irectoryId"?[:=] ?"?)[\w-]{22}"#, "${1}ID"),
    (
        r"-[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}",
        "-MEMBER",
    ),
    // Java's wrapper exceptions, and its line wrapping in usage texts.
    (r"^java\.util\.concurrent\.ExecutionException: ", ""),
    (
        r#"^Exception in thread "main" ((joptsimple\.\w+|java\.lang\.RuntimeException): )?"#,
        "",
    ),
    (r"^(usage: [\w-]+( [a-z][\w-]+)*).*", "${1}"),
    // Current timestamps.
    (r"CreateTime: ?[0-9]{13}", "CreateTime: NOW"),
    (r#"([tT]imestamp"?:)[0-9]{13}"#, "${1}NOW"),
];

/// Feature announcements that the Java clients print to stderr.
const ADVERTISEMENTS: &[&str] = &["The consumer rebalance protocol (KIP-848) is production-ready!"];

/// An option list such as `[group], [all-groups]`. Kafka prints it in set order, which differs between JVMs.
const OPTIONS: &str = r"\[[\w-]+\](, \[[\w-]+\])+";

pub struct Masks {
    rules: Vec<(Regex, &'static str)>,
    options: Regex,
}

impl Masks {
    pub fn new() -> Masks {
        let regex = |text| Regex::new(text).unwrap_or_else(|e| panic!("{text}: {e}"));
        Masks {
            rules: RULES
                .iter()
                .map(|(rule, replacement)| (regex(rule), *replacement))
                .collect(),
            options: regex(OPTIONS),
        }
    }

    pub fn apply(&self, line: &str) -> String {
        let line = self
            .rules
            .iter()
            .fold(line.to_owned(), |line, (rule, replacement)| {
                rule.replace_all(&line, *replacement).into_owned()
            });
        let sorted = |options: &Captures| {
            let mut names: Vec<&str> = options[0].split(", ").collect();
            names.sort_unstable();
            names.join(", ")
        };
        self.options.replace_all(&line, sorted).into_owned()
    }
}

/// Returns the first sentence that is not a log line, a stack frame or an announcement.
pub fn first_sentence(err: &str) -> String {
    let mut logged = false;
    // Only Milena follows an error with an example.
    for line in err.lines().filter(|line| !line.starts_with("Hint: ")) {
        // Skip a log line and its continuation: the logger name on a separate line, or an exception.
        if is_log_line(line) {
            logged = true;
            continue;
        }
        let thrown = logged && is_exception(line);
        logged &= !thrown;
        let is_continuation = thrown || logged && line.starts_with(" (");
        let frame = line.starts_with("\tat ") || line.starts_with("Caused by: ");
        let advertised = ADVERTISEMENTS.iter().any(|text| line.starts_with(text));
        if line.trim().is_empty() || is_continuation || frame || advertised {
            continue;
        }
        let end = line.find(". ").map_or(line.len(), |at| at + 1);
        return line[..end].trim_end().to_owned();
    }
    String::new()
}

/// `[2026-11-25 20:00:00,000] WARN …`, or `2026-11-25T20:00:00.000000Z  WARN …` of our server.
fn is_log_line(line: &str) -> bool {
    let year = line.strip_prefix('[').unwrap_or(line);
    let date = year.get(..5).unwrap_or_default();
    date.ends_with('-') && date[..4].bytes().all(|byte| byte.is_ascii_digit())
}

/// `org.apache.kafka.common.errors.TimeoutException: …`
fn is_exception(line: &str) -> bool {
    let class = line.split(':').next().unwrap_or_default();
    let named = class.ends_with("Exception") || class.ends_with("Error");
    named && class.contains('.') && !class.contains(' ')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_values_are_masked() {
        let masks = Masks::new();
        let line = "Topic: a\tTopicId: YlTYInzLRKKOL7CLRmQ8Ng\tPartitionCount: 3";
        assert_eq!(
            masks.apply(line),
            "Topic: a\tTopicId: ID\tPartitionCount: 3"
        );
        let line = "CreateTime:1795404224989\tcl1-9bcc06e7-45a1-4e6a-a1d2-b200ebf01e0e";
        assert_eq!(masks.apply(line), "CreateTime: NOW\tcl1-MEMBER");
        assert_eq!(
            masks.apply("offset: 1795404224989"),
            "offset: 1795404224989"
        );
        let line = |listed| masks.apply(&format!("Option [describe] takes one of: {listed}"));
        assert_eq!(line("[group], [all-groups]"), line("[all-groups], [group]"));
        assert_ne!(line("[group]"), line("[all-groups]"));
    }

    #[test]
    fn the_first_sentence_skips_log_lines_and_stack_frames() {
        let log = "[2026-11-25 20:00:00,000] ERROR org.x.Exception: no\n (org.x.Tool)\n";
        assert_eq!(first_sentence(log), "");
        let log = format!("2026-11-25T20:00:00.000000Z  WARN it was so\n{log}");
        assert_eq!(first_sentence(&log), "");
        let text = format!("{log}\nIt is so. Do that.\n");
        assert_eq!(first_sentence(&text), "It is so.");
        let text = format!("{log}org.x.AException: a\norg.x.BException: b\n");
        assert_eq!(first_sentence(&text), "org.x.BException: b");
        let text = "org.x.NoException: no such thing 1.5\n\tat org.x.Y\n";
        assert_eq!(first_sentence(text), "org.x.NoException: no such thing 1.5");
    }
}
