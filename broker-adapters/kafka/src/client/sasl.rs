//! The SASL mechanisms: PLAIN (RFC 4616), SCRAM (RFC 5802) and OAUTHBEARER (RFC 7628).

use std::num::NonZeroU32;
use std::ops::RangeInclusive;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use proto_kafka::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
};
use ring::rand::{SystemRandom, generate};
use ring::{digest, hmac, pbkdf2};

use super::connection::Connection;
use super::{Error, describe, result, text};
use crate::oauth::OAUTHBEARER;

/// With fewer, an impostor broker could guess the password cheaply. More would keep the client
/// busy.
const ITERATIONS: RangeInclusive<u32> = 4_096..=1_000_000;

/// A user and password. It has no `Debug`, so that it cannot be logged.
#[derive(Clone)]
pub(crate) struct Login {
    /// `PLAIN`, `SCRAM-SHA-256` or `SCRAM-SHA-512`.
    pub mechanism: String,
    pub user: String,
    pub password: String,
}

/// One login. Each method returns when the broker ends the session, if it does.
pub(super) struct Exchange<'a> {
    connection: &'a mut Connection,
    lifetime: Option<Duration>,
}

impl<'a> Exchange<'a> {
    pub fn new(connection: &'a mut Connection) -> Self {
        Self {
            connection,
            lifetime: None,
        }
    }

    pub async fn with_token(mut self, token: &str) -> Result<Option<Duration>, Error> {
        self.choose(OAUTHBEARER).await?;
        let challenge = self
            .send(format!("n,,\x01auth=Bearer {token}\x01\x01"))
            .await?;
        // The broker sends a challenge only to explain a rejection.
        match challenge.is_empty() {
            true => Ok(self.lifetime),
            false => Err(self.failed(&challenge)),
        }
    }

    pub async fn with_password(mut self, login: &Login) -> Result<Option<Duration>, Error> {
        self.choose(&login.mechanism).await?;
        match Scram::of(&login.mechanism) {
            Some(scram) => self.scram(scram, login).await?,
            None => drop(
                self.send(format!("\0{}\0{}", login.user, login.password))
                    .await?,
            ),
        }
        Ok(self.lifetime)
    }

    async fn scram(&mut self, scram: Scram, login: &Login) -> Result<(), Error> {
        let nonce = generate::<[u8; 24]>(&SystemRandom::new());
        let nonce = BASE64.encode(nonce.map_err(|_| self.failed("no randomness"))?.expose());
        let user = login.user.replace('=', "=3D").replace(',', "=2C");
        let first = format!("n={user},r={nonce}");
        let challenge = self.send(format!("n,,{first}")).await?;
        let Some((proof, expected)) = scram.prove(&login.password, &nonce, &first, &challenge)
        else {
            return Err(self.failed("the broker's SCRAM challenge is invalid or too weak"));
        };
        match self.send(proof).await?.split(',').next() == Some(&expected) {
            true => Ok(()),
            false => Err(self.failed("the broker did not prove that it knows the password")),
        }
    }

    async fn choose(&mut self, mechanism: &str) -> Result<(), Error> {
        let request = SaslHandshakeRequest::default().with_mechanism(text(mechanism));
        let response = self.connection.call(1, &request).await?;
        result(response.error_code).map_err(|error| {
            let offered: Vec<&str> = response.mechanisms.iter().map(|name| &**name).collect();
            self.failed(&match &offered[..] {
                [] => format!("{error}. Hint: this port may require no login"),
                _ => format!(
                    "{error}. Hint: set sasl_mechanism to {}",
                    offered.join(" or ")
                ),
            })
        })
    }

