//! Describes releases and feature levels without a cluster, for `kafka-storage` and `kafka-features`.

use std::fmt::Write as _;

use milena_metadata::{FEATURES, METADATA_VERSION, MetadataVersion, feature};

pub(crate) fn version_mapping(release: Option<&str>) -> Result<String, String> {
    let release = release.unwrap_or(MetadataVersion::LATEST_PRODUCTION.name());
    let version = metadata_version(release)?;
    let mut text = format!("{METADATA_VERSION}={} ({release})\n", version.level());
    for feature in &FEATURES {
        let _ = writeln!(text, "{}={}", feature.name, feature.default_level(version));
    }
    Ok(text)
}

pub(crate) fn dependencies(argument: &str) -> Result<String, String> {
    let Some((name, level)) = argument.split_once('=') else {
        return Err(format!(
            "Invalid feature {argument}: name=level is expected"
        ));
    };
    let invalid = || format!("Invalid version format: {level} for feature {name}");
    let level: i16 = level.parse().map_err(|_| invalid())?;
    if name == METADATA_VERSION {
        let known = MetadataVersion::from_level(level);
        let version = known.ok_or_else(|| format!("Unknown metadata.version {level}"))?;
        let version = version.name();
        return Ok(format!("{name}={level} ({version}) has no dependencies.\n"));
    }
    let known = feature(name).ok_or_else(|| format!("Unknown feature: {name}"))?;
    let unsupported = || format!("Feature level {level} is not supported for feature {name}");
    let required = known.level(level).ok_or_else(unsupported)?.dependencies;
    if required.is_empty() {
        return Ok(format!("{name}={level} has no dependencies.\n"));
    }
    let mut text = format!("{name}={level} requires:\n");
    for (other, level) in required {
        let version = MetadataVersion::from_level(*level).filter(|_| *other == METADATA_VERSION);
        let _ = match version {
            Some(version) => writeln!(text, "    {other}={level} ({})", version.name()),
            None => writeln!(text, "    {other}={level}"),
        };
    }
    Ok(text)
}

pub(crate) fn metadata_version(text: &str) -> Result<MetadataVersion, String> {
    MetadataVersion::parse(text).ok_or_else(|| {
        let known: Vec<&str> = MetadataVersion::production().map(|v| v.name()).collect();
        format!(
            "Unknown metadata.version '{text}'. Supported metadata.version are: {}",
            known.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn feature_levels_are_printed_as_in_kafka() {
        let old = version_mapping(Some("4.0")).unwrap();
        assert!(
            old.starts_with("metadata.version=25 (4.0)\nkraft.version=1\ntransaction.version=2\n")
        );
        let latest = version_mapping(None).unwrap();
        assert!(latest.starts_with("metadata.version=33 (4.4-IV2)\n"));
        assert!(
            version_mapping(Some("9.9"))
                .unwrap_err()
                .starts_with("Unknown metadata.version '9.9'.")
        );
        assert_eq!(
            dependencies("eligible.leader.replicas.version=1").unwrap(),
            "eligible.leader.replicas.version=1 requires:\n    metadata.version=23 (4.0-IV1)\n"
        );
        assert_eq!(
            dependencies("metadata.version=23").unwrap(),
            "metadata.version=23 (4.0-IV1) has no dependencies.\n"
        );
        assert_eq!(dependencies("nope=1").unwrap_err(), "Unknown feature: nope");
    }
}
