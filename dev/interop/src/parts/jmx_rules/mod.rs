//! Compares Milena with Apache Kafka and the JMX exporter's agent, under the same load and the same rule files. For every
//! attribute that both have, the names, labels and types must be equal.
//!
//! The files are `dev/interop/jmx-exporter.yml`, those in `dev/interop/jmx-rules`, and those in the directory
//! `JMX_RULES_DIR`, if that is set. Both servers reload each file while they run.

mod page;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::node_dir::NodeDir;
use super::quorum::cluster::tool;
use super::server::{End, Server, Vendor, command, with_options};
use super::{java, metrics};
use page::{Page, Series};

/// Lists every attribute of Kafka's MBeans as a series.
const INVENTORY: &str = r#"{"rules": [{
    "pattern": "^(kafka\\.[^<]+)<(.*)><>([^:]+):", "name": "mbean", "value": 1,
    "labels": {"domain": "$1", "properties": "$2", "attribute": "$3"}}]}"#;
/// `prometheus:secret`.
const AUTHORIZATION: &str = "Authorization: Basic cHJvbWV0aGV1czpzZWNyZXQ=\r\n";
/// Parts of the attributes that Apache Kafka registers only on first use.
const LAZY: &[&str] = &["type=client-metrics", "type=DelayedFetchMetrics"];
/// How often a file is tried if MBeans appear meanwhile.
const ATTEMPTS_MAX: usize = 5;

pub fn run() -> Result<(), String> {
    let sha = json!({
        "algorithm": "SHA-256",
        "passwordHash": "5ed133c9447f144157b338fdcd0bf71240948ca354cb98010bd60a142b0cbaf8",
    });
    let pbkdf2 = json!({
        "algorithm": "PBKDF2WithHmacSHA256", "iterations": 1000, "keyLength": 16,
        "passwordHash": "940dd54b117167a8a9dbfd6f73b02345",
    });
    for (version, mut basic) in [("1.0.1", pbkdf2), ("0.20.0", sha)] {
        basic["username"] = "prometheus".into();
        basic["salt"] = "pepper".into();
        let http_server = json!({"authentication": {"basic": basic}});
        compare_version(version, &http_server)
            .map_err(|reason| format!("version {version}: {reason}"))?;
    }
    Ok(())
}

fn rule_files() -> Result<Vec<PathBuf>, String> {
    let interop = java::root().join("dev/interop");
    let mut files = vec![interop.join("jmx-exporter.yml")];
    let other = std::env::var_os("JMX_RULES_DIR").map(PathBuf::from);
    for dir in [interop.join("jmx-rules")].into_iter().chain(other) {
        let entries = fs::read_dir(&dir).map_err(|error| format!("{}: {error}", dir.display()))?;
        files.extend(
            entries
                .flatten()
                .map(|it| it.path())
                .collect::<BTreeSet<_>>(),
        );
    }
    Ok(files)
}

fn compare_version(version: &str, http_server: &Value) -> Result<(), String> {
    let jars = milena_testkit::temp_dir();
    let jar = metrics::exporter(version, jars.path())?;
    let kafka = Node::start(Vendor::Kafka, &jar, http_server)?;
    // Milena needs only the name.
    let missing_jar = Path::new("missing").join(jar.file_name().unwrap_or_default());
    let milena = Node::start(Vendor::Milena, &missing_jar, http_server)?;
    let mut inventories = [kafka.inventory()?, milena.inventory()?];
    let mut differences = unknown_to_kafka(&inventories);
    for file in rule_files()? {
        let text = fs::read_to_string(&file).map_err(|error| error.to_string())?;
        let name = file.file_name().unwrap_or_default().display();
        let (count, found) = compare_file([&kafka, &milena], &text, &mut inventories)
            .map_err(|reason| format!("{name}: {reason}"))?;
        println!(
            "  {version}, {name}: {count} series, {} differences",
            found.len()
        );
        differences.extend(found.iter().take(20).map(|it| format!("{name}: {it}")));
    }
    kafka.server.end(End::Killed)?;
    milena.server.end(End::Clean)?;
    if differences.is_empty() {
        return Ok(());
    }
    Err(differences.join("\n"))
}

