//! The gate through which handlers get their partitions. A replica's role can be out of date: a peer may have named its
//! successor, or this broker may have given up its leaderships while its metadata log hangs.

use std::sync::{Arc, OnceLock, Weak};

use milena_base::{Epoch, ErrorCode, TopicIdPartition};

use super::Partitions;
use super::hosted::Hosted;

impl Partitions {
    /// A replica in any role, except a leader that was replaced. The caller checks the role and the leader epoch.
    pub(crate) fn find(&self, id: TopicIdPartition) -> Result<Arc<Hosted>, ErrorCode> {
        self.unless_replaced(self.find_for_inspection(id)?)
    }

    /// Like [`Partitions::find`], but without a search while the replica that `cache` has recorded is still hosted.
    pub(crate) fn find_again(
        &self,
        id: TopicIdPartition,
        cache: &OnceLock<Weak<Hosted>>,
    ) -> Result<Arc<Hosted>, ErrorCode> {
        let cached = cache.get().and_then(Weak::upgrade);
        match cached.filter(|hosted| !hosted.is_removed() && hosted.partition.id == id) {
            Some(hosted) => self.unless_replaced(hosted),
            None => self.find(id).inspect(|hosted| {
                cache.get_or_init(|| Arc::downgrade(hosted));
            }),
        }
    }

    fn unless_replaced(&self, hosted: Arc<Hosted>) -> Result<Arc<Hosted>, ErrorCode> {
        if self.view.is_replaced(&hosted.partition) {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        Ok(hosted)
    }

    /// Like [`Partitions::find`], by topic name.
    pub(crate) fn find_by_name(
        &self,
        topic: &str,
        index: i32,
    ) -> Result<(TopicIdPartition, Arc<Hosted>), ErrorCode> {
        let id = self.resolve(topic, index)?;
        Ok((id, self.find(id)?))
    }

    /// A replica that may act as the leader, and its leader epoch.
    pub(crate) fn find_leader(
        &self,
        id: TopicIdPartition,
    ) -> Result<(Arc<Hosted>, Epoch), ErrorCode> {
        let hosted = self.find_for_inspection(id)?;
        let epoch = self.check_leader(&hosted)?;
        Ok((hosted, epoch))
    }

    /// Repeats the checks of [`Partitions::find_leader`] for a replica that was found earlier.
    pub(crate) fn check_leader(&self, hosted: &Hosted) -> Result<Epoch, ErrorCode> {
        let epoch = hosted.partition.leader_view()?.leader_epoch;
        if self.view.is_replaced(&hosted.partition) || self.view.status.is_leadership_in_doubt() {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        Ok(epoch)
    }

    /// A replica without any check, for a request about that replica instead of its partition.
    pub(crate) fn find_for_inspection(
        &self,
        id: TopicIdPartition,
    ) -> Result<Arc<Hosted>, ErrorCode> {
        self.hosted(id)
            .ok_or_else(|| self.view.not_hosted_error(id))
    }

    pub(crate) fn resolve(&self, topic: &str, index: i32) -> Result<TopicIdPartition, ErrorCode> {
        let topic_id = self.view.topic_id(topic);
        let topic_id = topic_id.ok_or(ErrorCode::UnknownTopicOrPartition)?;
        Ok(TopicIdPartition::new(topic_id, index))
    }
}
