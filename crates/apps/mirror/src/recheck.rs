//! Checks whether the source has records that an already promoted topic lacks.
//!
//! A forgotten producer can keep writing to the source after the topic has become writable in the target. The end
//! offsets at the promotion are not stored, and the target may have grown too, so comparing the ends would not show
//! that. Instead, the source's last record is compared with the target's record at the same offset.

use std::collections::BTreeMap;

use milena_protocol::Str;

use crate::Error;
use crate::catalog::{Action, Catalog};
use crate::driver::Driver;
use crate::promotion::{Promoted, confirm_promotion, source_offsets, with_source_ends};
use crate::replicator::{MirroredTopic, Mode, Progress, Replicator, State, StopReason};
use crate::session::Session;

impl Session<'_> {
    /// The partitions of the topics that the catalog lists as promoted, if their source still exists.
    pub(crate) async fn recheck_promoted(
        &mut self,
        catalog: &Catalog,
    ) -> Result<Vec<Promoted>, Error> {
        let topics = self.promoted_topics(catalog);
        if topics.is_empty() {
            return Ok(Vec::new());
        }
        let names: Vec<Str> = topics.iter().map(|topic| topic.name.clone()).collect();
        let confirmed = confirm_promotion(&mut self.target, &names).await?;

        let driver = Driver::new(self.shared.config, Mode::VerifyEnd);
        for topic in topics {
            driver.change(|replicator| replicator.set_topic(topic));
        }
        driver
            .run_during(driver.wait_until(Replicator::is_finished))
            .await;
        let compared: BTreeMap<_, _> = driver.read(|replicator| {
            let all = replicator.progress();
            all.map(|it| ((it.topic.clone(), it.partition), it.clone()))
                .collect()
        });

        let source_ends = source_offsets(&mut self.source, &names, false).await;
        let source_ends = source_ends.inspect_err(|error| self.shared.warn(error.to_string()));
        let mut promoted = with_source_ends(confirmed, source_ends.unwrap_or_default());
        promoted.retain_mut(|partition| {
            partition.was_promoted = true;
            let Some(progress) = compared.get(&(partition.topic.clone(), partition.partition))
            else {
                // Only one of the clusters has the partition.
                return partition.source_end.is_some();
            };
            self.apply_comparison(partition, progress);
            true
        });
        Ok(promoted)
    }

    fn promoted_topics(&self, catalog: &Catalog) -> Vec<MirroredTopic> {
        let topics = catalog
            .with_action(&Action::Promoted)
            .filter_map(|(name, topic)| {
                let mirrored = topic.mirrored(name)?;
                let has_source = topic.source.as_ref().is_some_and(|source| {
                    mirrored.source.cluster_id == catalog.source_cluster
                        && !mirrored.source.is_other_topic(source.id)
                });
                if !has_source {
                    self.shared.warn(format!(
                        "{name} is already promoted, and its source no longer exists"
                    ));
                }
                has_source.then_some(mirrored)
            });
        topics.collect()
    }

    fn apply_comparison(&self, partition: &mut Promoted, progress: &Progress) {
        match progress.state {
            State::Copying => partition.copied = partition.copied.min(progress.source_end),
            State::Stopped(StopReason::Diverged(_)) => {
                partition.copied = None;
                partition.has_diverged = true;
            }
            _ => partition.source_end = None,
        }
        if progress.is_uncompared && progress.source_start < progress.source_end {
            self.shared.warn(format!(
                "{}-{}: the clusters have no record in common, so only their end offsets were compared",
                partition.topic, partition.partition
            ));
        }
    }
}
