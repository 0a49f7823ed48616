//! Describes a consumer group for ConsumerGroupDescribe.

use milena_protocol::Str;
use milena_protocol::consumer_group_describe_response::DescribedGroup;

use crate::consumer::{ConsumerGroup, ConsumerGroups};

impl ConsumerGroups {
    pub(crate) fn describe(&self, group: &ConsumerGroup) -> DescribedGroup {
        let assignor = group.preferred_assignor();
        let default_assignor = || Str::copy(self.default_assignor().name());
        let members = group.members_in_order().map(|member| {
            let target = group.targets.get(&member.id).cloned().unwrap_or_default();
            member.describe(&target, &*self.topics)
        });
        DescribedGroup {
            group_id: group.id.clone(),
            group_state: group.state().name().into(),
            group_epoch: group.epoch,
            assignment_epoch: group.assignment_epoch,
            assignor_name: assignor.unwrap_or_else(default_assignor),
            members: members.collect(),
            ..Default::default()
        }
    }
}
