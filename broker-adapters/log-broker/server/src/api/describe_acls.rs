//! DescribeAcls: lists the ACLs created through the protocol. Configured rules are omitted because,
//! like Kafka's super users, they cannot be changed this way.

use super::Call;
use super::create_acls::{LITERAL, PREFIXED, check, numbers, principal};
use crate::codec::StrBytes;
use crate::codec::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use crate::codec::messages::{DescribeAclsRequest, DescribeAclsResponse};
use crate::security::Operation;
use crate::security::acls::{Acl, EVERY};

/// The filter code that matches any value.
const ANY: i8 = 1;
/// The pattern type that selects every ACL that applies to a name.
const MATCH: i8 = 2;

/// Selects ACLs.
pub(super) struct Filter<'a> {
    pub kind: i8,
    pub name: Option<&'a str>,
    pub pattern: i8,
    pub principal: Option<&'a str>,
    pub host: Option<&'a str>,
    pub operation: i8,
    pub permission: i8,
}

impl Filter<'_> {
    pub fn matches(&self, acl: &Acl) -> bool {
        let (pattern, permission) = numbers(acl);
        let is = |wanted: i8, found: i8| wanted == ANY || wanted == found;
        let same = |wanted: Option<&str>, found: &str| wanted.is_none_or(|wanted| wanted == found);
        let named = match (self.pattern, self.name) {
            (_, None) => matches!(self.pattern, ANY | MATCH) || self.pattern == pattern,
            (MATCH, Some(name)) if acl.prefixed => name.starts_with(&*acl.name),
            (MATCH, Some(name)) => *acl.name == *name || &*acl.name == EVERY,
            (ANY | LITERAL | PREFIXED, Some(name)) => {
                is(self.pattern, pattern) && *acl.name == *name
            }
            _ => false,
        };
        named
            && is(self.kind, acl.kind)
            && is(self.operation, acl.operation)
            && is(self.permission, permission)
            && same(self.principal, &principal(acl))
            && same(self.host, &acl.host)
    }
}

pub(super) async fn handle(call: &Call<'_>, request: DescribeAclsRequest) -> DescribeAclsResponse {
    let response = DescribeAclsResponse::default();
    if let Err((error, text)) = check(call, Operation::Describe) {
        return response
            .with_error_code(error.code())
            .with_error_message(Some(StrBytes::from_string(text)));
    }
    let filter = Filter {
        kind: request.resource_type_filter,
        name: request.resource_name_filter.as_deref(),
        pattern: request.pattern_type_filter,
        principal: request.principal_filter.as_deref(),
        host: request.host_filter.as_deref(),
        operation: request.operation,
        permission: request.permission_type,
    };
    let rules = call.shared.security.rules();
    let found: Vec<&Acl> = rules
        .access
        .acls
        .iter()
        .filter(|acl| filter.matches(acl))
        .collect();
    // The ACLs are sorted by resource.
    let about = |acl: &&Acl| (acl.kind, acl.name.clone(), acl.prefixed);
    let resources = found.chunk_by(|a, b| about(a) == about(b));
    response.with_resources(resources.map(resource).collect())
}

fn resource(acls: &[&Acl]) -> DescribeAclsResource {
    let described = acls.iter().map(|acl| {
        AclDescription::default()
            .with_principal(principal(acl))
            .with_host(StrBytes::from_string(acl.host.to_string()))
            .with_operation(acl.operation)
            .with_permission_type(numbers(acl).1)
    });
    DescribeAclsResource::default()
        .with_resource_type(acls[0].kind)
        .with_resource_name(StrBytes::from_string(acls[0].name.to_string()))
        .with_pattern_type(numbers(acls[0]).0)
        .with_acls(described.collect())
}
