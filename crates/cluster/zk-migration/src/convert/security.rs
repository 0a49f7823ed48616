//! ACLs and delegation tokens.

use milena_base::acl::{AclOperation, PatternType, Permission, ResourceType};
use milena_protocol::{AccessControlEntryRecord, DelegationTokenRecord, Str};
use milena_zookeeper::json::{AclJson, AclsJson, TokenJson};
use milena_zookeeper::nodes::{LITERAL_ACLS, PREFIXED_ACLS, TOKENS};

use super::clients::decode_name;
use super::topics::uuid_from_hash;
use super::tree::{OldNode, OldTree, invalid_znode, parse};
use super::{Conversion, Options};

pub(super) fn convert_acls(tree: &OldTree, conversion: &mut Conversion) {
    for (root, pattern) in [
        (LITERAL_ACLS, PatternType::Literal),
        (PREFIXED_ACLS, PatternType::Prefixed),
    ] {
        for (relative_path, node) in tree.descendants(root) {
            let path = format!("{root}/{relative_path}");
            // The resource type has its Java name, for example `TransactionalId`.
            let resource = relative_path.split_once('/');
            let resource = resource
                .and_then(|(kind, name)| Some((ResourceType::from_name(kind)?, name)))
                .ok_or_else(|| invalid_znode(&path));
            let acls = resource.and_then(|(kind, name)| acls(&path, node, kind, name, pattern));
            let acls = conversion.record_error(acls).unwrap_or_default();
            conversion.records.extend(acls.into_iter().map(Into::into));
        }
    }
}

fn acls(
    path: &str,
    node: &OldNode,
    kind: ResourceType,
    resource: &str,
    pattern: PatternType,
) -> Result<Vec<AccessControlEntryRecord>, String> {
    let stored: AclsJson = parse(path, node)?;
    let read = |entry: &AclJson| {
        let operation = AclOperation::from_name(&entry.operation)?;
        let permission = Permission::from_name(&entry.permission_type)?;
        let principal = &entry.principal;
        let host = &entry.host;
        let kind = kind.code();
        let pattern = pattern.code();
        let operation = operation.code();
        let permission = permission.code();
        // The id is deterministic, so every node that reads the tree derives the same one.
        let id = uuid_from_hash(&format!(
            "{kind}/{pattern}/{resource}/{principal}/{host}/{operation}/{permission}"
        ));
        Some(AccessControlEntryRecord {
            id,
            resource_type: kind,
            resource_name: Str::copy(resource),
            pattern_type: pattern,
            principal: Str::copy(principal),
            host: Str::copy(host),
            operation,
            permission_type: permission,
        })
    };
    let acls: Option<Vec<_>> = stored.acls.iter().map(read).collect();
    acls.ok_or_else(|| invalid_znode(path))
}

pub(super) fn convert_tokens(tree: &OldTree, options: &Options, conversion: &mut Conversion) {
    for (id, node) in tree.children(TOKENS) {
        let path = format!("{TOKENS}/{id}");
        let token = parse(&path, node).and_then(|stored: TokenJson| {
            let token = token(id, &stored);
            token.ok_or_else(|| invalid_znode(&path))
        });
        let Some(token) = conversion.record_error(token) else {
            continue;
        };
        if token.max_timestamp.min(token.expiration_timestamp) < options.now.0 {
            continue;
        }
        if !options.has_token_key {
            conversion.errors.push(format!(
                "delegation tokens are in use ({id}): set the old brokers' delegation.token.master.key in the \
                 properties file"
            ));
            return;
        }
        conversion.records.push(token.into());
    }
}

fn token(id: &str, stored: &TokenJson) -> Option<DelegationTokenRecord> {
    let name = |encoded: &String| decode_name(encoded).map(Str::from);
    let owner = name(&stored.owner)?;
    let requester = stored.token_requester.as_ref().and_then(name);
    Some(DelegationTokenRecord {
        // Before Kafka 3.3, the requester was always the owner.
        requester: requester.unwrap_or_else(|| owner.clone()),
        owner,
        renewers: stored.renewers.iter().map(name).collect::<Option<_>>()?,
        issue_timestamp: stored.issue_timestamp.value()?,
        max_timestamp: stored.max_timestamp.value()?,
        expiration_timestamp: stored.expiry_timestamp.value()?,
        token_id: Str::copy(id),
    })
}
