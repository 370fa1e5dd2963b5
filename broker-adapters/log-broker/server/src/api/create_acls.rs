//! CreateAcls: stores ACLs in the log, with immediate effect.

use std::sync::Arc;

use super::Call;
use super::error::{Refusal, append_error, append_text, no_permission};
use crate::codec::messages::create_acls_request::AclCreation;
use crate::codec::messages::create_acls_response::AclCreationResult;
use crate::codec::messages::{CreateAclsRequest, CreateAclsResponse};
use crate::codec::{ErrorCode, NO_ERROR, StrBytes};
use crate::security::acls::{Acl, CLUSTER_NAME, EVERY, TOPIC, TRANSACTIONAL_ID};
use crate::security::{Operation, Resource};

/// Kafka's codes for resource, pattern and permission types.
const CLUSTER: i8 = 4;
pub(super) const LITERAL: i8 = 3;
pub(super) const PREFIXED: i8 = 4;
const DENY: i8 = 2;
const ALLOW: i8 = 3;
/// The valid operation codes are `ALL..=LAST`.
const ALL: i8 = 2;
const LAST: i8 = 15;

/// The prefix of a Kafka user principal.
const USER: &str = "User:";

pub(super) async fn handle(call: &Call<'_>, request: CreateAclsRequest) -> CreateAclsResponse {
    let made = create(call, &request.creations).await;
    let results = request.creations.iter().map(|wanted| {
        let (code, text) = match made.clone().and_then(|()| read(wanted).map(drop)) {
            Ok(()) => (NO_ERROR, None),
            Err((error, text)) => (error.code(), Some(StrBytes::from_string(text))),
        };
        AclCreationResult::default()
            .with_error_code(code)
            .with_error_message(text)
    });
    CreateAclsResponse::default().with_results(results.collect())
}

/// Creates the valid ACLs and skips the others.
async fn create(call: &Call<'_>, wanted: &[AclCreation]) -> Result<(), Refusal> {
    check(call, Operation::Alter)?;
    let acls: Vec<Acl> = wanted
        .iter()
        .filter_map(|wanted| read(wanted).ok())
        .collect();
    let notes = acls.iter().map(|acl| (acl.key(), Some("".into())));
    note(call, notes.collect()).await?;
    for acl in &acls {
        tracing::info!(rule = %describe(acl), "created an ACL");
        call.record("rule_created", &describe(acl), "");
    }
    Ok(())
}

/// Checks that the client may describe or alter ACLs, and that authorization is enabled.
pub(super) fn check(call: &Call<'_>, operation: Operation) -> Result<(), Refusal> {
    if !call.authorize(operation, Resource::Cluster) {
        let text = no_permission("access this broker's ACLs", operation, "cluster");
        return Err((ErrorCode::ClusterAuthorizationFailed, text));
    }
    if call.shared.security.rules().access.open {
        let text = "authorization is disabled on this broker, so every user has all permissions. \
                    Hint: add a [[broker.allow]] rule for an administrator to its configuration \
                    file";
        return Err((ErrorCode::SecurityDisabled, text.to_owned()));
    }
    Ok(())
}

/// Stores or deletes ACLs or users in the log, and applies the result.
pub(super) async fn note(
    call: &Call<'_>,
    notes: Vec<(Arc<str>, Option<Arc<str>>)>,
) -> Result<(), Refusal> {
    let (security, log) = (&call.shared.security, &call.shared.log);
    let _turn = call.turn_to_change().await;
    let _one = security.altering.lock().await;
    if !notes.is_empty() {
        let noted = log.note(notes).await;
        noted.map_err(|error| (append_error(&error), append_text(&error)))?;
        security.renew(log);
    }
    Ok(())
}

/// Descriptions of operations, indexed by Kafka's code.
const OPERATIONS: [&str; 13] = [
    "unknown",
    "any",
    "do everything to",
    "read",
    "write",
    "create",
    "delete",
    "alter",
    "describe",
    "act for",
    "describe the configuration of",
    "alter the configuration of",
    "write idempotently to",
];
/// Names of resource types, indexed by Kafka's code.
const RESOURCES: [&str; 6] = [
    "unknown",
    "any",
    "topic",
    "group",
    "cluster",
    "transactional id",
];

/// Returns a human-readable form of an ACL.
pub(super) fn describe(acl: &Acl) -> String {
    let (word, star) = (
        if acl.allows { "allow" } else { "deny" },
        if acl.prefixed { "*" } else { "" },
    );
    let name_of = |names: &[&'static str], number: i8| {
        let position = usize::try_from(number).unwrap_or_default();
        names.get(position).copied().unwrap_or("unknown")
    };
    format!(
        "{word} user {:?} from {} to {} {} {:?}{star}",
        acl.user,
        acl.host,
        name_of(&OPERATIONS, acl.operation),
        name_of(&RESOURCES, acl.kind),
        acl.name
    )
}

fn read(wanted: &AclCreation) -> Result<Acl, Refusal> {
    let refuse = |text: &str| Err((ErrorCode::InvalidRequest, text.to_owned()));
    let (kind, name) = (wanted.resource_type, &*wanted.resource_name);
    if !(TOPIC..=TRANSACTIONAL_ID).contains(&kind) {
        return refuse("the resource type must be topic, group, transactional id or cluster");
    }
    if name.is_empty() || (kind == CLUSTER && ![CLUSTER_NAME, EVERY].contains(&name)) {
        return refuse("the resource name is empty, or names a cluster other than kafka-cluster");
    }
    // Such an ACL would match no topic, so it would silently deny nothing.
    if kind == TOPIC && name != EVERY && name.contains('*') {
        return refuse(
            "a topic name cannot contain *. Hint: to match a prefix, omit the * and use the \
             pattern type prefixed",
        );
    }
    if !matches!(wanted.resource_pattern_type, LITERAL | PREFIXED) {
        return refuse("the pattern type must be literal or prefixed");
    }
    if !matches!(wanted.permission_type, DENY | ALLOW) || !(ALL..=LAST).contains(&wanted.operation)
    {
        return refuse("an ACL must allow or deny one specific operation, or all");
    }
    let user = wanted
        .principal
        .strip_prefix(USER)
        .filter(|user| !user.is_empty());
    let Some(user) = user else {
        return refuse("the principal must be User:NAME");
    };
    let host = &*wanted.host;
    if host != EVERY && host.parse::<std::net::IpAddr>().is_err() {
        return refuse("the host must be an IP address or *");
    }
    Ok(Acl {
        kind,
        name: name.into(),
        prefixed: wanted.resource_pattern_type == PREFIXED,
        user: user.into(),
        host: host.into(),
        operation: wanted.operation,
        allows: wanted.permission_type == ALLOW,
    })
}

/// Returns an ACL's user as a Kafka principal.
pub(super) fn principal(acl: &Acl) -> StrBytes {
    StrBytes::from_string(format!("{USER}{}", acl.user))
}

/// Returns Kafka's codes for an ACL's pattern type and permission type.
pub(super) fn numbers(acl: &Acl) -> (i8, i8) {
    let pattern = if acl.prefixed { PREFIXED } else { LITERAL };
    (pattern, if acl.allows { ALLOW } else { DENY })
}