    async fn send(&mut self, message: String) -> Result<String, Error> {
        let version = self.connection.version::<SaslAuthenticateRequest>(0..=1)?;
        let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
        let body = without_null_bytes(self.connection.send(version, &request).await?);
        let response: SaslAuthenticateResponse = self.connection.decode(version, body)?;
        result(response.error_code)
            .map_err(|error| self.failed(&describe(error, response.error_message.as_deref())))?;
        let millis = u64::try_from(response.session_lifetime_ms).ok();
        self.lifetime = millis.filter(|ms| *ms > 0).map(Duration::from_millis);
        Ok(String::from_utf8_lossy(&response.auth_bytes).into_owned())
    }

    fn failed(&self, reason: &str) -> Error {
        let address = &self.connection.address;
        Error::Unavailable(format!("{address}: SASL authentication failed: {reason}"))
    }
}

/// Makes null `auth_bytes` empty in a response of version 0 or 1. The protocol has no null there,
/// but Event Hubs can send one, and the decoder's error would hide why the login failed.
fn without_null_bytes(body: Bytes) -> Bytes {
    // The length of the error message follows the correlation ID and the error code.
    let Some(&[high, low]) = body.get(6..8) else {
        return body;
    };
    let at = 8 + usize::try_from(i16::from_be_bytes([high, low])).unwrap_or(0);
    match body.get(at..at + 4) == Some(&[0xff; 4]) {
        true => [&body[..at], &[0; 4], &body[at + 4..]].concat().into(),
        false => body,
    }
}

#[derive(Clone, Copy)]
struct Scram(pbkdf2::Algorithm, hmac::Algorithm);

impl Scram {
    fn of(mechanism: &str) -> Option<Self> {
        match mechanism {
            "SCRAM-SHA-256" => Some(Self(pbkdf2::PBKDF2_HMAC_SHA256, hmac::HMAC_SHA256)),
            "SCRAM-SHA-512" => Some(Self(pbkdf2::PBKDF2_HMAC_SHA512, hmac::HMAC_SHA512)),
            _ => None,
        }
    }

    /// Returns the client's final message, and the response that authenticates the broker.
    fn prove(
        self,
        password: &str,
        nonce: &str,
        first: &str,
        challenge: &str,
    ) -> Option<(String, String)> {
        let mut fields = challenge.split(',');
        let mut field = |name| fields.next()?.strip_prefix(name);
        let nonces = field("r=").filter(|both| both.starts_with(nonce))?;
        let salt = BASE64.decode(field("s=")?).ok()?;
        let iterations = field("i=")?.parse().ok().filter(|n| ITERATIONS.contains(n));
        let iterations = NonZeroU32::new(iterations?)?;

        let hash = self.1.digest_algorithm();
        let sign = |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(self.1, key), text.as_ref());
        let mut salted = vec![0; hash.output_len()];
        pbkdf2::derive(self.0, iterations, &salt, password.as_bytes(), &mut salted);
        let last = format!("c=biws,r={nonces}");
        let all = format!("{first},{challenge},{last}");
        let key = sign(&salted, "Client Key");
        let signature = sign(digest::digest(hash, key.as_ref()).as_ref(), &all);
        let pairs = key.as_ref().iter().zip(signature.as_ref());
        let proof = BASE64.encode(pairs.map(|(a, b)| a ^ b).collect::<Vec<_>>());
        let verifier = BASE64.encode(sign(sign(&salted, "Server Key").as_ref(), &all));
        Some((format!("{last},p={proof}"), format!("v={verifier}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weak_foreign_or_malformed_challenge_gets_no_proof() {
        let scram = Scram::of("SCRAM-SHA-512").expect("known");
        let prove = |challenge| scram.prove("secret", "own", "n=shop,r=own", challenge);
        assert!(prove("r=ownMore,s=c2FsdA==,i=4096").is_some());
        for challenge in [
            "r=ownMore,s=c2FsdA==,i=4095",
            "r=ownMore,s=c2FsdA==,i=1000001",
            "r=other,s=c2FsdA==,i=4096",
            "r=ownMore,s=?,i=4096",
            "r=ownMore",
            "",
        ] {
            assert_eq!(prove(challenge), None, "{challenge}");
        }
    }
}
