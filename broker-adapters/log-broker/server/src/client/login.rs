//! The client's side of SCRAM. It also checks that the broker knows the password.

use std::num::NonZeroU32;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::connection::Connection;
use super::error::ClientError;
use super::options::ClientLogin;
use crate::codec::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use crate::codec::{NO_ERROR, StrBytes};
use crate::security::limits::{ITERATIONS_MAX, ITERATIONS_MIN};
use crate::security::{Hash, is_same, nonce};

const NO_PASSWORDS: &str = "the broker has no users with passwords: it requires no login, or \
                            identifies clients by certificate. Hint: connect without a user";

pub(super) async fn log_in(
    connection: &mut Connection,
    credentials: &ClientLogin,
    hash: Hash,
) -> Result<(), ClientError> {
    let mechanism = StrBytes::from_static_str(hash.mechanism());
    let request = SaslHandshakeRequest::default().with_mechanism(mechanism);
    let shaken = connection.call(1, &request).await?;
    let (address, user) = (connection.address.clone(), credentials.user.clone());
    let refused = |reason: String| ClientError::Login {
        address: address.clone(),
        user: user.clone(),
        reason,
    };
    if shaken.error_code != NO_ERROR {
        return Err(refused(match shaken.mechanisms.is_empty() {
            true => NO_PASSWORDS.to_owned(),
            false => format!("the broker does not offer {}", hash.mechanism()),
        }));
    }
    let nonce = nonce().map_err(|error| refused(error.to_string()))?;
    let name = credentials.user.replace('=', "=3D").replace(',', "=2C");
    let bare = format!("n={name},r={nonce}");
    let challenge = send(connection, format!("n,,{bare}"), &refused).await?;
    let proof = prove(hash, &credentials.password, &nonce, &bare, &challenge);
    let (last, expected) = proof.map_err(|reason| refused(reason.to_owned()))?;
    let answer = send(connection, last, &refused).await?;
    match is_same(answer.as_bytes(), expected.as_bytes()) {
        true => Ok(()),
        false => Err(refused(
            "the broker failed to prove that it knows the password".to_owned(),
        )),
    }
}

async fn send(
    connection: &mut Connection,
    message: String,
    refused: impl Fn(String) -> ClientError,
) -> Result<String, ClientError> {
    let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into_bytes().into());
    let answer = connection.call(1, &request).await?;
    if answer.error_code != NO_ERROR {
        let reported = answer.error_message.as_deref().unwrap_or("refused");
        return Err(refused(reported.to_owned()));
    }
    String::from_utf8(answer.auth_bytes.to_vec())
        .map_err(|_| refused("the broker's SASL message is not valid UTF-8".to_owned()))
}

/// Returns the client-final message and the expected server-final message.
fn prove(
    hash: Hash,
    password: &str,
    nonce: &str,
    bare: &str,
    challenge: &str,
) -> Result<(String, String), &'static str> {
    const ODD: &str = "the broker's challenge is malformed";
    let mut fields = challenge.split(',');
    let mut field = |name: &str| fields.next().and_then(|f| f.strip_prefix(name)).ok_or(ODD);
    let (both, salt, iterations) = (field("r=")?, field("s=")?, field("i=")?);
    if !both.starts_with(nonce) || both.len() == nonce.len() {
        return Err("the broker's challenge does not match this client's nonce");
    }
    let salt = STANDARD.decode(salt).map_err(|_| ODD)?;
    let iterations: NonZeroU32 = iterations.parse().map_err(|_| ODD)?;
    // A fake broker could otherwise get a proof that is cheap to brute-force, or keep this client
    // busy hashing.
    if !(ITERATIONS_MIN..=ITERATIONS_MAX).contains(&iterations) {
        return Err("the broker requires fewer than 4096 or more than 1000000 hash iterations");
    }
    let salted = hash.salted(password.as_bytes(), &salt, iterations);
    let client_key = hash.hmac(&salted, b"Client Key");
    let unproved = format!("c=biws,r={both}");
    let signed = format!("{bare},{challenge},{unproved}");
    let signature = hash.hmac(&hash.digest(&client_key), signed.as_bytes());
    let proof: Vec<u8> = client_key
        .iter()
        .zip(&signature)
        .map(|(a, b)| a ^ b)
        .collect();
    let own = hash.hmac(&hash.hmac(&salted, b"Server Key"), signed.as_bytes());
    let last = format!("{unproved},p={}", STANDARD.encode(proof));
    Ok((last, format!("v={}", STANDARD.encode(own))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proof_that_is_cheap_to_guess_from_is_not_given() {
        let prove = |iterations: u32| {
            let challenge = format!("r=ab,s=c2FsdA==,i={iterations}");
            prove(Hash::Sha256, "secret", "a", "n=shop,r=a", &challenge)
        };
        assert!(prove(ITERATIONS_MIN.get()).is_ok());
        assert!(prove(ITERATIONS_MIN.get() - 1).is_err());
        assert!(prove(ITERATIONS_MAX.get() + 1).is_err());
    }
}
