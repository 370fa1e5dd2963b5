//! AlterUserScramCredentials: creates, changes and deletes SCRAM users.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;

use super::Call;
use super::create_acls::note;
use super::error::{Refusal, no_permission};
use crate::codec::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use crate::codec::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use crate::codec::messages::{AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse};
use crate::codec::{ErrorCode, NO_ERROR, StrBytes};
use crate::security::{Hash, Operation, Resource, Verifier, stored_users};

/// One user's new verifiers by mechanism. `None` deletes the credential.
type Changes = Vec<(Hash, Option<Verifier>)>;

pub(super) async fn handle(
    call: &Call<'_>,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    // Each user gets one result, and is changed atomically.
    let mut users: BTreeMap<StrBytes, Result<Changes, Refusal>> = BTreeMap::new();
    let deletions = request.deletions.into_iter();
    let deletions =
        deletions.map(|gone| (gone.name, hash(gone.mechanism).map(|hash| (hash, None))));
    let made = request.upsertions.into_iter();
    let made = made.map(|made| {
        let verifier = verifier(&made);
        (made.name, verifier.map(|v| (v.hash, Some(v))))
    });
    for (name, change) in deletions.chain(made) {
        let user = users.entry(name).or_insert_with(|| Ok(Vec::new()));
        let Ok(changes) = user else {
            continue;
        };
        let refusal = match change {
            Ok((hash, _)) if changes.iter().any(|(other, _)| *other == hash) => {
                let text = "the request lists this user twice for the same mechanism".to_owned();
                (ErrorCode::DuplicateResource, text)
            }
            Ok(change) => {
                changes.push(change);
                continue;
            }
            Err(refusal) => refusal,
        };
        *user = Err(refusal);
    }
    let mut results = Vec::with_capacity(users.len());
    for (name, changes) in users {
        let altered = match changes {
            Ok(changes) => alter(call, &name, changes).await,
            Err(refusal) => Err(refusal),
        };
        let (code, text) = match altered {
            Ok(()) => (NO_ERROR, None),
            Err((error, text)) => (error.code(), Some(StrBytes::from_string(text))),
        };
        results.push(
            AlterUserScramCredentialsResult::default()
                .with_user(name)
                .with_error_code(code)
                .with_error_message(text),
        );
    }
    AlterUserScramCredentialsResponse::default().with_results(results)
}

async fn alter(call: &Call<'_>, name: &str, changes: Changes) -> Result<(), Refusal> {
    check(call, Operation::Alter)?;
    let rules = call.shared.security.rules();
    let refused = match rules.users.is_configured(name) {
        true => Some(
            "the user is defined in the broker's configuration file. Hint: change the user there",
        ),
        false => name.is_empty().then_some("the user name is empty"),
    };
    if let Some(text) = refused {
        return Err((ErrorCode::UnacceptableCredential, text.to_owned()));
    }
    let held = rules.users.get(name);
    let has = |hash: Hash| held.is_some_and(|held| held.iter().any(|v| v.hash == hash));
    if changes
        .iter()
        .any(|(hash, new)| new.is_none() && !has(*hash))
    {
        let text = "the user has no credential for this mechanism".to_owned();
        return Err((ErrorCode::ResourceNotFound, text));
    }
    let notes = changes.into_iter().map(|(hash, new)| {
        let text = new.map(|verifier| Arc::from(verifier.to_text()));
        (stored_users::key(name, hash), text)
    });
    note(call, notes.collect()).await?;
    let is_here = call.shared.security.rules().users.get(name).is_some();
    let event = match (held.is_some(), is_here) {
        (false, _) => "user_added",
        (true, true) => "user_altered",
        (true, false) => "user_removed",
    };
    tracing::info!(user = name, event, "changed a user's credentials");
    call.record(event, name, "");
    Ok(())
}

/// Checks that the client may describe or alter users, and that SASL is enabled.
pub(super) fn check(call: &Call<'_>, operation: Operation) -> Result<(), Refusal> {
    if !call.authorize(operation, Resource::Cluster) {
        let text = no_permission("access this broker's users", operation, "cluster");
        return Err((ErrorCode::ClusterAuthorizationFailed, text));
    }
    if call.shared.security.rules().users.is_empty() {
        let text = match call.shared.security.initial_principal() {
            None => {
                "this broker identifies users by certificate (common_name_is_user), so users have \
                 no passwords"
            }
            Some(_) => {
                "password authentication is disabled on this broker. Hint: add the first \
                 [[broker.user]] to its configuration file"
            }
        };
        return Err((ErrorCode::SecurityDisabled, text.to_owned()));
    }
    Ok(())
}

/// Kafka's code for a mechanism.
pub(super) fn mechanism(hash: Hash) -> i8 {
    match hash {
        Hash::Sha256 => 1,
        Hash::Sha512 => 2,
    }
}

fn hash(number: i8) -> Result<Hash, Refusal> {
    let hashes = [Hash::Sha256, Hash::Sha512].into_iter();
    let found = hashes.into_iter().find(|hash| mechanism(*hash) == number);
    found.ok_or_else(|| {
        let text = format!("unknown mechanism {number}. Hint: use SCRAM-SHA-256 or SCRAM-SHA-512");
        (ErrorCode::UnsupportedSaslMechanism, text)
    })
}

fn verifier(made: &ScramCredentialUpsertion) -> Result<Verifier, Refusal> {
    let hash = hash(made.mechanism)?;
    let refuse = |text: &str| (ErrorCode::UnacceptableCredential, text.to_owned());
    let iterations = u32::try_from(made.iterations)
        .ok()
        .and_then(NonZeroU32::new);
    let iterations = iterations.ok_or_else(|| refuse("the iteration count must be at least 1"))?;
    if made.salted_password.len() != hash.len() {
        return Err(refuse(
            "the salted password's length does not match the mechanism's hash length",
        ));
    }
    let verifier = Verifier::of_salted(hash, &made.salted_password, &made.salt, iterations);
    // Reject a verifier that could not be loaded again: one with too few iterations or no salt.
    verifier.to_text().parse().map_err(refuse)
}
