//! Commands for ACLs and delegation tokens.

use milena_base::acl::{AclOperation, PatternType, Permission, ResourceType};
use milena_protocol::*;

use super::{Args, Script, error, response_of};

/// Parses a name, or a numeric code that may have no name.
macro_rules! code {
    ($type:ident, $text:expr) => {
        $type::from_name($text).map_or_else(|| $text.parse().unwrap(), |known| known.code())
    };
}

impl Script {
    /// ACLs `permission:operation:type:pattern:name:host:principal`, separated by blanks.
    pub(super) fn create_acls(&mut self, text: &str) -> String {
        let creation = |text: &str| {
            let parts: Vec<&str> = text.splitn(7, ':').collect();
            create_acls_request::AclCreation {
                permission_type: code!(Permission, parts[0]),
                operation: code!(AclOperation, parts[1]),
                resource_type: code!(ResourceType, parts[2]),
                resource_pattern_type: code!(PatternType, parts[3]),
                resource_name: Str::copy(parts[4]),
                host: Str::copy(parts[5]),
                principal: Str::copy(parts[6]),
            }
        };
        let creations = text.split_whitespace().map(creation).collect();
        let decision = self.harness.send(CreateAclsRequest { creations }, 3);
        let response: CreateAclsResponse = response_of(decision.clone());
        for (record, _) in &decision.records {
            if let MetadataRecord::AccessControlEntry(acl) = record {
                let number = self.names.len();
                self.names
                    .insert(acl.id.to_string(), format!("@acl{number}"));
            }
        }
        let results = response.results.iter();
        let lines = results.map(|r| error(r.error_code, r.error_message.as_ref()));
        self.decision_text(&lines.collect::<Vec<_>>(), &decision)
    }

    /// A filter: `type=TOPIC pattern=MATCH name=t principal=User:a host=* operation=READ permission=DENY`.
    pub(super) fn delete_acls(&mut self, args: &Args) -> String {
        let text = |key| args.keyed.get(key).map(|text| Str::copy(text));
        let value_of = |key| args.keyed.get(key).copied().unwrap_or("ANY");
        let filter = delete_acls_request::DeleteAclsFilter {
            resource_type_filter: code!(ResourceType, value_of("type")),
            resource_name_filter: text("name"),
            pattern_type_filter: code!(PatternType, value_of("pattern")),
            principal_filter: text("principal"),
            host_filter: text("host"),
            operation: code!(AclOperation, value_of("operation")),
            permission_type: code!(Permission, value_of("permission")),
        };
        let filters = vec![filter];
        let decision = self.harness.send(DeleteAclsRequest { filters }, 3);
        let response: DeleteAclsResponse = response_of(decision.clone());
        let result = &response.filter_results[0];
        let outcome = error(result.error_code, result.error_message.as_ref());
        let lines = [format!(
            "{outcome}, {} matching",
            result.matching_acls.len()
        )];
        self.decision_text(&lines, &decision)
    }

    pub(super) fn create_token(&mut self, args: &Args) -> String {
        let renewer = |name: &str| {
            let (kind, name) = name.split_once(':').unwrap();
            create_delegation_token_request::CreatableRenewers {
                principal_type: Str::copy(kind),
                principal_name: Str::copy(name),
            }
        };
        let renewers = args.list("renewers").unwrap_or_default();
        let owner = args.keyed.get("owner").map(|name| Str::copy(name));
        let request = CreateDelegationTokenRequest {
            owner_principal_type: owner.as_ref().map(|_| "User".into()),
            owner_principal_name: owner,
            renewers: renewers.into_iter().map(renewer).collect(),
            max_lifetime_ms: args.number("life").unwrap_or(-1),
        };
        let decision = self.harness.send(request, 3);
        let created: CreateDelegationTokenResponse = response_of(decision.clone());
        let mut line = error(created.error_code, None);
        if created.error_code == 0 {
            let stored = &self.harness.controller.image().security.tokens[&created.token_id];
            assert_eq!(created.issue_timestamp_ms, stored.issue_timestamp);
            assert_eq!(created.expiry_timestamp_ms, stored.expiration_timestamp);
            assert_eq!(created.max_timestamp_ms, stored.max_timestamp);
            let name = format!("@token{}", self.tokens.len());
            self.names.insert(created.token_id.to_string(), name);
            self.tokens.push(created.hmac.clone());
            line = format!(
                "{} of {}:{}, asked for by {}:{}, {} bytes of HMAC",
                created.token_id,
                created.principal_type,
                created.principal_name,
                created.token_requester_principal_type,
                created.token_requester_principal_name,
                created.hmac.len()
            );
        }
        self.decision_text(&[line], &decision)
    }

    /// `renew 0 for=1000`; the number is that of the token.
    pub(super) fn renew_token(&mut self, args: &Args) -> String {
        let request = RenewDelegationTokenRequest {
            hmac: self.hmac(args),
            renew_period_ms: args.number("for").unwrap_or(-1),
        };
        let decision = self.harness.send(request, 2);
        let renewed: RenewDelegationTokenResponse = response_of(decision.clone());
        let outcome = error(renewed.error_code, None);
        let line = format!("{outcome} {}", renewed.expiry_timestamp_ms);
        self.decision_text(&[line], &decision)
    }

    pub(super) fn expire_token(&mut self, args: &Args) -> String {
        let request = ExpireDelegationTokenRequest {
            hmac: self.hmac(args),
            expiry_time_period_ms: args.number("for").unwrap_or(-1),
        };
        let decision = self.harness.send(request, 2);
        let expired: ExpireDelegationTokenResponse = response_of(decision.clone());
        let outcome = error(expired.error_code, None);
        let line = format!("{outcome} {}", expired.expiry_timestamp_ms);
        self.decision_text(&[line], &decision)
    }

    fn hmac(&self, args: &Args) -> bytes::Bytes {
        let number: usize = args.positional[0].parse().unwrap();
        let known = self.tokens.get(number).cloned();
        known.unwrap_or_else(|| bytes::Bytes::from_static(b"no such token"))
    }
}