/// Returns the number of Apache Kafka's series, and the differences.
fn compare_file(
    nodes: [&Node; 2],
    text: &str,
    inventories: &mut [Inventory; 2],
) -> Result<(usize, Vec<String>), String> {
    for _ in 0..ATTEMPTS_MAX {
        let [kafka, milena] = &*inventories;
        let mut excluded: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (bean, attribute) in kafka.attributes.symmetric_difference(&milena.attributes) {
            excluded.entry(bean).or_default().push(attribute);
        }
        let text = with_key(
            &without_jvm(text),
            "excludeObjectNameAttributes",
            &json!(excluded),
        );
        let mut pages = [nodes[0].scrape(&text)?, nodes[1].scrape(&text)?];
        for (page, inventory) in pages.iter_mut().zip(&*inventories) {
            page.retain(|series, _| {
                !inventory
                    .own_types
                    .contains_key(&series.name.to_lowercase())
            });
        }
        let differences = differences(&pages);
        if !differences.is_empty() {
            let current = [nodes[0].inventory()?, nodes[1].inventory()?];
            if std::mem::replace(inventories, current) != *inventories {
                continue;
            }
        }
        return Ok((pages[0].len(), differences));
    }
    Err("the MBeans keep changing".into())
}

fn differences([kafka, milena]: &[Page; 2]) -> Vec<String> {
    let mut all = Vec::from_iter(kafka.is_empty().then(|| "no rule matches".to_owned()));
    for (series, expected) in kafka {
        match milena.get(series) {
            None => all.push(format!("Milena lacks {series:?}")),
            Some(actual) if series.name.starts_with("equal_") && actual != expected => {
                all.push(format!("{series:?} is {actual} and not {expected}"));
            }
            Some(_) => {}
        }
    }
    let surplus = milena.keys().filter(|series| !kafka.contains_key(series));
    all.extend(surplus.map(|series| format!("Apache Kafka lacks {series:?}")));
    all
}

/// Only attributes that both have are compared, so a wrong name would otherwise go unnoticed.
fn unknown_to_kafka([kafka, milena]: &[Inventory; 2]) -> Vec<String> {
    let known: BTreeSet<String> = kafka.attributes.iter().map(shape).collect();
    let mut unknown: BTreeSet<String> = milena.attributes.iter().map(shape).collect();
    unknown.retain(|it| !known.contains(it) && !LAZY.iter().any(|part| it.contains(part)));
    let own = milena.own_types.iter();
    let own = own.filter(|(name, type_line)| kafka.own_types.get(*name) != Some(*type_line));
    unknown.extend(own.map(|(_, type_line)| type_line.clone()));
    unknown
        .iter()
        .map(|it| format!("Apache Kafka has no {it}"))
        .collect()
}

/// An attribute without the values that depend on the load or the machine.
fn shape((bean, attribute): &(String, String)) -> String {
    let properties = bean
        .split(',')
        .map(|property| match property.split_once('=') {
            Some((key @ ("request" | "error" | "version" | "topic" | "partition"), _)) => key,
            Some(("logDirectory", path)) if path.starts_with('"') => "logDirectory",
            _ => property,
        });
    format!("{} {attribute}", properties.collect::<Vec<_>>().join(","))
}

/// Adds a key to a file in JSON or YAML.
fn with_key(text: &str, key: &str, value: &Value) -> String {
    match serde_json::from_str::<Value>(text) {
        Ok(mut json) => {
            json[key] = value.clone();
            json.to_string()
        }
        Err(_) => format!("{text}\n{key}: {value}\n"),
    }
}

