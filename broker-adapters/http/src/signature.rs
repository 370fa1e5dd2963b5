//! Signatures by Standard Webhooks (<https://www.standardwebhooks.com>), version 1.0.0.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::hmac;

/// Fewest bytes of a secret, by the standard.
const KEY_BYTES_MIN: usize = 24;

/// Signs with every secret that there is, so that one can be replaced while receivers still know
/// the other.
#[derive(Clone)]
pub struct Signer {
    keys: Vec<hmac::Key>,
}

impl Signer {
    /// The secrets in `text`, in the order of their signatures. The error does not repeat them.
    pub fn new(text: &str) -> Result<Self, String> {
        let key = |secret: &str| {
            let bytes = BASE64.decode(secret.strip_prefix("whsec_")?).ok()?;
            (bytes.len() >= KEY_BYTES_MIN).then(|| hmac::Key::new(hmac::HMAC_SHA256, &bytes))
        };
        let keys: Option<_> = text.split_whitespace().map(key).collect();
        let expected = format!("whsec_ and at least {KEY_BYTES_MIN} random bytes in base64");
        let wrong =
            || format!("secret: expected {expected}. Hint: separate multiple secrets with spaces");
        Ok(Self {
            keys: keys.ok_or_else(wrong)?,
        })
    }

    /// The value of `webhook-signature`; `None` without a secret. `timestamp` is in seconds.
    pub fn sign(&self, id: &str, timestamp: i64, body: &[u8]) -> Option<String> {
        let sign = |key| {
            let mut signed = hmac::Context::with_key(key);
            signed.update(format!("{id}.{timestamp}.").as_bytes());
            signed.update(body);
            format!("v1,{}", BASE64.encode(signed.sign()))
        };
        let signatures: Vec<_> = self.keys.iter().map(sign).collect();
        (!signatures.is_empty()).then(|| signatures.join(" "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// From the tests of the standard's own libraries.
    const SECRET: &str = "whsec_C2FVsBQIhrscChlQIMV+b5sSYspob7oD";
    const SIGNATURE: &str = "v1,tZ1I4/hDygAJgO5TYxiSd6Sd0kDW6hPenDe+bTa3Kkw=";

    fn sign(secrets: &str) -> Option<String> {
        let body = br#"{"email":"test@example.com","username":"test_user"}"#;
        let signer = Signer::new(secrets).expect("secrets");
        signer.sign("msg_27UH4WbU6Z5A5EzD8u03UvzRbpk", 1_649_367_553, body)
    }

    #[test]
    fn a_signature_is_what_the_standard_says() {
        assert_eq!(sign(SECRET).as_deref(), Some(SIGNATURE));
        assert_eq!(sign(""), None);
    }

    #[test]
    fn the_newest_secret_signs_first_and_the_old_one_too() {
        let new = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
        let both = sign(&format!("{new} {SECRET}")).expect("signed");
        let first = sign(new).expect("signed");
        assert_eq!(both, format!("{first} {SIGNATURE}"));
    }

    #[test]
    fn a_secret_that_is_none_is_refused_and_not_shown() {
        for wrong in [
            "hush",
            "whsec_hush",
            "whsec_aHVzaA==",
            "whsk_C2FVsBQIhrscChlQIMV+b5sSYspob7oD",
        ] {
            let Err(error) = Signer::new(wrong) else {
                panic!("{wrong} is no secret");
            };
            assert!(
                !error.contains("hush") && error.contains("whsec_"),
                "{error}"
            );
        }
    }
}
