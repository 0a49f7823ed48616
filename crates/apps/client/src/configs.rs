//! Admin requests that describe and alter configs.

use std::collections::BTreeMap;

use milena_base::ErrorCode;
use milena_protocol::describe_configs_request::DescribeConfigsResource;
use milena_protocol::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use milena_protocol::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use milena_protocol::{
    DescribeConfigsRequest, DescribeConfigsResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse, Str,
};

use crate::batches::{Batched, Parsed, Recipient, Results, Route, call_each, only};
use crate::{Client, Connection, Error, Target};

/// The resource type of topics.
pub const TOPIC: i8 = 2;
/// The resource type of brokers. The empty name stands for the cluster-wide defaults.
pub const BROKER: i8 = 4;
/// A broker limits the size of a DescribeConfigs request and of its response. So many topics fit with any memory budget.
const DESCRIBED_TOPICS_MAX: usize = 5_000;

/// What a description has for each key. Each level includes the lower ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Detail {
    Value,
    Synonyms,
    Documentation,
}

/// A request for `keys`, or for all configs, of resources of one type.
pub fn describe_request(
    kind: i8,
    names: &[Str],
    keys: Option<&[&'static str]>,
    detail: Detail,
) -> DescribeConfigsRequest {
    let resource = |name: &Str| DescribeConfigsResource {
        resource_type: kind,
        resource_name: name.clone(),
        configuration_keys: keys.map(|keys| keys.iter().copied().map(Str::from).collect()),
    };
    DescribeConfigsRequest {
        resources: names.iter().map(resource).collect(),
        include_synonyms: detail >= Detail::Synonyms,
        include_documentation: detail >= Detail::Documentation,
    }
}

/// Divides any number of topics into requests that a broker accepts.
pub fn describe_topics_requests(
    names: &[Str],
    keys: Option<&[&'static str]>,
    detail: Detail,
) -> Vec<DescribeConfigsRequest> {
    let chunks = names.chunks(DESCRIBED_TOPICS_MAX);
    chunks
        .map(|names| describe_request(TOPIC, names, keys, detail))
        .collect()
}

/// Describes any number of topics. Their errors are left in the results.
pub async fn describe_topics(
    client: &mut Client,
    names: &[Str],
    keys: Option<&[&'static str]>,
    detail: Detail,
) -> Result<Vec<DescribeConfigsResult>, Error> {
    let mut results = Vec::new();
    for request in describe_topics_requests(names, keys, detail) {
        let response = client.call("describeConfigs", Target::Any, &request).await;
        results.extend(response?.results);
    }
    Ok(results)
}

/// All configs of one resource, sorted by name.
pub async fn describe(
    client: &mut Client,
    target: Target,
    kind: i8,
    name: &str,
    detail: Detail,
) -> Result<Vec<DescribeConfigsResourceResult>, Error> {
    only(describe_each(client, target, kind, vec![Str::copy(name)], detail).await)
}

/// Like [`describe`], for many resources of one type. Their own errors are not retried.
pub async fn describe_each(
    client: &mut Client,
    target: Target,
    kind: i8,
    names: Vec<Str>,
    detail: Detail,
) -> Results<Str, Vec<DescribeConfigsResourceResult>> {
    let results = call_each(
        client,
        &Describe {
            target,
            kind,
            detail,
        },
        names,
    )
    .await;
    results
        .into_iter()
        .map(|(name, result)| (name, result.flatten()))
        .collect()
}

struct Describe {
    target: Target,
    kind: i8,
    detail: Detail,
}

impl Batched for Describe {
    type Key = Str;
    type Output = Result<Vec<DescribeConfigsResourceResult>, Error>;
    type Request = DescribeConfigsRequest;
    const CALL: &'static str = "describeConfigs";

    fn route(&self, _: &Str) -> Route {
        Route::To(self.target)
    }

    fn request(&self, names: &[Str], _: &Connection) -> DescribeConfigsRequest {
        describe_request(self.kind, names, None, self.detail)
    }

    fn parse(
        &self,
        _: &[Str],
        response: DescribeConfigsResponse,
        _: &Recipient,
    ) -> Parsed<Str, Self::Output> {
        let results = response.results.into_iter().map(|mut it| {
            it.configs.sort_by(|a, b| a.name.cmp(&b.name));
            let checked = Error::check(it.error_code, it.error_message.as_deref());
            (it.resource_name, Ok(checked.map(|()| it.configs)))
        });
        Ok(results.collect())
    }
}

/// `AlterConfigOp.OpType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Set = 0,
    Delete = 1,
    Append = 2,
    Subtract = 3,
}

impl Operation {
    pub fn on(self, key: &str, value: Option<&str>) -> AlterableConfig {
        AlterableConfig {
            name: Str::copy(key),
            config_operation: self as i8,
            value: value.map(Str::copy),
        }
    }
}

/// Sets a key, or deletes it if there is no value.
pub fn set_or_delete(key: &str, value: Option<&str>) -> AlterableConfig {
    let operation = value.map_or(Operation::Delete, |_| Operation::Set);
    operation.on(key, value)
}

/// The changes of one resource.
pub fn resource(kind: i8, name: &str, configs: Vec<AlterableConfig>) -> AlterConfigsResource {
    AlterConfigsResource {
        resource_type: kind,
        resource_name: Str::copy(name),
        configs,
    }
}

/// Alters configs, and also retries if a resource has a retriable error. The error `ignored` counts as success.
pub async fn alter(
    client: &mut Client,
    target: Target,
    resources: Vec<AlterConfigsResource>,
    ignored: Option<ErrorCode>,
) -> Result<(), Error> {
    let request = IncrementalAlterConfigsRequest {
        resources,
        validate_only: false,
    };
    let attempt = async |client: &mut Client| {
        let mut errors = failures(client.call_once(target, &request).await?);
        let failure = errors.find(|(_, error)| error.code() != ignored);
        failure.map_or(Ok(()), |(_, error)| Err(error))
    };
    client.retry("incrementalAlterConfigs", attempt).await
}

/// Alters the configs of any number of resources of one type, and returns the names of the rejected ones with their
/// errors. Those are not retried.
pub async fn alter_each(
    client: &mut Client,
    target: Target,
    resources: Vec<AlterConfigsResource>,
    validate_only: bool,
) -> Result<Vec<(Str, Error)>, Error> {
    let indexes = (0..resources.len()).collect();
    let alter = Alter {
        target,
        resources,
        validate_only,
    };
    let mut rejected = Vec::new();
    for (index, result) in call_each(client, &alter, indexes).await {
        let name = &alter.resources[index].resource_name;
        rejected.extend(result?.map(|error| (name.clone(), error)));
    }
    Ok(rejected)
}

/// The keys are indexes into `resources`, and the output is the reason for a rejection.
struct Alter {
    target: Target,
    resources: Vec<AlterConfigsResource>,
    validate_only: bool,
}

impl Batched for Alter {
    type Key = usize;
    type Output = Option<Error>;
    type Request = IncrementalAlterConfigsRequest;
    const CALL: &'static str = "incrementalAlterConfigs";

    fn route(&self, _: &usize) -> Route {
        Route::To(self.target)
    }

    fn request(&self, indexes: &[usize], _: &Connection) -> IncrementalAlterConfigsRequest {
        IncrementalAlterConfigsRequest {
            resources: indexes
                .iter()
                .map(|index| self.resources[*index].clone())
                .collect(),
            validate_only: self.validate_only,
        }
    }

    fn parse(
        &self,
        indexes: &[usize],
        response: IncrementalAlterConfigsResponse,
        _: &Recipient,
    ) -> Parsed<usize, Option<Error>> {
        let mut rejected = BTreeMap::from_iter(failures(response));
        let result = |index: &usize| {
            (
                *index,
                Ok(rejected.remove(&self.resources[*index].resource_name)),
            )
        };
        Ok(indexes.iter().map(result).collect())
    }
}

fn failures(response: IncrementalAlterConfigsResponse) -> impl Iterator<Item = (Str, Error)> {
    response.responses.into_iter().filter_map(|result| {
        let error = Error::check(result.error_code, result.error_message.as_deref()).err()?;
        Some((result.resource_name.detached(), error))
    })
}
