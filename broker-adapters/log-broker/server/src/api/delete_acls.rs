//! DeleteAcls: deletes the ACLs that match a filter.

use super::Call;
use super::create_acls::{check, describe, note, numbers, principal};
use super::describe_acls::Filter;
use super::error::Refusal;
use crate::codec::StrBytes;
use crate::codec::messages::delete_acls_request::DeleteAclsFilter;
use crate::codec::messages::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use crate::codec::messages::{DeleteAclsRequest, DeleteAclsResponse};
use crate::security::Operation;
use crate::security::acls::Acl;

pub(super) async fn handle(call: &Call<'_>, request: DeleteAclsRequest) -> DeleteAclsResponse {
    let mut results = Vec::with_capacity(request.filters.len());
    for filter in &request.filters {
        let result = DeleteAclsFilterResult::default();
        results.push(match delete(call, filter).await {
            Ok(gone) => result.with_matching_acls(gone.iter().map(matching_acl).collect()),
            Err((error, text)) => result
                .with_error_code(error.code())
                .with_error_message(Some(StrBytes::from_string(text))),
        });
    }
    DeleteAclsResponse::default().with_filter_results(results)
}

async fn delete(call: &Call<'_>, filter: &DeleteAclsFilter) -> Result<Vec<Acl>, Refusal> {
    check(call, Operation::Alter)?;
    let filter = Filter {
        kind: filter.resource_type_filter,
        name: filter.resource_name_filter.as_deref(),
        pattern: filter.pattern_type_filter,
        principal: filter.principal_filter.as_deref(),
        host: filter.host_filter.as_deref(),
        operation: filter.operation,
        permission: filter.permission_type,
    };
    let rules = call.shared.security.rules();
    let found = rules.access.acls.iter().filter(|acl| filter.matches(acl));
    let found: Vec<Acl> = found.cloned().collect();
    note(call, found.iter().map(|acl| (acl.key(), None)).collect()).await?;
    for acl in &found {
        tracing::info!(rule = %describe(acl), "deleted an ACL");
        call.record("rule_deleted", &describe(acl), "");
    }
    Ok(found)
}

fn matching_acl(acl: &Acl) -> DeleteAclsMatchingAcl {
    let (pattern, permission) = numbers(acl);
    DeleteAclsMatchingAcl::default()
        .with_resource_type(acl.kind)
        .with_resource_name(StrBytes::from_string(acl.name.to_string()))
        .with_pattern_type(pattern)
        .with_principal(principal(acl))
        .with_host(StrBytes::from_string(acl.host.to_string()))
        .with_operation(acl.operation)
        .with_permission_type(permission)
}
