//! The group APIs that are asked about many groups at once.

use std::collections::BTreeMap;

use milena_base::{BrokerId, ErrorCode};
use milena_protocol::consumer_group_describe_response::{self, Assignment};
use milena_protocol::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DeleteGroupsRequest,
    DeleteGroupsResponse, DescribeGroupsRequest, DescribeGroupsResponse, ListGroupsRequest,
    ListGroupsResponse, OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest,
    OffsetFetchResponse, Str, describe_groups_response,
};

use super::{
    CommittedOffsets, Group, GroupListing, Lag, LagHistory, Member, coordinator_of, missing,
};
use crate::batches::{Batched, ITEMS_MAX, Parsed, Recipient, Results, Route};
use crate::consumer::{TopicPartition, assigned};
use crate::offsets::{self, NAMED_VERSION_MAX};
use crate::{Connection, Error, Target};

/// The groups of each broker.
pub(super) struct List;

impl Batched for List {
    type Key = BrokerId;
    type Output = Vec<GroupListing>;
    type Request = ListGroupsRequest;
    const CALL: &'static str = "listGroups";

    fn route(&self, broker: &BrokerId) -> Route {
        Route::To(Target::Node(*broker))
    }

    fn request(&self, _: &[BrokerId], _: &Connection) -> ListGroupsRequest {
        ListGroupsRequest::default()
    }

    fn parse(
        &self,
        brokers: &[BrokerId],
        response: ListGroupsResponse,
        _: &Recipient,
    ) -> Parsed<BrokerId, Self::Output> {
        Error::check(response.error_code, None)?;
        let groups = response.groups.iter().map(GroupListing::from).collect();
        Ok(Results::from([(brokers[0], Ok(groups))]))
    }
}

/// Each group's entry in the list of its coordinator.
pub(super) struct FindListing;

impl Batched for FindListing {
    type Key = Str;
    type Output = Option<GroupListing>;
    type Request = ListGroupsRequest;
    const CALL: &'static str = "listGroups";

    fn route(&self, id: &Str) -> Route {
        Route::Group(id.clone())
    }

    /// The request names no group.
    fn items_max(&self, _: &Connection) -> usize {
        usize::MAX
    }

    fn request(&self, _: &[Str], _: &Connection) -> ListGroupsRequest {
        ListGroupsRequest::default()
    }

    fn parse(
        &self,
        ids: &[Str],
        response: ListGroupsResponse,
        _: &Recipient,
    ) -> Parsed<Str, Self::Output> {
        Error::check(response.error_code, None)?;
        let listed = BTreeMap::from_iter(response.groups.iter().map(|it| (&it.group_id, it)));
        let listing = |id: &Str| listed.get(id).map(|it| GroupListing::from(*it));
        Ok(ids.iter().map(|id| (id.clone(), Ok(listing(id)))).collect())
    }
}

/// Describes groups of the consumer protocol.
pub(crate) struct DescribeConsumer;

impl Batched for DescribeConsumer {
    type Key = Str;
    type Output = Group;
    type Request = ConsumerGroupDescribeRequest;
    const CALL: &'static str = "describeConsumerGroups";

    fn route(&self, id: &Str) -> Route {
        Route::Group(id.clone())
    }

    fn request(&self, ids: &[Str], _: &Connection) -> ConsumerGroupDescribeRequest {
        ConsumerGroupDescribeRequest {
            group_ids: ids.to_vec(),
            ..Default::default()
        }
    }

    fn parse(
        &self,
        _: &[Str],
        response: ConsumerGroupDescribeResponse,
        from: &Recipient,
    ) -> Parsed<Str, Group> {
        let groups = response.groups.iter();
        Ok(groups
            .map(|it| (it.group_id.clone(), consumer_group(it, from)))
            .collect())
    }

    fn omitted(&self, id: &Str) -> Error {
        missing(id)
    }
}

fn consumer_group(
    group: &consumer_group_describe_response::DescribedGroup,
    from: &Recipient,
) -> Result<Group, Error> {
    Error::check(group.error_code, group.error_message.as_deref())?;
    Ok(Group {
        id: group.group_id.to_string(),
        coordinator: coordinator_of(from),
        assignor: group.assignor_name.to_string(),
        state: group.group_state.to_string(),
        epochs: Some((group.group_epoch, group.assignment_epoch)),
        members: group.members.iter().map(consumer_member).collect(),
        ..Group::default()
    })
}

