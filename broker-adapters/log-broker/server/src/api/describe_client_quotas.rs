//! DescribeClientQuotas: lists user quotas.

use std::sync::Arc;

use super::Call;
use super::error::no_permission;
use crate::codec::messages::describe_client_quotas_request::ComponentData;
use crate::codec::messages::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use crate::codec::messages::{DescribeClientQuotasRequest, DescribeClientQuotasResponse};
use crate::codec::{ErrorCode, StrBytes};
use crate::quotas::Quota;
use crate::security::{Operation, Resource};

/// The only supported quota entity type.
pub(super) const USER: &str = "user";

/// The values of `match_type`.
const EXACTLY: i8 = 0;
const ALL_OTHERS: i8 = 1;
const ANY: i8 = 2;

/// An accessor for one field of a quota.
type Part = fn(&mut Quota) -> &mut Option<f64>;

/// The quota fields with their Kafka names.
pub(super) const PARTS: [(&str, Part); 4] = [
    ("producer_byte_rate", |q| &mut q.producer_byte_rate),
    ("consumer_byte_rate", |q| &mut q.consumer_byte_rate),
    ("request_percentage", |q| &mut q.request_percentage),
    ("controller_mutation_rate", |q| {
        &mut q.controller_mutation_rate
    }),
];

pub(super) async fn handle(
    call: &Call<'_>,
    request: DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    let response = DescribeClientQuotasResponse::default();
    if !call.authorize(Operation::DescribeConfigs, Resource::Cluster) {
        let text = no_permission("describe quotas", Operation::DescribeConfigs, "cluster");
        return response
            .with_error_code(ErrorCode::ClusterAuthorizationFailed.code())
            .with_error_message(Some(StrBytes::from_string(text)))
            .with_entries(None);
    }
    let quotas = call.shared.quotas.list().into_iter();
    let wanted = quotas.filter(|(user, _)| is_wanted(&request.components, user.as_ref()));
    let entries = wanted.map(|(user, quota)| {
        let entity = EntityData::default()
            .with_entity_type(StrBytes::from_static_str(USER))
            .with_entity_name(user.map(|user| StrBytes::from_string(user.to_string())));
        EntryData::default()
            .with_entity(vec![entity])
            .with_values(values(quota))
    });
    response.with_entries(Some(entries.collect()))
}

/// Whether a quota matches every filter component. Entity types other than user never match.
fn is_wanted(components: &[ComponentData], user: Option<&Arc<str>>) -> bool {
    components.iter().all(|component| {
        let name = component._match.as_deref();
        let fits = match component.match_type {
            EXACTLY => user.is_some() && user.map(|user| &**user) == name,
            ALL_OTHERS => user.is_none(),
            ANY => true,
            _ => false,
        };
        &*component.entity_type == USER && fits
    })
}

fn values(mut quota: Quota) -> Vec<ValueData> {
    let parts = PARTS.iter().filter_map(|(name, part)| {
        let value = (*part(&mut quota))?;
        let name = StrBytes::from_static_str(name);
        Some(ValueData::default().with_key(name).with_value(value))
    });
    parts.collect()
}
