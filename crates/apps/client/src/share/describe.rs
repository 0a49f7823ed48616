//! Describes share groups, without their offsets.

use milena_base::BrokerId;
use milena_protocol::share_group_describe_response::DescribedGroup;
use milena_protocol::{ShareGroupDescribeRequest, ShareGroupDescribeResponse, Str};

use crate::batches::{Batched, Parsed, Recipient, Route, call_each};
use crate::groups::{ByGroup, coordinator_of, keys, missing};
use crate::{Client, Connection, Error};

pub struct Description {
    pub group: DescribedGroup,
    /// Host, port and id of the broker.
    pub coordinator: (String, u16, BrokerId),
}

/// A group that does not exist has an error.
pub async fn describe_each(client: &mut Client, ids: &[&str]) -> ByGroup<Description> {
    call_each(client, &Describe, keys(ids)).await
}

struct Describe;

impl Batched for Describe {
    type Key = Str;
    type Output = Description;
    type Request = ShareGroupDescribeRequest;
    const CALL: &'static str = "describeShareGroups";

    fn route(&self, id: &Str) -> Route {
        Route::Group(id.clone())
    }

    fn request(&self, ids: &[Str], _: &Connection) -> ShareGroupDescribeRequest {
        ShareGroupDescribeRequest {
            group_ids: ids.to_vec(),
            ..Default::default()
        }
    }

    fn parse(
        &self,
        _: &[Str],
        response: ShareGroupDescribeResponse,
        from: &Recipient,
    ) -> Parsed<Str, Description> {
        let check = |group: DescribedGroup| {
            let id = group.group_id.clone();
            let checked = Error::check(group.error_code, group.error_message.as_deref());
            let coordinator = coordinator_of(from);
            (id, checked.map(|()| Description { group, coordinator }))
        };
        Ok(response.groups.into_iter().map(check).collect())
    }

    fn omitted(&self, id: &Str) -> Error {
        missing(id)
    }
}