fn consumer_member(member: &consumer_group_describe_response::Member) -> Member {
    let partitions = |assignment: &Assignment| {
        let topics = assignment.topic_partitions.iter();
        topics
            .flat_map(|t| t.partitions.iter().map(|p| (t.topic_name.detached(), *p)))
            .collect()
    };
    Member {
        id: member.member_id.to_string(),
        instance_id: member.instance_id.as_ref().map(Str::to_string),
        client_id: member.client_id.to_string(),
        host: member.client_host.to_string(),
        assigned: partitions(&member.assignment),
        epoch: Some(member.member_epoch),
        target: partitions(&member.target_assignment),
    }
}

/// Describes consumer groups of the classic protocol.
pub(crate) struct DescribeClassic;

impl Batched for DescribeClassic {
    type Key = Str;
    type Output = Group;
    type Request = DescribeGroupsRequest;
    const CALL: &'static str = "describeConsumerGroups";

    fn route(&self, id: &Str) -> Route {
        Route::Group(id.clone())
    }

    fn request(&self, ids: &[Str], _: &Connection) -> DescribeGroupsRequest {
        DescribeGroupsRequest {
            groups: ids.to_vec(),
            ..Default::default()
        }
    }

    fn parse(
        &self,
        _: &[Str],
        response: DescribeGroupsResponse,
        from: &Recipient,
    ) -> Parsed<Str, Group> {
        let groups = response.groups.iter();
        Ok(groups
            .map(|it| (it.group_id.clone(), classic_group(it, from)))
            .collect())
    }

    fn omitted(&self, id: &Str) -> Error {
        missing(id)
    }
}

fn classic_group(
    group: &describe_groups_response::DescribedGroup,
    from: &Recipient,
) -> Result<Group, Error> {
    Error::check(group.error_code, group.error_message.as_deref())?;
    let id = &group.group_id;
    let protocol = &group.protocol_type;
    if !protocol.is_empty() && *protocol != "consumer" {
        return Err(Error::Config(format!(
            "GroupId {id} is not a consumer group ({protocol})."
        )));
    }
    let members = group.members.iter().map(classic_member);
    Ok(Group {
        id: id.to_string(),
        coordinator: coordinator_of(from),
        assignor: group.protocol_data.to_string(),
        state: group.group_state.to_string(),
        members: members.collect::<Result<_, _>>()?,
        ..Group::default()
    })
}

fn classic_member(
    member: &describe_groups_response::DescribedGroupMember,
) -> Result<Member, Error> {
    let assigned = assigned(&member.member_assignment).map_err(|error| Error::Malformed {
        peer: "the coordinator".into(),
        description: format!("a malformed assignment for {}: {error}", member.member_id),
    })?;
    Ok(Member {
        id: member.member_id.to_string(),
        instance_id: member.group_instance_id.as_ref().map(Str::to_string),
        client_id: member.client_id.to_string(),
        host: member.client_host.to_string(),
        assigned,
        ..Member::default()
    })
}

/// All committed offsets of each group.
pub(crate) struct FetchOffsets;

impl Batched for FetchOffsets {
    type Key = Str;
    type Output = CommittedOffsets;
    type Request = OffsetFetchRequest;
    const CALL: &'static str = "listConsumerGroupOffsets";
    const VERSION_MAX: i16 = NAMED_VERSION_MAX;

    fn route(&self, id: &Str) -> Route {
        Route::Group(id.clone())
    }

    fn items_max(&self, connection: &Connection) -> usize {
        if offsets::fetches_in_batches(connection) {
            ITEMS_MAX
        } else {
            1
        }
    }

    fn request(&self, ids: &[Str], connection: &Connection) -> OffsetFetchRequest {
        offsets::committed_request(connection, ids, None, false)
    }

    fn parse(
        &self,
        ids: &[Str],
        response: OffsetFetchResponse,
        _: &Recipient,
    ) -> Parsed<Str, CommittedOffsets> {
        let mut results = Results::new();
        for (id, found) in offsets::parse_committed(&response, &ids[0])? {
            let found = found.map(|found| {
                let found = found.into_iter();
                found
                    .map(|(tp, it)| (tp, (it.offset, it.leader_epoch)))
                    .collect()
            });
            results.insert(id, found);
        }
        Ok(results)
    }
}

