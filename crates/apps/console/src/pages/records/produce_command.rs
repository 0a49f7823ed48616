//! The console producer's command that writes the same record as the form.

use crate::parts::CommandLines;

const TEMPLATE: &str = "--topic {topic}[?value-subject  --schema-registry {registry} --logical-types]\
    [ --reader-property value.subject={value-subject}]\
    [ --reader-property value.message={value-message}][ --reader-property key.subject={key-subject}]\
    [?headers  --reader-property parse.headers=true --reader-property headers.delimiter={separator}]\
    [!between=,  --reader-property headers.separator={between}][!within=:  --reader-property headers.key.separator={within}]\
    [?key  --reader-property parse.key=true --reader-property key.separator={separator}]\
    [ --reader-property null.marker={null}] <<< [?line {line}][!line '']";
const LINE_BREAKS: [char; 2] = ['\n', '\r'];

/// The contents of the form. An empty key or subject is absent.
pub struct Draft<'a> {
    pub topic: &'a str,
    /// Whether the user has chosen a partition.
    pub has_partition: bool,
    pub headers: Vec<(&'a str, &'a str)>,
    pub key: &'a str,
    /// `None` for a tombstone.
    pub value: Option<&'a str>,
    pub registry: &'a str,
    pub key_subject: &'a str,
    pub value_subject: &'a str,
    pub value_message: &'a str,
    /// Whether `TOPIC-key` exists, with which the console producer would encode a key that names no subject.
    pub has_default_key_subject: bool,
}

/// Returns a shell comment with the reason if no command writes this record.
pub fn command(commands: &CommandLines, draft: &Draft) -> String {
    try_command(commands, draft)
        .unwrap_or_else(|reason| format!("# kafka-console-producer.sh cannot write {reason}."))
}

fn try_command(commands: &CommandLines, draft: &Draft) -> Result<String, &'static str> {
    if draft.has_partition {
        return Err("to a partition of your choice");
    }
    let has_value_schema = !draft.value_subject.is_empty();
    let has_key_schema = !draft.key.is_empty() && !draft.key_subject.is_empty();
    if has_key_schema && !has_value_schema {
        return Err("a key with a schema and a value without one");
    }
    let has_text_key = !draft.key.is_empty() && !has_key_schema;
    if has_text_key && has_value_schema && draft.has_default_key_subject {
        return Err("a key without the topic's key schema");
    }
    let within = separator_for(
        ":",
        &Vec::from_iter(draft.headers.iter().map(|(name, _)| *name)),
    );
    let pairs = Vec::from_iter(
        draft
            .headers
            .iter()
            .map(|(name, value)| format!("{name}{within}{value}")),
    );
    let between = separator_for(",", &pairs);
    let headers = pairs.join(&between);
    let null = draft.value.is_none().then(|| {
        let is_unused = |marker: &String| !headers.contains(marker) && draft.key != marker;
        first_numbered("NULL", "", is_unused)
    });
    let null = null.unwrap_or_default();
    let value = match draft.value {
        // A line break in JSON is white space, which the encoding drops.
        Some(json) if has_value_schema => json.replace(LINE_BREAKS, " "),
        other => other.unwrap_or(&null).to_owned(),
    };
    let prefixes = [&*headers, draft.key].into_iter();
    let prefixes: Vec<&str> = prefixes.filter(|text| !text.is_empty()).collect();
    let separator = separator_for("|", &prefixes);
    let line = [&prefixes[..], &[&*value]].concat().join(&separator);
    if line.contains(LINE_BREAKS) {
        return Err("a line break, because it starts a new record there");
    }
    let only_if = |condition: bool, text| if condition { text } else { "" };
    let values = [
        ("topic", draft.topic),
        ("registry", draft.registry),
        ("value-subject", draft.value_subject),
        (
            "value-message",
            only_if(has_value_schema, draft.value_message),
        ),
        ("key-subject", only_if(has_key_schema, draft.key_subject)),
        ("headers", &headers),
        ("key", draft.key),
        ("separator", &separator),
        ("between", &between),
        ("within", &within),
        ("null", &null),
        ("line", &line),
    ];
    Ok(commands.text("kafka-console-producer", TEMPLATE, &values))
}

/// A separator, `usual` if possible, whose first occurrence after each of the texts is at its end.
fn separator_for(usual: &str, texts: &[impl AsRef<str>]) -> String {
    let delimits = |text: &str, end: &str| format!("{text}{end}").find(end) == Some(text.len());
    first_numbered(usual, "#", |it| {
        texts.iter().all(|text| delimits(text.as_ref(), it))
    })
}

/// The first suitable text among `prefix`, `{prefix}1{suffix}`, `{prefix}2{suffix}` and so on. The form's text is finite,
/// so it cannot contain them all.
fn first_numbered(prefix: &str, suffix: &str, is_suitable: impl Fn(&String) -> bool) -> String {
    let numbered = (1..u32::MAX).map(|number| format!("{prefix}{number}{suffix}"));
    let mut candidates = std::iter::once(prefix.to_owned()).chain(numbered);
    candidates.find(is_suitable).unwrap_or_default()
}
