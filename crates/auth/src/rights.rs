//! What somebody can want to do with what.

use std::fmt;
use std::net::IpAddr;

use milena_base::Instant;
use milena_protocol::ApiKey;

use crate::Principal;

/// What somebody wants to do with a [`Resource`]: Kafka's `AclOperation`, with its codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Operation {
    Read = 3,
    Write = 4,
    Create = 5,
    Delete = 6,
    Alter = 7,
    Describe = 8,
    ClusterAction = 9,
    DescribeConfigs = 10,
    AlterConfigs = 11,
    IdempotentWrite = 12,
    CreateTokens = 13,
    DescribeTokens = 14,
    TwoPhaseCommit = 15,
}

/// Kafka's `ResourceType`, with the resource's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource<'a> {
    Topic(&'a str),
    /// Any topic whatever: an idempotent producer has to be allowed to write to one.
    SomeTopic,
    Group(&'a str),
    Cluster,
    TransactionalId(&'a str),
    DelegationToken(&'a str),
    /// With its type, for example `User:alice`.
    User(&'a str),
}

impl Resource<'_> {
    /// The operations that a resource of this type knows.
    pub fn operations(self) -> &'static [Operation] {
        use Operation::*;
        match self {
            Resource::Topic(_) | Resource::SomeTopic => &[
                Read,
                Write,
                Create,
                Delete,
                Alter,
                Describe,
                DescribeConfigs,
                AlterConfigs,
            ],
            Resource::Group(_) => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            Resource::Cluster => &[
                Create,
                Alter,
                Describe,
                ClusterAction,
                DescribeConfigs,
                AlterConfigs,
                IdempotentWrite,
            ],
            Resource::TransactionalId(_) => &[Write, Describe, TwoPhaseCommit],
            Resource::DelegationToken(_) => &[Describe],
            Resource::User(_) => &[CreateTokens, DescribeTokens],
        }
    }
}

/// Decides what a principal may do.
pub trait Authorizer: fmt::Debug + Send + Sync {
    /// Whether a principal that asks from this address may do it.
    fn allows(
        &self,
        principal: &Principal,
        host: IpAddr,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool;

    /// Whether it knows the ACLs. Before that it refuses whoever needs one, and that is no answer to rely on.
    fn is_ready(&self) -> bool {
        true
    }

    /// A number that changes whenever a decision may have changed.
    fn revision(&self) -> u64 {
        0
    }

    /// A client asked for something by name, and was allowed or refused it: for the audit log.
    fn tell(&self, _asked: &AccessRequest<'_>, _allowed: bool) {}
}

/// Who asked for what.
#[derive(Clone, Copy, Debug)]
pub struct AccessRequest<'a> {
    pub principal: &'a Principal,
    pub host: IpAddr,
    pub operation: Operation,
    pub resource: Resource<'a>,
    /// The request that needs it.
    pub api: ApiKey,
    pub now: Instant,
}
