//! Generates the manual's configuration reference from the tables of `config`.

use milena_config::{
    ExtensionKey, FIXED_WHILE_RUNNING, Key, Owner, Scope, Support, TLS_STORES, Update,
    is_startup_only, keys,
};

use super::configs::{SCOPES, is_own, with_inert_reason};
use super::table;

pub const FILE: &str = "docs/configuration-reference.md";
const INTRODUCTION: &str = "# Configuration reference

`cargo xtask compat` generates this page from the tables in `crates/foundation/config/keys`. Do not edit it.
[Configuration](configuration.md) explains the properties file, and [KAFKA.md](../KAFKA.md) names the test of each key.

| Dynamic | Where a broker key can be set |
|---|---|
| no | Only in the properties file. A change needs a restart |
| per broker | Also with `kafka-configs.sh --entity-type brokers --entity-name ID` |
| per listener | The same, but only with the prefix `listener.name.NAME.` |
| cluster-wide | Also for one broker, or for all with `--entity-default` |
| only dynamic | As cluster-wide, but not in the properties file |

Keys of topics, groups and client metrics subscriptions are always dynamic. If such a key is not set, the broker key
beside it applies. A dash means that a key has no value by default.

Keys with a prefix are described with their feature: `listener.name.*` under [TLS](security/tls.md) and
[authentication](security/authentication.md), `config.providers.*` under [security](security.md), `zookeeper.*` under
[ZooKeeper](zookeeper/README.md), and `remote.storage.option.*`, `rsm.config.*` and `rlmm.config.*` under
[tiered storage](tiered-storage.md).
";
const UNUSED_INTRODUCTION: &str = "These are broker keys, unless they are marked as group keys. Milena has no use for \
    them, so the meaning is the one in\nApache Kafka.\n\n";

struct Section {
    title: String,
    body: String,
}

pub fn generate() -> String {
    let mut sections: Vec<Section> = SCOPES.iter().flat_map(sections_of).collect();
    sections.push(unused_keys());
    let mut text = format!("{INTRODUCTION}\n");
    for Section { title, .. } in &sections {
        let anchor = title.to_lowercase().replace('\'', "").replace(' ', "-");
        text += &format!("- [{title}](#{anchor})\n");
    }
    for Section { title, body } in &sections {
        text += &format!("\n## {title}\n\n{body}");
    }
    text
}

/// Kafka's keys of one scope that have an effect, and then Milena's own.
fn sections_of(&(scope, title): &(Scope, &str)) -> Vec<Section> {
    let served = keys(scope).iter();
    let served = served.filter(|key| key.support == Support::Served);
    let (own, kafka): (Vec<&Key>, Vec<&Key>) = served.partition(|key| is_own(key));
    let mut own: Vec<Vec<String>> = own.into_iter().map(row).collect();
    own.extend(extension_rows(scope));
    let source = match scope {
        Scope::Broker => "Dynamic",
        _ => "Broker key",
    };
    let head = ["Key", "Type", "Default", source, "Meaning"];
    let tables = [
        (title.to_owned(), kafka.into_iter().map(row).collect()),
        (format!("Milena's own {}", title.to_lowercase()), own),
    ];
    let tables = tables.into_iter().filter(|(_, rows)| !rows.is_empty());
    let section = |(title, rows): (String, Vec<Vec<String>>)| Section {
        title,
        body: table(&head, &rows),
    };
    tables.map(section).collect()
}

fn row(key: &Key) -> Vec<String> {
    let source = match (key.scope, key.synonyms.first()) {
        (Scope::Broker, _) => dynamic(key).into(),
        (_, Some(synonym)) => code(synonym.name),
        (_, None) => "–".into(),
    };
    vec![
        code(key.name),
        kind(key),
        default(key),
        source,
        meaning(key),
    ]
}

fn extension_rows(scope: Scope) -> Vec<Vec<String>> {
    let owner = match scope {
        Scope::Topic => Owner::Topic,
        Scope::Group => Owner::Group,
        Scope::Broker | Scope::ClientMetrics => return Vec::new(),
    };
    let row = |key: &ExtensionKey| {
        vec![
            code(key.name),
            key.kind().name().to_lowercase(),
            code(key.default),
            "–".into(),
            escape(key.documentation),
        ]
    };
    ExtensionKey::all(owner).map(row).collect()
}

