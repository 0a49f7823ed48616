//! Admin requests that list, create and delete ACLs.

use milena_base::acl::{AclOperation, PatternType, Permission, ResourceType};
use milena_protocol::create_acls_request::AclCreation;
use milena_protocol::create_acls_response::AclCreationResult;
use milena_protocol::delete_acls_request::DeleteAclsFilter;
use milena_protocol::delete_acls_response::DeleteAclsFilterResult;
use milena_protocol::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse,
    DescribeAclsRequest, DescribeAclsResponse, Str,
};

use crate::batches::{Batched, ITEMS_MAX, Parsed, Recipient, Results, Route, call_each, call_one};
use crate::{Client, Connection, Error, Target};

/// One ACL. It has the protocol's codes, so that a type of a later Kafka release is kept.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Acl {
    /// DENY sorts before ALLOW, so ACLs that are created in order never grant more than all of them do.
    pub permission_type: i8,
    pub resource_type: i8,
    pub resource_name: Str,
    pub pattern_type: i8,
    pub principal: Str,
    pub host: Str,
    pub operation: i8,
}

/// Selects the ACLs to list or delete.
pub type Filter = DeleteAclsFilter;

impl Acl {
    /// The filter that selects exactly this ACL.
    pub fn filter(&self) -> Filter {
        Filter {
            resource_type_filter: self.resource_type,
            resource_name_filter: Some(self.resource_name.clone()),
            pattern_type_filter: self.pattern_type,
            principal_filter: Some(self.principal.clone()),
            host_filter: Some(self.host.clone()),
            operation: self.operation,
            permission_type: self.permission_type,
        }
    }
}

/// The filter that selects all ACLs.
pub fn any() -> Filter {
    Filter {
        resource_type_filter: ResourceType::Any.code(),
        resource_name_filter: None,
        pattern_type_filter: PatternType::Any.code(),
        principal_filter: None,
        host_filter: None,
        operation: AclOperation::Any.code(),
        permission_type: Permission::Any.code(),
    }
}

/// The selected ACLs, in the order of the broker's response.
pub async fn describe(client: &mut Client, filter: Filter) -> Result<Vec<Acl>, Error> {
    call_one(client, &Describe(&[filter]), 0).await?
}

/// Like [`describe`], with a result for each filter.
pub async fn describe_each(
    client: &mut Client,
    filters: &[Filter],
) -> Vec<Result<Vec<Acl>, Error>> {
    call_in_order(client, &Describe(filters), filters.len()).await
}

/// Executes a call whose keys are the indexes below `count`, and whose items' own errors are not retried.
async fn call_in_order<T, B: Batched<Key = usize, Output = Result<T, Error>>>(
    client: &mut Client,
    batched: &B,
    count: usize,
) -> Vec<Result<T, Error>> {
    let results = call_each(client, batched, (0..count).collect()).await;
    results.into_values().map(Result::flatten).collect()
}

struct Describe<'a>(&'a [Filter]);

impl Batched for Describe<'_> {
    type Key = usize;
    type Output = Result<Vec<Acl>, Error>;
    type Request = DescribeAclsRequest;
    const CALL: &'static str = "describeAcls";

    fn route(&self, _: &usize) -> Route {
        Route::To(Target::Any)
    }

    fn items_max(&self, _: &Connection) -> usize {
        1
    }

    fn request(&self, indexes: &[usize], _: &Connection) -> DescribeAclsRequest {
        let filter = self.0[indexes[0]].clone();
        DescribeAclsRequest {
            resource_type_filter: filter.resource_type_filter,
            resource_name_filter: filter.resource_name_filter,
            pattern_type_filter: filter.pattern_type_filter,
            principal_filter: filter.principal_filter,
            host_filter: filter.host_filter,
            operation: filter.operation,
            permission_type: filter.permission_type,
        }
    }

    fn parse(
        &self,
        indexes: &[usize],
        response: DescribeAclsResponse,
        _: &Recipient,
    ) -> Parsed<usize, Self::Output> {
        Ok(Results::from([(
            indexes[0],
            Ok(parse_described(&response)),
        )]))
    }
}

fn parse_described(response: &DescribeAclsResponse) -> Result<Vec<Acl>, Error> {
    Error::check(response.error_code, response.error_message.as_deref())?;
    let acls = response.resources.iter().flat_map(|resource| {
        resource.acls.iter().map(|acl| Acl {
            permission_type: acl.permission_type,
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
            pattern_type: resource.pattern_type,
            principal: acl.principal.clone(),
            host: acl.host.clone(),
            operation: acl.operation,
        })
    });
    Ok(acls.collect())
}

/// Creates ACLs. Their own errors are not retried.
pub async fn create(client: &mut Client, target: Target, acls: &[Acl]) -> Result<(), Error> {
    let sets = &[acls.to_vec()];
    call_one(client, &Create { target, sets }, 0).await?
}

/// Like [`create`], with a result for each set of ACLs. A set is never divided between requests.
pub async fn create_each(
    client: &mut Client,
    target: Target,
    sets: &[Vec<Acl>],
) -> Vec<Result<(), Error>> {
    call_in_order(client, &Create { target, sets }, sets.len()).await
}

struct Create<'a> {
    target: Target,
    sets: &'a [Vec<Acl>],
}