/// Inserts a first rule that drops the MBeans of the JVM.
fn without_jvm(text: &str) -> String {
    let rule = json!({"pattern": r"^(?!kafka\.)", "name": ""});
    if let Ok(mut json) = serde_json::from_str::<Value>(text) {
        if let Some(rules) = json["rules"].as_array_mut() {
            rules.insert(0, rule);
        }
        return json.to_string();
    }
    let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
    let mut in_rules = lines
        .iter()
        .enumerate()
        .skip_while(|(_, line)| !line.starts_with("rules:"));
    if let Some((index, first)) = in_rules.find(|(_, line)| line.trim_start().starts_with('-')) {
        let indentation = first.split('-').next().unwrap_or_default();
        lines.insert(index, format!("{indentation}- {rule}"));
    }
    lines.join("\n")
}

#[derive(PartialEq)]
struct Inventory {
    /// Object names and attributes.
    attributes: BTreeSet<(String, String)>,
    /// The `TYPE` comments of the metrics that do not come from rules, by name.
    own_types: BTreeMap<String, String>,
}

struct Node {
    server: Server,
    port: u16,
    http_server: Value,
    node_dir: NodeDir,
}

impl Node {
    /// Starts a node and applies the load.
    fn start(vendor: Vendor, jar: &Path, http_server: &Value) -> Result<Node, String> {
        let node_dir = NodeDir::standalone()?;
        node_dir.format(vendor)?;
        let [port, _] = milena_testkit::free_ports();
        let file = write_rules(&node_dir, INVENTORY, http_server)?;
        let option = format!(
            "-javaagent:{}=127.0.0.1:{port}:{}",
            jar.display(),
            file.display()
        );
        let command = with_options(command(vendor, &node_dir.properties())?, &option);
        let server = Server::spawn(vendor, command, node_dir.port, &node_dir.log())?;
        let bootstrap = node_dir.bootstrap();
        let quota = "--alter --add-config producer_byte_rate=99999999,consumer_byte_rate=99999999,request_percentage=900 \
                     --entity-type users --entity-default --entity-type clients --entity-default --bootstrap-server";
        tool(
            "kafka-configs",
            &Vec::from_iter(quota.split(' ').chain([&*bootstrap])),
        )?;
        metrics::load(&bootstrap)?;
        let (status, _) = page::get(port, "")?;
        if !status.contains(" 401 ") {
            return Err(format!("{vendor:?} responds without a password: {status}"));
        }
        Ok(Node {
            server,
            port,
            http_server: http_server.clone(),
            node_dir,
        })
    }

    fn scrape(&self, rules: &str) -> Result<Page, String> {
        write_rules(&self.node_dir, rules, &self.http_server)?;
        let (status, body) = page::get(self.port, AUTHORIZATION)?;
        if !status.contains(" 200 ") {
            return Err(format!("{status}: {body}\n{}", self.server.log_tail()));
        }
        page::parse(&body)
    }

    fn inventory(&self) -> Result<Inventory, String> {
        let series = self.scrape(INVENTORY)?.into_keys();
        let (beans, own): (Vec<Series>, Vec<Series>) = series.partition(|it| it.name == "mbean");
        let attribute = |series: Series| {
            let properties = series.labels["properties"]
                .replace(", ", ",")
                .replace("\\\"", "\"");
            let bean = format!("{}:{properties}", series.labels["domain"]);
            (bean, series.labels["attribute"].clone())
        };
        Ok(Inventory {
            attributes: beans.into_iter().map(attribute).collect(),
            own_types: own
                .into_iter()
                .map(|it| (it.name.to_lowercase(), it.type_line))
                .collect(),
        })
    }
}

fn write_rules(node_dir: &NodeDir, rules: &str, http_server: &Value) -> Result<PathBuf, String> {
    let file = node_dir.root.path().join("rules.yml");
    let written = fs::write(&file, with_key(rules, "httpServer", http_server));
    written.map(|()| file).map_err(|error| error.to_string())
}