fn unused_keys() -> Section {
    let all = SCOPES.iter().flat_map(|(scope, _)| keys(*scope).iter());
    let unused = all.filter(|key| key.support != Support::Served);
    let rows: Vec<Vec<String>> = unused.map(unused_row).collect();
    let head = ["Key", "Type", "Default", "Meaning", "In Milena"];
    Section {
        title: "Keys without effect".into(),
        body: format!("{UNUSED_INTRODUCTION}{}", table(&head, &rows)),
    }
}

fn unused_row(key: &Key) -> Vec<String> {
    let name = match key.scope {
        Scope::Broker => code(key.name),
        scope => format!("{} ({scope:?})", code(key.name)).to_lowercase(),
    };
    let effect = match (key.support, key.scope) {
        (Support::NotYet, Scope::Broker) => "Any other value prevents startup".into(),
        _ => with_inert_reason("No effect", key),
    };
    vec![name, kind(key), default(key), meaning(key), effect]
}

/// The type, with the range or the list of valid values.
fn kind(key: &Key) -> String {
    let (name, allowed) = (key.kind.name().to_lowercase(), key.allowed.to_string());
    match allowed.strip_prefix("a comma-separated list") {
        Some(elements) if elements.starts_with(" of ") => format!("{name}{elements}"),
        None if allowed.ends_with(" string") => allowed,
        None if !key.allowed.is_any() => format!("{name}: {}", escape(&allowed)),
        _ => name,
    }
}

fn default(key: &Key) -> String {
    match key.default_text() {
        None if key.required => "required".into(),
        None => "–".into(),
        Some(text) if text.is_empty() => "empty".into(),
        Some(text) => code(&text),
    }
}

fn dynamic(key: &Key) -> &'static str {
    match key.update {
        _ if is_startup_only(key.name, |_| None) => "no",
        _ if FIXED_WHILE_RUNNING.contains(&key.name) => "no",
        _ if TLS_STORES.contains(&key.name) => "per listener",
        Update::ReadOnly => "no",
        Update::PerBroker => "per broker",
        Update::ClusterWide | Update::Resource => "cluster-wide",
        Update::DynamicOnly => "only dynamic",
    }
}

fn meaning(key: &Key) -> String {
    escape(key.documentation.unwrap_or_default())
}

fn code(text: &str) -> String {
    format!("`{}`", text.replace('|', "\\|"))
}

/// Keeps Markdown from interpreting plain text.
fn escape(text: &str) -> String {
    let escaped = text.replace('|', "\\|").replace('*', "\\*");
    escaped.replace('<', "\\<").replace("__", "\\_\\_")
}

#[cfg(test)]
mod tests {
    use milena_xtask::files;

    use super::*;

    #[test]
    fn the_reference_is_up_to_date() {
        let is_current = files::read(FILE).unwrap() == generate();
        assert!(is_current, "run cargo xtask compat");
    }

    #[test]
    fn every_key_is_listed_with_a_meaning() {
        let text = generate();
        for key in SCOPES.iter().flat_map(|(scope, _)| keys(*scope).iter()) {
            assert!(key.documentation.is_some(), "{} has no meaning", key.name);
            assert!(
                text.contains(&format!("\n| `{}` ", key.name)),
                "{}",
                key.name
            );
        }
        let (served, unused) = text.split_once("## Keys without effect").unwrap();
        assert!(served.contains("\n| `retention.on.full` | boolean | `false` |"));
        assert!(!served.contains("| `background.threads` |"));
        assert!(unused.contains("| `background.threads` |"));
    }

    #[test]
    fn a_key_that_is_read_only_at_startup_is_not_dynamic() {
        let dynamic = |name| dynamic(keys(Scope::Broker).get(name).unwrap());
        assert_eq!(dynamic("sasl.kerberos.principal.to.local.rules"), "no");
        assert_eq!(dynamic("ssl.keystore.location"), "per listener");
        assert_eq!(dynamic("listeners"), "no");
        assert_eq!(dynamic("cordoned.log.dirs"), "per broker");
        assert_eq!(dynamic("log.retention.ms"), "cluster-wide");
    }
}