/// The lag history of each of a group's topics. Only Milena's coordinators return samples.
pub(crate) struct FetchLagHistories;

impl Batched for FetchLagHistories {
    type Key = Str;
    type Output = BTreeMap<Str, LagHistory>;
    type Request = OffsetFetchRequest;
    const CALL: &'static str = FetchOffsets::CALL;
    const VERSION_MAX: i16 = FetchOffsets::VERSION_MAX;

    fn route(&self, id: &Str) -> Route {
        FetchOffsets.route(id)
    }

    fn items_max(&self, connection: &Connection) -> usize {
        FetchOffsets.items_max(connection)
    }

    fn request(&self, ids: &[Str], connection: &Connection) -> OffsetFetchRequest {
        OffsetFetchRequest {
            include_lag_history: offsets::fetches_in_batches(connection),
            ..FetchOffsets.request(ids, connection)
        }
    }

    fn parse(
        &self,
        ids: &[Str],
        response: OffsetFetchResponse,
        _: &Recipient,
    ) -> Parsed<Str, Self::Output> {
        Error::check(response.error_code, None)?;
        if response.groups.is_empty() {
            return Ok(Results::from([(ids[0].clone(), Ok(BTreeMap::new()))]));
        }
        let mut results = Results::new();
        for group in response.groups {
            let histories = group.topics.iter().map(|topic| {
                let samples = topic.lag_history.iter().map(|it| {
                    let lag = Lag {
                        records: it.records,
                        seconds: it.seconds,
                    };
                    (it.minutes_ago, lag)
                });
                (topic.name.detached(), samples.collect())
            });
            let result = Error::check(group.error_code, None).map(|()| histories.collect());
            results.insert(group.group_id, result);
        }
        Ok(results)
    }
}

/// Commits the offsets of groups without members.
pub(super) struct Commit<'a> {
    pub offsets: BTreeMap<Str, &'a BTreeMap<TopicPartition, i64>>,
    pub metadata: Str,
}

impl Batched for Commit<'_> {
    type Key = Str;
    type Output = ();
    type Request = OffsetCommitRequest;
    const CALL: &'static str = "alterConsumerGroupOffsets";
    const VERSION_MAX: i16 = NAMED_VERSION_MAX;

    fn route(&self, id: &Str) -> Route {
        Route::Group(id.clone())
    }

    fn items_max(&self, _: &Connection) -> usize {
        1
    }

    fn request(&self, ids: &[Str], _: &Connection) -> OffsetCommitRequest {
        let partitions = self.offsets[&ids[0]].iter();
        let partitions =
            partitions.map(|(tp, offset)| (tp, *offset, -1, Some(self.metadata.clone())));
        offsets::commit_request(&ids[0], partitions)
    }

    fn parse(&self, ids: &[Str], response: OffsetCommitResponse, _: &Recipient) -> Parsed<Str, ()> {
        let mut parts = response.topics.iter().flat_map(|topic| &topic.partitions);
        let result = parts.try_for_each(|part| Error::check(part.error_code, None));
        Ok(Results::from([(ids[0].clone(), result)]))
    }
}

/// Deletes groups of any type.
pub(super) struct Delete;

impl Batched for Delete {
    type Key = Str;
    type Output = ();
    type Request = DeleteGroupsRequest;
    const CALL: &'static str = "deleteConsumerGroups";

    fn route(&self, id: &Str) -> Route {
        Route::Group(id.clone())
    }

    fn request(&self, ids: &[Str], _: &Connection) -> DeleteGroupsRequest {
        DeleteGroupsRequest {
            groups_names: ids.to_vec(),
        }
    }

    fn parse(&self, _: &[Str], response: DeleteGroupsResponse, _: &Recipient) -> Parsed<Str, ()> {
        let results = response.results.into_iter();
        Ok(results
            .map(|it| (it.group_id, Error::check(it.error_code, None)))
            .collect())
    }

    fn omitted(&self, id: &Str) -> Error {
        missing(id)
    }

    fn already_applied(&self, error: &Error) -> Option<()> {
        (error.code() == Some(ErrorCode::GroupIdNotFound)).then_some(())
    }
}
