//! Raises the feature levels during a run, and adapts the faults and the checks to the current levels.

use milena_base::Uuid;
use milena_metadata::{FEATURES, METADATA_VERSION, MetadataVersion};

use crate::clients::admin::AdminOp;
use crate::plan::Kind;
use crate::world::World;

impl World {
    /// Requests the levels of a release, except for features that have reached them.
    pub fn upgrade(&mut self, release: MetadataVersion) {
        let Some(initial) = &self.plan.shape.levels else {
            return;
        };
        let initial = initial.at_format(&self.plan.shape);
        let is_raised = |(name, level): &(&str, i16)| {
            let formatted = initial.iter().find(|(other, _)| other == name);
            *level > formatted.map_or(0, |(_, formatted)| *formatted)
        };

        let defaults = FEATURES
            .iter()
            .map(|feature| (feature.name, feature.default_level(release)));
        let mut levels = vec![(METADATA_VERSION, release.level())];
        levels.extend(defaults.filter(is_raised));
        self.request_admin_op(AdminOp::Upgrade(levels));
    }

    /// Whether a fault loses a replica's records while the cluster lacks the protections against that, which
    /// `docs/reference/apache-kafka.md` lists.
    pub fn exceeds_levels(&self, kind: &Kind) -> bool {
        let loses_records = match kind {
            Kind::Power { .. } | Kind::Io { sync: true } => !self.plan.shape.flushed,
            Kind::Replace { .. }
            | Kind::Reformat { .. }
            | Kind::Blackout { .. }
            | Kind::BadDir { .. }
            | Kind::LyingDisk { .. }
            | Kind::Corrupt { .. } => true,
            _ => false,
        };
        self.plan.shape.levels.is_some() && loses_records && !self.has_all_protections()
    }

    fn has_all_protections(&self) -> bool {
        let partitions = self.partitions();
        let mut directories = partitions
            .iter()
            .flat_map(|(.., partition)| &partition.directories);
        self.newest_image()
            .is_some_and(|image| image.features.elr_enabled())
            && self.incomplete_registration().is_none()
            && directories.all(|directory| *directory != Uuid::DIRECTORY_MIGRATING)
    }

    /// Describes a node whose registration lacks something that the current `metadata.version` supports.
    pub fn incomplete_registration(&self) -> Option<String> {
        let image = self.newest_image()?;
        let version = image.metadata_version();
        for node in &self.nodes {
            let broker = image.cluster.broker(node.id());
            if version.supports_directory_assignment()
                && broker.is_some_and(|broker| broker.directories.is_empty())
            {
                return Some(format!(
                    "{} has not registered its log directories",
                    node.name()
                ));
            }
            if version.supports_controller_registration()
                && node.config.is_controller()
                && image.cluster.controller(node.id()).is_none()
            {
                return Some(format!(
                    "{} has not registered as a controller",
                    node.name()
                ));
            }
        }
        None
    }
}
