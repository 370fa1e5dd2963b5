//! DescribeUserScramCredentials: lists SCRAM users and their iteration counts.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use super::Call;
use super::alter_user_scram_credentials::{check, mechanism};
use super::dedup::counted;
use crate::codec::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use crate::codec::messages::{
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
};
use crate::codec::{ErrorCode, StrBytes};
use crate::security::{Operation, Verifier};

pub(super) async fn handle(
    call: &Call<'_>,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let response = DescribeUserScramCredentialsResponse::default();
    if let Err((error, text)) = check(call, Operation::Describe) {
        let text = StrBytes::from_string(text);
        // Clients expect a result for each user that they requested.
        let mut named = HashSet::new();
        let users = request.users.into_iter().flatten();
        let users = users.filter(|user| named.insert(user.name.clone()));
        let results = users.map(|user| {
            DescribeUserScramCredentialsResult::default()
                .with_user(user.name)
                .with_error_code(error.code())
                .with_error_message(Some(text.clone()))
        });
        return response
            .with_results(results.collect())
            .with_error_code(error.code())
            .with_error_message(Some(text));
    }
    let rules = call.shared.security.rules();
    let users = &rules.users;
    let named = request.users.filter(|named| !named.is_empty());
    let times = counted(named.iter().flatten().map(|user| user.name.clone()));
    let wanted: BTreeSet<Arc<str>> = match &named {
        None => users.names(),
        Some(named) => named.iter().map(|user| (*user.name).into()).collect(),
    };
    let results = wanted.into_iter().map(|name| {
        let result = DescribeUserScramCredentialsResult::default()
            .with_user(StrBytes::from_string(name.to_string()));
        let twice = times.get(&result.user).is_some_and(|times| *times > 1);
        match users.get(&name) {
            _ if twice => result.with_error_code(ErrorCode::DuplicateResource.code()),
            None => result.with_error_code(ErrorCode::ResourceNotFound.code()),
            Some(held) => result.with_credential_infos(held.iter().map(info).collect()),
        }
    });
    response.with_results(results.collect())
}

fn info(verifier: &Verifier) -> CredentialInfo {
    CredentialInfo::default()
        .with_mechanism(mechanism(verifier.hash))
        .with_iterations(verifier.iterations.get() as i32)
}
