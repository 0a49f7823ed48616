//! The file `meta.properties`: the cluster and the node that a log directory belongs to.

use milena_base::{BrokerId, Timestamp, Uuid, java};
use milena_config::Properties;

use crate::error::Malformed;

/// Name of the file, in each log directory and in the metadata log directory.
pub const FILE: &str = "meta.properties";

/// The content of the file. Version 1 is written. Version 0, of clusters before KRaft, can be read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MetaProperties {
    pub version: i32,
    pub cluster_id: Option<String>,
    pub node_id: Option<BrokerId>,
    pub directory_id: Option<Uuid>,
}

impl MetaProperties {
    /// The file as Java writes properties: first a comment with the time.
    pub fn format(&self, now: Timestamp) -> String {
        let mut text = format!("#\n#{}\n", java::date_text(now));
        let entries = [
            ("node.id", self.node_id.map(|id| id.to_string())),
            ("directory.id", self.directory_id.map(|id| id.to_string())),
            ("version", Some(self.version.to_string())),
            ("cluster.id", self.cluster_id.clone()),
        ];
        for (key, value) in entries {
            if let Some(value) = value {
                text += &Properties::line(key, &value);
            }
        }
        text
    }

    pub fn parse(text: &str) -> Result<MetaProperties, Malformed> {
        let entries = Properties::parse_text(text).map_err(|error| Malformed(error.to_string()))?;
        let get = |key: &str| entries.get(key);
        let version =
            get("version").ok_or_else(|| Malformed("no version in meta.properties".into()))?;
        let node_key = match version {
            "0" => "broker.id",
            "1" => "node.id",
            _ => {
                return Err(Malformed(format!(
                    "unknown version {version:?} of meta.properties"
                )));
            }
        };
        let bad = |key: &str, value: &str| Malformed(format!("{key}={value} is malformed"));
        let node_id =
            get(node_key).map(|id| id.parse().map(BrokerId).map_err(|_| bad(node_key, id)));
        let directory_id =
            get("directory.id").map(|id| id.parse().map_err(|_| bad("directory.id", id)));
        Ok(MetaProperties {
            version: i32::from(version == "1"),
            cluster_id: get("cluster.id").map(String::from),
            node_id: node_id.transpose()?,
            directory_id: directory_id.transpose()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn meta_properties_are_read_back() {
        let properties = MetaProperties {
            version: 1,
            cluster_id: Some("a:b=c\\d".into()),
            node_id: Some(BrokerId(7)),
            directory_id: Some(Uuid([3; 16])),
        };
        let text = properties.format(Timestamp(1_795_440_041_000));
        assert!(
            text.starts_with("#\n#Mon Nov 23 13:20:41 UTC 2026\n"),
            "{text}"
        );
        assert_eq!(MetaProperties::parse(&text), Ok(properties));
    }

    #[test]
    fn a_stored_cluster_id_can_be_in_utf_8_and_have_escaped_separators() {
        let parsed =
            MetaProperties::parse("#\nversion=1\ncluster.id=\\ é\\:\\=\\#\\\\u\n").unwrap();
        assert_eq!(parsed.cluster_id.as_deref(), Some(" é:=#\\u"));
    }

    #[test]
    fn version_0_of_meta_properties_has_the_broker_id() {
        let parsed = MetaProperties::parse("version=0\nbroker.id=3\n").expect("version 0");
        assert_eq!(parsed.node_id, Some(BrokerId(3)));
        for text in [
            "",
            "version=2\n",
            "version=1\nnode.id=x\n",
            "version=1\ndirectory.id=x\n",
        ] {
            assert!(MetaProperties::parse(text).is_err(), "{text:?}");
        }
    }
}
