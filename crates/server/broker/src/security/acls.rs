//! Sets up the authorizer, and gives it the ACLs of each published image.

use std::sync::{Arc, OnceLock};

use milena_auth::{
    AuditLog, Authorizer, AuthorizerOptions, Principal, StandardAuthorizer, is_group_denial, jaas,
    listener_key,
};
use milena_config::{BrokerKey, keys};
use milena_config::{NodeConfig, SecurityProtocol};
use milena_metadata::Image;
use tracing::{info, warn};

use crate::events::reply::ConnectionId;
use crate::stripes::{StripedArc, Stripes};

pub(crate) struct Acls {
    /// Authorizes requests against the ACLs of the published metadata.
    authorizer: Option<Arc<StandardAuthorizer>>,
    /// The same authorizer, striped by connection, because every request holds a reference to it.
    striped_authorizer: Option<Stripes<StripedArc<dyn Authorizer>>>,
    /// Set only in ZooKeeper mode; see [`Acls::stored_acls`].
    stored_acls: OnceLock<StripedArc<dyn Authorizer>>,
    /// Whether principals get groups from their OAuth tokens.
    reads_token_groups: bool,
}

/// Builds the authorizer from `authorizer.class.name`. Without one, every operation is allowed.
fn build_authorizer(
    config: &NodeConfig,
    audit_log: Option<Arc<AuditLog>>,
) -> Option<Arc<StandardAuthorizer>> {
    if !config.has_authorizer() {
        return None;
    }
    let authorizer = without_acls(config).with_audit_log(audit_log);
    if !config.get(keys::ALLOW_EVERYONE_IF_NO_ACL_FOUND) {
        warn_if_not_super_user(config, &authorizer);
    }
    Some(Arc::new(authorizer))
}

fn without_acls(config: &NodeConfig) -> StandardAuthorizer {
    StandardAuthorizer::new(AuthorizerOptions {
        super_users: config.super_users(),
        allow_if_no_acl: config.get(keys::ALLOW_EVERYONE_IF_NO_ACL_FOUND),
    })
}

/// Warns if a principal that this node uses toward other nodes is not a super user. Without ACLs it cannot join them,
/// and their logs show only a generic denial.
fn warn_if_not_super_user(config: &NodeConfig, authorizer: &StandardAuthorizer) {
    let inter_broker_listener = config.is_broker().then_some(config.inter_broker_listener());
    let controller_listener = config.controller_listener_names().first();
    let listeners = [
        (
            inter_broker_listener,
            keys::SASL_MECHANISM_INTER_BROKER_PROTOCOL,
        ),
        (
            controller_listener.map(String::as_str),
            keys::SASL_MECHANISM_CONTROLLER_PROTOCOL,
        ),
    ];
    for (listener, mechanism) in listeners {
        let Some(listener) = listener else { continue };
        if let Some(principal) = node_principal(config, listener, mechanism)
            && !authorizer.is_super_user(&principal)
        {
            warn!(
                "this node authenticates as {principal} on listener {listener}, which is not among super.users: other nodes \
                 refuse it unless an ACL allows it CLUSTER_ACTION on the cluster"
            );
        }
    }
}

/// This node's principal toward other nodes, or `None` if it comes from a certificate, ticket or token.
fn node_principal(
    config: &NodeConfig,
    listener: &str,
    mechanism_key: BrokerKey<String>,
) -> Option<Principal> {
    match config.security_protocols().get(listener) {
        None | Some(SecurityProtocol::Plaintext) => return Some(Principal::ANONYMOUS),
        Some(SecurityProtocol::Ssl) => return None,
        Some(SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl) => {}
    }
    let mechanism = config.get(mechanism_key);
    let key = listener_key(listener, mechanism, "sasl.jaas.config");
    let modules = jaas::parse_line(config.originals().get(&key)?).ok()?;
    let name = modules.first()?.option("username")?;
    Some(Principal::user(name.reveal()))
}

impl Acls {
    pub(super) fn new(config: &NodeConfig, audit_log: Option<Arc<AuditLog>>) -> Acls {
        let authorizer = build_authorizer(config, audit_log);
        let striped_authorizer = authorizer.clone().map(|authorizer| {
            let authorizer: Arc<dyn Authorizer> = authorizer;
            StripedArc::stripes(authorizer)
        });
        Acls {
            authorizer,
            striped_authorizer,
            stored_acls: OnceLock::new(),
            reads_token_groups: config.reads_token_groups(),
        }
    }

    /// The authorizer for a connection's requests. Without one, clients may do everything.
    pub(crate) fn authorizer(
        &self,
        connection: ConnectionId,
    ) -> Option<StripedArc<dyn Authorizer>> {
        let stripes = self.striped_authorizer.as_ref()?;
        Some(stripes.get(connection.0).clone())
    }

    /// Sets the ACLs of the metadata on this node's disk. Called at most once, at startup.
    pub(crate) fn set_stored_acls(&self, config: &NodeConfig, image: &Image) {
        let authorizer = without_acls(config);
        authorizer.publish(&image.security.acls);
        let authorizer: Arc<dyn Authorizer> = Arc::new(authorizer);
        let result = self.stored_acls.set(StripedArc::new(authorizer));
        assert!(result.is_ok(), "a node reads its stored ACLs once");
    }

    /// The authorizer with the stored ACLs, until the committed ones are published.
    pub(crate) fn stored_acls(&self) -> Option<StripedArc<dyn Authorizer>> {
        let is_waiting = !self.authorizer.as_ref()?.is_ready();
        self.stored_acls.get().filter(|_| is_waiting).cloned()
    }

    /// Reports each DENY for a group once: at startup, or when another node has accepted it.
    fn warn_of_group_denials(&self, published: &Image, image: &Image) {
        let acls = &image.security.acls;
        if published.security.acls.ptr_eq(acls) || !self.reads_token_groups {
            return;
        }
        let denials = acls
            .values()
            .filter(|acl| is_group_denial(&acl.principal, acl.permission_type));
        for acl in denials.filter(|acl| !published.security.acls.contains_key(&acl.id)) {
            warn!(
                principal = ?acl.principal,
                resource = ?acl.resource_name,
                "a DENY for a group is enforced here, but not by nodes that do not know groups: replace it"
            );
        }
    }

    /// Enforces the ACLs of `image`, which is about to replace `published`.
    pub(crate) fn publish(&self, published: &Image, image: &Image) {
        // A new quorum commits its control records before the bootstrap records, which hold the ACLs of a migrated
        // cluster. An image without them would allow everything with `allow.everyone.if.no.acl.found`.
        let is_bootstrapped = |image: &Image| image.features.metadata_version().is_some();
        if !is_bootstrapped(image) {
            return;
        }
        let is_first = !is_bootstrapped(published);
        match &self.authorizer {
            Some(authorizer) => {
                self.warn_of_group_denials(published, image);
                authorizer.publish(&image.security.acls);
                if is_first {
                    info!(acls = image.security.acls.len(), "ACLs are now enforced");
                }
            }
            None if is_first && !image.security.acls.is_empty() => warn!(
                "the metadata has {} ACLs, but they are not enforced because authorizer.class.name is not set: \
                 every request is allowed",
                image.security.acls.len()
            ),
            None => {}
        }
    }
}
