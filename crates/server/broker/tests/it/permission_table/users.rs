//! The test users: for each permission, one user with only that one and another with all the others.

use milena_base::acl::{
    AclOperation, CLUSTER_NAME, PatternType, Permission, ResourceType, WILDCARD,
};
use milena_protocol::Str;
use milena_protocol::create_acls_request::AclCreation;

/// An operation on the tested resources of one type.
pub type Grant = (ResourceType, AclOperation);

macro_rules! grants {
    ($($kind:ident: $($operation:ident)*;)*) => {
        &[$($((ResourceType::$kind, AclOperation::$operation),)*)*]
    };
}

pub const GRANTS: &[Grant] = grants! {
    Topic: Read Write Create Delete Alter Describe DescribeConfigs AlterConfigs All;
    Group: Read Delete Describe DescribeConfigs AlterConfigs All;
    Cluster: Create Alter Describe ClusterAction DescribeConfigs AlterConfigs IdempotentWrite All;
    TransactionalId: Write Describe All;
    DelegationToken: Describe;
    User: CreateTokens DescribeTokens;
};

/// The resource pattern that the ACLs use.
fn pattern(kind: ResourceType) -> (&'static str, PatternType) {
    match kind {
        ResourceType::Topic => ("t", PatternType::Prefixed),
        ResourceType::Group => ("g", PatternType::Prefixed),
        ResourceType::TransactionalId => ("x", PatternType::Literal),
        ResourceType::Cluster => (CLUSTER_NAME, PatternType::Literal),
        ResourceType::User => ("User:other", PatternType::Literal),
        ResourceType::DelegationToken | ResourceType::Any => (WILDCARD, PatternType::Literal),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TestUser {
    NoGrants,
    Only(Grant),
    AllGrants,
    /// A user who is allowed everything except this.
    AllBut(Grant),
}

impl TestUser {
    /// The name to log in with.
    pub fn name(self) -> String {
        let grant_name = |(kind, operation): Grant| format!("{kind}-{operation}").to_lowercase();
        match self {
            TestUser::NoGrants => "nobody".into(),
            TestUser::Only(grant) => format!("only-{}", grant_name(grant)),
            TestUser::AllGrants => "everybody".into(),
            TestUser::AllBut(grant) => format!("but-{}", grant_name(grant)),
        }
    }

    pub fn label(self) -> String {
        match self {
            TestUser::Only((kind, operation)) => format!("and {operation} on {kind}"),
            TestUser::AllBut((kind, operation)) => format!("but {operation} on {kind}"),
            TestUser::NoGrants | TestUser::AllGrants => self.name(),
        }
    }

    fn acls(self) -> Vec<AclCreation> {
        let acl = |permission: Permission, (kind, operation): Grant| {
            let (name, pattern_type) = pattern(kind);
            AclCreation {
                resource_type: kind.code(),
                resource_name: name.into(),
                resource_pattern_type: pattern_type.code(),
                principal: Str::from(format!("User:{}", self.name())),
                host: WILDCARD.into(),
                operation: operation.code(),
                permission_type: permission.code(),
            }
        };
        let kinds = ResourceType::ALL.iter().skip(1);
        let all = || kinds.map(|kind| acl(Permission::Allow, (*kind, AclOperation::All)));
        match self {
            TestUser::NoGrants => Vec::new(),
            TestUser::Only(grant) => vec![acl(Permission::Allow, grant)],
            TestUser::AllGrants => all().collect(),
            TestUser::AllBut(grant) => all().chain([acl(Permission::Deny, grant)]).collect(),
        }
    }
}

pub fn all_users() -> impl Iterator<Item = TestUser> {
    let grants = || GRANTS.iter().copied();
    let baseline_users = [TestUser::NoGrants, TestUser::AllGrants].into_iter();
    baseline_users
        .chain(grants().map(TestUser::Only))
        .chain(grants().map(TestUser::AllBut))
}

/// The ACLs of all users.
pub fn acls() -> Vec<AclCreation> {
    all_users().flat_map(TestUser::acls).collect()
}

/// The users that a node must authenticate.
pub fn user_names() -> Vec<String> {
    let mut names: Vec<String> = all_users().map(TestUser::name).collect();
    names.push("root".into());
    names
}
