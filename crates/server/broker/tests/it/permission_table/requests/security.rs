//! The requests for quotas, credentials and ACLs.

use milena_protocol::*;

use super::super::{Node, PermissionTable};

pub fn probe_all<N: Node>(table: &mut PermissionTable<'_, N>) {
    table.probe(
        "",
        1,
        &request_with!(DescribeClientQuotasRequest { strict: false }),
    );
    let user = request_with!(alter_client_quotas_request::EntityData {
        entity_type: "user".into(),
        entity_name: Some("u".into()),
    });
    let entry = request_with!(alter_client_quotas_request::EntryData { entity: vec![user] });
    let request = request_with!(AlterClientQuotasRequest {
        entries: vec![entry],
        validate_only: true,
    });
    table.probe("", 1, &request);
    let user =
        request_with!(describe_user_scram_credentials_request::UserName { name: "u".into() });
    table.probe(
        "",
        0,
        &request_with!(DescribeUserScramCredentialsRequest {
            users: Some(vec![user])
        }),
    );
    let deletion = request_with!(
        alter_user_scram_credentials_request::ScramCredentialDeletion {
            name: "u".into(),
            mechanism: 1,
        }
    );
    table.probe(
        "",
        0,
        &request_with!(AlterUserScramCredentialsRequest {
            deletions: vec![deletion]
        }),
    );
    probe_acls(table);
}

fn probe_acls<N: Node>(table: &mut PermissionTable<'_, N>) {
    let match_any = 1;
    let request = request_with!(DescribeAclsRequest {
        resource_type_filter: 2,
        resource_name_filter: Some("none".into()),
        pattern_type_filter: match_any,
        principal_filter: None,
        host_filter: None,
        operation: match_any,
        permission_type: match_any,
    });
    table.probe("", 3, &request);
    let creation = create_acls_request::AclCreation {
        resource_type: 2,
        resource_name: "none".into(),
        resource_pattern_type: 3,
        principal: "User:none".into(),
        host: "*".into(),
        operation: 3,
        permission_type: 3,
    };
    table.probe(
        "",
        3,
        &request_with!(CreateAclsRequest {
            creations: vec![creation]
        }),
    );
    let filter = delete_acls_request::DeleteAclsFilter {
        resource_type_filter: 2,
        resource_name_filter: Some("none".into()),
        pattern_type_filter: match_any,
        principal_filter: None,
        host_filter: None,
        operation: match_any,
        permission_type: match_any,
    };
    table.probe(
        "",
        3,
        &request_with!(DeleteAclsRequest {
            filters: vec![filter]
        }),
    );
}
