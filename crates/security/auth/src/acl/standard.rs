//! Kafka's `StandardAuthorizer`: it checks the super users first, and then the ACLs of the metadata.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;
use milena_base::acl::ResourceType;

use super::audit::Audit;
use super::index::{AclIndex, Acls, Rule};
use crate::authorizer::AccessRequest;
use crate::{AuditLog, Authorizer, Operation, Principal, Resource};

/// The placeholder that Kafka uses to check access to an arbitrary topic.
const SOME_TOPIC: &str = "hardcode";

/// The configuration of the authorizer.
#[derive(Clone, Debug, Default)]
pub struct AuthorizerOptions {
    /// `super.users`: the principals that may do everything.
    pub super_users: BTreeSet<String>,
    /// `allow.everyone.if.no.acl.found`.
    pub allow_if_no_acl: bool,
}

/// Authorizes requests with the current ACLs. Readers never wait for the writer.
#[derive(Debug)]
pub struct StandardAuthorizer {
    options: AuthorizerOptions,
    index: ArcSwap<AclIndex>,
    /// How often the ACLs have changed. Until the first ones are published, only super users are authorized.
    revision: AtomicU64,
    audit: Audit,
    audit_log: Option<Arc<AuditLog>>,
}

impl StandardAuthorizer {
    pub fn new(options: AuthorizerOptions) -> StandardAuthorizer {
        StandardAuthorizer {
            options,
            index: ArcSwap::default(),
            revision: AtomicU64::new(0),
            audit: Audit::default(),
            audit_log: None,
        }
    }

    /// Sets the result of [`Authorizer::audit_log`].
    pub fn with_audit_log(mut self, log: Option<Arc<AuditLog>>) -> StandardAuthorizer {
        self.audit_log = log;
        self
    }

    /// Applies the ACLs of a newly published image. There is only one writer.
    pub fn publish(&self, acls: &Acls) {
        let index = self.index.load();
        if !self.is_ready() || !index.acls().ptr_eq(acls) {
            self.index.store(index.changed_to(acls).into());
            self.revision.fetch_add(1, Ordering::Release);
        }
    }

    pub fn is_super_user(&self, principal: &Principal) -> bool {
        self.options.super_users.contains(principal.as_str())
    }

    fn rule(&self, request: &AccessRequest<'_>) -> Rule {
        let principal = request.principal;
        let (kind, name) = request.resource.kind_and_name();
        let index = self.index.load();
        index.decide(principal, request.host, request.operation, (kind, name))
    }

    fn allows_by(&self, rule: Rule) -> bool {
        match rule {
            Rule::Allowed(_) => true,
            Rule::Denied(_) | Rule::NotAllowed => false,
            Rule::NoAcl => self.options.allow_if_no_acl,
        }
    }

    /// The reason for a decision, in Kafka's words.
    pub fn reason(&self, request: &AccessRequest<'_>) -> String {
        if self.is_super_user(request.principal) {
            return "SuperUser".into();
        }
        if !self.is_ready() {
            return "AuthorizerNotReady".into();
        }
        match self.rule(request) {
            Rule::Allowed(id) | Rule::Denied(id) => {
                let index = self.index.load();
                let acl = index.acls().get(&id);
                acl.map_or_else(String::new, |acl| Audit::describe(acl))
            }
            rule if self.allows_by(rule) => "DefaultAllow".into(),
            _ => "DefaultDeny".into(),
        }
    }

    /// The id of the ACL that decides a request, unless its principal is a super user.
    pub fn deciding_acl(&self, request: &AccessRequest<'_>) -> Option<milena_base::Uuid> {
        match self.rule(request) {
            Rule::Allowed(id) | Rule::Denied(id) => Some(id),
            _ => None,
        }
    }
}

impl Authorizer for StandardAuthorizer {
    fn allows(
        &self,
        principal: &Principal,
        host: IpAddr,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        if self.is_super_user(principal) {
            return true;
        }
        if !self.is_ready() {
            return false;
        }
        let index = self.index.load();
        let rule = index.decide(principal, host, operation, resource.kind_and_name());
        let is_some_topic = matches!(resource, Resource::SomeTopic);
        self.allows_by(rule) || is_some_topic && index.allows_some_topic(principal, host, operation)
    }

    fn is_ready(&self) -> bool {
        self.revision() > 0
    }

    fn revision(&self) -> u64 {
        self.revision.load(Ordering::Acquire)
    }

    fn audit(&self, request: &AccessRequest<'_>, allowed: bool) {
        self.audit.log(request, allowed, || self.reason(request));
    }

    fn audit_log(&self) -> Option<&AuditLog> {
        self.audit_log.as_deref()
    }
}

impl Resource<'_> {
    /// The type and the name, as an ACL has them.
    pub fn kind_and_name(&self) -> (ResourceType, &str) {
        match self {
            Resource::Topic(name) => (ResourceType::Topic, name),
            Resource::SomeTopic => (ResourceType::Topic, SOME_TOPIC),
            Resource::Group(name) => (ResourceType::Group, name),
            Resource::Cluster => (ResourceType::Cluster, milena_base::acl::CLUSTER_NAME),
            Resource::TransactionalId(name) => (ResourceType::TransactionalId, name),
            Resource::DelegationToken(name) => (ResourceType::DelegationToken, name),
            Resource::User(name) => (ResourceType::User, name),
        }
    }
}
