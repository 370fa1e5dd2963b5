//! SaslAuthenticate: one message of the SASL exchange.

use super::Call;
use crate::audit::Event;
use crate::codec::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use crate::codec::{ErrorCode, StrBytes};
use crate::security::{LoginError, Principal, Step};
use crate::slots::Full;

pub(super) async fn handle(
    call: &Call<'_>,
    request: SaslAuthenticateRequest,
) -> SaslAuthenticateResponse {
    let session = call.session;
    let login = session.take_login();
    let (message, ip) = (request.auth_bytes, session.peer.ip());
    let (security, known) = (&call.shared.security, &call.shared.known);
    let (login, step) = security.step(login, message, ip, known).await;
    session.put_login(login);
    match step {
        Ok(Step::Continue(message)) => {
            SaslAuthenticateResponse::default().with_auth_bytes(message.into())
        }
        Ok(Step::Done(user, message)) => {
            match session.authenticate_as(Principal::User(user.clone())) {
                Ok(()) => {
                    tracing::debug!(peer = %session.peer, user = &*user, "logged in");
                    call.record_repeated("logged_in", "");
                    SaslAuthenticateResponse::default().with_auth_bytes(message.into())
                }
                Err(Full { limit }) => refused(call, &LoginError::TooManyConnections(limit)),
            }
        }
        Err(error) => refused(call, &error),
    }
}

fn refused(call: &Call<'_>, error: &LoginError) -> SaslAuthenticateResponse {
    match error {
        LoginError::TooManyFailed(_) => call.session.hang_up(),
        _ => call.session.login_failed(),
    }
    let detail = match error {
        // Not counted as a failure, because clients fall back to another mechanism.
        LoginError::OtherMechanism(_) => {
            "the user has no password for this mechanism, but for another one".to_owned()
        }
        _ => {
            call.shared.meters.failed_logins.increment(1);
            error.to_string()
        }
    };
    let rules = call.shared.security.rules();
    // Never log unknown user names or SASL messages: people type passwords into the wrong field.
    let known = match error {
        LoginError::Wrong(user)
        | LoginError::OtherMechanism(user)
        | LoginError::TooManyFailed(user)
            if rules.users.get(user).is_some() =>
        {
            &**user
        }
        _ => "",
    };
    let user = (!known.is_empty()).then_some(known);
    tracing::warn!(peer = %call.session.peer, user, error = detail, "login failed");
    call.shared.audit.record_repeated(&Event {
        user: known,
        peer: call.session.peer,
        event: "login_failed",
        on: "",
        detail: &detail,
    });
    let code = match error {
        LoginError::State => ErrorCode::IllegalSaslState,
        _ => ErrorCode::SaslAuthenticationFailed,
    };
    SaslAuthenticateResponse::default()
        .with_error_code(code.code())
        .with_error_message(Some(StrBytes::from_string(format!(
            "login failed: {error}"
        ))))
}
