//! Keeps the copied group offsets from expiring in the target.
//!
//! The groups have no members there, so their offsets expire after `offsets.retention.minutes` without a commit. That
//! could happen during a long outage of the source, just before they are needed. So this task periodically commits them
//! again, without contacting the source. It renews only the offsets that a mirror has committed, according to the
//! ledger (see `ledger.rs`).

use std::convert::Infallible;
use std::time::Duration;

use milena_base::ErrorCode;
use milena_client::{Client, Error as ClientError};
use milena_protocol::{Str, TopicPartition};
use tokio::time::sleep;

use crate::Error;
use crate::groups::{self, Commits};
use crate::replicator::Side;
use crate::settings::Selection;
use crate::shared::Shared;

/// The pause between two refreshes grows by one sync interval for this many partitions.
const PARTITIONS_PER_INTERVAL: usize = 5;
const INTERVALS_MIN: u32 = 4;
const INTERVAL_MAX: Duration = Duration::from_mins(10);

impl Shared<'_> {
    pub async fn refresh_offsets(&self) -> Infallible {
        let mut target = self.config.client(Side::Target);
        let config = self.config;
        let selection = Selection::of_flags(config);
        // Until the source is reached, the topics are unknown, and some entries may be those of another mirror.
        let is_mirrored = |(name, _): &TopicPartition| match self.selection.get() {
            Some(_) => self
                .topics
                .borrow()
                .get(name)
                .is_some_and(|topic| !topic.is_promoted),
            None => selection.has_topic(name),
        };

        loop {
            let count = self.ledger.borrow().entries.len();
            let pause = config.paced(count, PARTITIONS_PER_INTERVAL, 120);
            sleep(
                pause
                    .max(config.sync_interval * INTERVALS_MIN)
                    .min(INTERVAL_MAX),
            )
            .await;

            if self.selection.get().is_none() {
                self.ledger.take();
            }
            if self.load_ledger(&mut target).await.is_err() {
                continue;
            }

            let known = self.ledger.borrow().groups();
            let listing = groups::list(Side::Target, &mut target, &selection, false).await;
            for group in &listing.groups {
                if self
                    .own_commits(&group.id, group.commits.clone(), &is_mirrored)
                    .is_empty()
                {
                    continue;
                }
                match self
                    .commit_again(&mut target, &group.id, &is_mirrored)
                    .await
                {
                    // The members keep the offsets from expiring.
                    Err(error) if error.code() != Some(ErrorCode::UnknownMemberId) => {
                        let error = Error::in_target(error);
                        self.warn(format!(
                            "The offsets of group {} may expire: {error}",
                            group.id
                        ));
                    }
                    _ => {}
                }
            }

            // Only a complete listing shows which groups the ledger can forget.
            if let Some(error) = listing.errors.first() {
                self.warn(format!("The offsets of some groups may expire: {error}"));
                continue;
            }
            self.ledger
                .borrow_mut()
                .refresh(&known, &listing.names, is_mirrored);
            // The heartbeats report a failure.
            self.write_ledger(&mut target).await.ok();
        }
    }

    fn own_commits(
        &self,
        group: &str,
        mut commits: Commits,
        is_mirrored: &dyn Fn(&TopicPartition) -> bool,
    ) -> Commits {
        let ledger = self.ledger.borrow();
        commits.retain(|key, commit| {
            let entry = ledger.entries.get(key);
            is_mirrored(key) && entry.is_some_and(|entry| entry.is_mirrored(group, commit.offset))
        });
        commits
    }

    /// Reads the offsets once more under the lock, so that it does not undo a cut.
    async fn commit_again(
        &self,
        target: &mut Client,
        group: &Str,
        is_mirrored: &dyn Fn(&TopicPartition) -> bool,
    ) -> Result<(), ClientError> {
        let _guard = self.commit_lock.lock().await;
        let current = groups::read(target, group, false).await?;
        groups::commit(
            target,
            group,
            &self.own_commits(group, current, is_mirrored),
        )
        .await
    }
}
