//! AlterClientQuotas: changes user quotas durably, with immediate effect.

use std::sync::Arc;

use super::Call;
use super::describe_client_quotas::{PARTS, USER};
use super::error::{Refusal, append_error, append_text, no_permission};
use crate::codec::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use crate::codec::messages::alter_client_quotas_response as answer;
use crate::codec::messages::{AlterClientQuotasRequest, AlterClientQuotasResponse};
use crate::codec::{ErrorCode, NO_ERROR, StrBytes};
use crate::quotas::Quota;
use crate::security::{Operation, Resource};

pub(super) async fn handle(
    call: &Call<'_>,
    request: AlterClientQuotasRequest,
) -> AlterClientQuotasResponse {
    let mut entries = Vec::with_capacity(request.entries.len());
    for entry in request.entries {
        let (code, text) = match alter(call, &entry, request.validate_only).await {
            Ok(()) => (NO_ERROR, None),
            Err((error, text)) => (error.code(), Some(StrBytes::from_string(text))),
        };
        let entity = entry.entity.into_iter().map(|entity| {
            answer::EntityData::default()
                .with_entity_type(entity.entity_type)
                .with_entity_name(entity.entity_name)
        });
        entries.push(
            answer::EntryData::default()
                .with_error_code(code)
                .with_error_message(text)
                .with_entity(entity.collect()),
        );
    }
    AlterClientQuotasResponse::default().with_entries(entries)
}

async fn alter(call: &Call<'_>, entry: &EntryData, validate_only: bool) -> Result<(), Refusal> {
    if !call.authorize(Operation::AlterConfigs, Resource::Cluster) {
        let text = no_permission("change quotas", Operation::AlterConfigs, "cluster");
        return Err((ErrorCode::ClusterAuthorizationFailed, text));
    }
    let user = user(&entry.entity)?;
    // Validate on an empty quota first, so that the change is all or nothing.
    change(&mut Quota::default(), &entry.ops)?;
    if validate_only {
        return Ok(());
    }
    let (quotas, log) = (&call.shared.quotas, &call.shared.log);
    let _turn = call.turn_to_change().await;
    let changed = quotas.alter(log, user.clone(), |quota| {
        let _ = change(quota, &entry.ops);
    });
    changed
        .await
        .map_err(|error| (append_error(&error), append_text(&error)))?;
    tracing::info!(user = user.as_deref(), "changed a quota");
    let describe_op = |op: &OpData| match op.remove {
        true => format!("no {}", &*op.key),
        false => format!("{}={}", &*op.key, op.value),
    };
    let detail: Vec<String> = entry.ops.iter().map(describe_op).collect();
    let of = user.as_deref().unwrap_or("all others");
    call.record("quota_altered", of, &detail.join(", "));
    Ok(())
}

/// Returns the quota's user, or `None` for the default quota.
fn user(entity: &[EntityData]) -> Result<Option<Arc<str>>, Refusal> {
    let refuse = |text: &str| Err((ErrorCode::InvalidRequest, text.to_owned()));
    match entity {
        [one] if &*one.entity_type == USER => match one.entity_name.as_deref() {
            Some("") => refuse("the user name is empty"),
            name => Ok(name.map(Arc::from)),
        },
        _ => refuse("only user quotas are supported, not client id, IP address or combined quotas"),
    }
}

fn change(quota: &mut Quota, ops: &[OpData]) -> Result<(), Refusal> {
    let refuse = |text: String| Err((ErrorCode::InvalidRequest, text));
    for op in ops {
        let part = PARTS.iter().find(|(name, _)| *name == &*op.key);
        let Some((name, part)) = part else {
            let names = PARTS.map(|(name, _)| name).join(", ");
            return refuse(format!("unknown quota {:?}. Hint: use {names}", &*op.key));
        };
        let is_rate = op.value > 0.0 && op.value.is_finite();
        if !(op.remove || is_rate) {
            return refuse(format!(
                "{name} is {}, but must be greater than 0",
                op.value
            ));
        }
        *part(quota) = (!op.remove).then_some(op.value);
    }
    Ok(())
}
