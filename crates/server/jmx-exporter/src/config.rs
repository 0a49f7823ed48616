//! The exporter's file.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

use crate::http_server::HttpServer;
use crate::rules::Rules;
use crate::section::Section;
use crate::yaml;

/// The limit of the exporter's YAML library.
const FILE_BYTES_MAX: u64 = 3 << 20;

pub struct Config {
    pub(crate) rules: Rules,
    pub(crate) excludes_jvm_metrics: bool,
    /// An error means that the address must not be served, because the file may protect it.
    pub server: Result<HttpServer, String>,
    /// The options and rules that are ignored, each as a clause without a full stop.
    pub warnings: Vec<String>,
}

impl Config {
    pub fn read_text(path: &Path) -> io::Result<String> {
        read_limited(path, FILE_BYTES_MAX).map(|bytes| milena_config::lossy_text(&bytes))
    }

    /// Parses YAML or JSON. It fails if it is unclear which metrics may be served.
    pub fn parse(text: &str) -> Result<Config, String> {
        let document = yaml::parse(text)?;
        let mut root = Section::new(&document).ok_or("it is not a mapping")?;
        let mut warnings = Vec::new();
        let rules = Rules::read(&mut root, &mut warnings)?;
        let server = HttpServer::read(&mut root, &mut warnings);
        let excludes_jvm_metrics = root.flag("excludeJvmMetrics")?;
        // This concerns attributes that cannot be read, and there are none.
        root.flag("autoExcludeObjectNameAttributes")?;
        for key in root.unread_keys() {
            let value = root.text(key).map(Option::unwrap_or_default);
            let is_default = value.is_ok_and(|it| ["", "0", "false"].contains(&it.as_str()));
            match reason_to_ignore(key) {
                Some(_) if is_default => {}
                Some(reason) => warnings.push(format!("{key} is ignored: {reason}")),
                None => warnings.push(format!("{key} is ignored: it is not supported")),
            }
        }
        Ok(Config {
            rules,
            excludes_jvm_metrics,
            server,
            warnings,
        })
    }
}

fn reason_to_ignore(key: &str) -> Option<&'static str> {
    match key {
        "hostPort" | "jmxUrl" | "username" | "password" | "ssl" => {
            Some("it is for a connection to a remote JVM")
        }
        "startDelaySeconds" => Some("metrics are served from the start"),
        "openTelemetry" => Some("set OTEL_EXPORTER_OTLP_ENDPOINT instead"),
        _ => None,
    }
}

/// Reads a regular file. Anything else, such as a pipe, could block the node's start.
pub fn read_limited(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let mut bytes = Vec::new();
    File::open(path)?
        .take(bytes_max + 1)
        .read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max {
        return Err(io::Error::other(format!(
            "it is larger than {} MiB",
            bytes_max >> 20
        )));
    }
    Ok(bytes)
}