impl Batched for Create<'_> {
    type Key = usize;
    type Output = Result<(), Error>;
    type Request = CreateAclsRequest;
    const CALL: &'static str = "createAcls";

    fn route(&self, _: &usize) -> Route {
        Route::To(self.target)
    }

    fn items_max(&self, _: &Connection) -> usize {
        sets_max(self.sets)
    }

    fn request(&self, indexes: &[usize], _: &Connection) -> CreateAclsRequest {
        create_request(&concatenate(self.sets, indexes))
    }

    fn parse(
        &self,
        indexes: &[usize],
        response: CreateAclsResponse,
        _: &Recipient,
    ) -> Parsed<usize, Self::Output> {
        Ok(check_sets(
            self.sets,
            indexes,
            &response.results,
            check_creation,
        ))
    }
}

/// The number of sets that fit in a request.
fn sets_max<T>(sets: &[Vec<T>]) -> usize {
    ITEMS_MAX / sets.iter().map(Vec::len).fold(1, usize::max)
}

fn concatenate<T: Clone>(sets: &[Vec<T>], indexes: &[usize]) -> Vec<T> {
    indexes
        .iter()
        .flat_map(|index| &sets[*index])
        .cloned()
        .collect()
}

/// The first error of each set. `results` has the order of the concatenated sets.
fn check_sets<T, R>(
    sets: &[Vec<T>],
    indexes: &[usize],
    mut results: &[R],
    check: fn(&R) -> Result<(), Error>,
) -> Results<usize, Result<(), Error>> {
    let mut checked = Results::new();
    for index in indexes {
        let Some(own) = results.split_off(..sets[*index].len()) else {
            break;
        };
        checked.insert(*index, Ok(own.iter().try_for_each(check)));
    }
    checked
}

pub fn create_request(acls: &[Acl]) -> CreateAclsRequest {
    let creations = acls.iter().cloned().map(|acl| AclCreation {
        resource_type: acl.resource_type,
        resource_name: acl.resource_name,
        resource_pattern_type: acl.pattern_type,
        principal: acl.principal,
        host: acl.host,
        operation: acl.operation,
        permission_type: acl.permission_type,
    });
    CreateAclsRequest {
        creations: creations.collect(),
    }
}

pub fn check_created(response: CreateAclsResponse) -> Result<(), Error> {
    response.results.iter().try_for_each(check_creation)
}

fn check_creation(result: &AclCreationResult) -> Result<(), Error> {
    Error::check(result.error_code, result.error_message.as_deref())
}

/// Deletes the selected ACLs. The errors of filters and ACLs are not retried.
pub async fn delete(
    client: &mut Client,
    target: Target,
    filters: Vec<Filter>,
) -> Result<(), Error> {
    call_one(client, &Delete::new(target, &[filters]), 0).await?
}

/// Like [`delete`], with a result for each set of filters. A set is never divided between requests.
pub async fn delete_each(
    client: &mut Client,
    target: Target,
    sets: &[Vec<Filter>],
) -> Vec<Result<(), Error>> {
    call_in_order(client, &Delete::new(target, sets), sets.len()).await
}

struct Delete<'a> {
    target: Target,
    sets: &'a [Vec<Filter>],
    sets_max: usize,
}

impl<'a> Delete<'a> {
    /// A controller refuses a request that matches too many ACLs, so sets are combined only if no filter can match
    /// more than one.
    fn new(target: Target, sets: &'a [Vec<Filter>]) -> Delete<'a> {
        let are_exact = sets.iter().flatten().all(is_exact);
        let sets_max = if are_exact { sets_max(sets) } else { 1 };
        Delete {
            target,
            sets,
            sets_max,
        }
    }
}

fn is_exact(filter: &Filter) -> bool {
    let exact_types = [PatternType::Literal.code(), PatternType::Prefixed.code()];
    exact_types.contains(&filter.pattern_type_filter)
        && filter.resource_type_filter != ResourceType::Any.code()
        && filter.resource_name_filter.is_some()
        && filter.principal_filter.is_some()
        && filter.host_filter.is_some()
        && filter.operation != AclOperation::Any.code()
        && filter.permission_type != Permission::Any.code()
}

impl Batched for Delete<'_> {
    type Key = usize;
    type Output = Result<(), Error>;
    type Request = DeleteAclsRequest;
    const CALL: &'static str = "deleteAcls";

    fn route(&self, _: &usize) -> Route {
        Route::To(self.target)
    }

    fn items_max(&self, _: &Connection) -> usize {
        self.sets_max
    }

    fn request(&self, indexes: &[usize], _: &Connection) -> DeleteAclsRequest {
        let filters = concatenate(self.sets, indexes);
        DeleteAclsRequest { filters }
    }

    fn parse(
        &self,
        indexes: &[usize],
        response: DeleteAclsResponse,
        _: &Recipient,
    ) -> Parsed<usize, Self::Output> {
        Ok(check_sets(
            self.sets,
            indexes,
            &response.filter_results,
            check_deletion,
        ))
    }
}

pub fn check_deleted(response: DeleteAclsResponse) -> Result<(), Error> {
    response.filter_results.iter().try_for_each(check_deletion)
}

fn check_deletion(result: &DeleteAclsFilterResult) -> Result<(), Error> {
    Error::check(result.error_code, result.error_message.as_deref())?;
    let mut matches = result.matching_acls.iter();
    matches.try_for_each(|it| Error::check(it.error_code, it.error_message.as_deref()))
}
