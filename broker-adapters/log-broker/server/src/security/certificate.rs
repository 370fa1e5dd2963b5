//! Extracts the subject's common name and the validity period from an X.509 certificate.
//!
//! This module verifies nothing. TLS has already verified a client's certificate against a trusted
//! CA.

use std::ops::Range;
use std::sync::Arc;

use chrono::{DateTime, NaiveDateTime, Utc};

use super::limits::USER_BYTES_MAX;

/// DER tags.
const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const OBJECT: u8 = 0x06;
const VERSION: u8 = 0xa0;
const UTF8: u8 = 0x0c;
const PRINTABLE: u8 = 0x13;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
/// 2.5.4.3
const COMMON_NAME: &[u8] = &[0x55, 0x04, 0x03];

/// Returns the validity period of a DER certificate, or `None` if it cannot be parsed.
pub(crate) fn validity(certificate: &[u8]) -> Option<Range<DateTime<Utc>>> {
    let (validity, _) = expect(SEQUENCE, from_validity(certificate)?)?;
    let (tag, from, rest) = next(validity)?;
    let from = time(tag, from)?;
    let (tag, until, _) = next(rest)?;
    Some(from..time(tag, until)?)
}

fn time(tag: u8, time: &[u8]) -> Option<DateTime<Utc>> {
    let time = str::from_utf8(time).ok()?;
    let time = match tag {
        // Two-digit years reach up to 2049.
        UTC_TIME if time.get(..1)? < "5" => format!("20{time}"),
        UTC_TIME => format!("19{time}"),
        GENERALIZED_TIME => time.to_owned(),
        _ => return None,
    };
    let time = NaiveDateTime::parse_from_str(&time, "%Y%m%d%H%M%SZ");
    Some(time.ok()?.and_utc())
}

/// Returns the common name of a DER certificate. Returns `None` if it has none, several, or one
/// that is not a valid user name.
pub(crate) fn common_name(certificate: &[u8]) -> Option<Arc<str>> {
    let (_, _, from_subject) = next(from_validity(certificate)?)?;
    let (mut subject, _) = expect(SEQUENCE, from_subject)?;
    let mut found = None;
    while !subject.is_empty() {
        let (mut set, rest) = expect(SET, subject)?;
        subject = rest;
        while !set.is_empty() {
            let (pair, rest) = expect(SEQUENCE, set)?;
            set = rest;
            let (object, value) = expect(OBJECT, pair)?;
            if object == COMMON_NAME && found.replace(value).is_some() {
                return None;
            }
        }
    }
    let (tag, name, _) = next(found?)?;
    let name = str::from_utf8(name)
        .ok()
        .filter(|_| matches!(tag, UTF8 | PRINTABLE))?;
    let fits = (1..=USER_BYTES_MAX).contains(&name.len()) && name != "*";
    (fits && !name.contains(char::is_control)).then(|| name.into())
}

/// Returns a certificate's fields, starting at the validity period.
fn from_validity(certificate: &[u8]) -> Option<&[u8]> {
    let (certificate, _) = expect(SEQUENCE, certificate)?;
    let (mut fields, _) = expect(SEQUENCE, certificate)?;
    if let Some((_, rest)) = expect(VERSION, fields) {
        fields = rest;
    }
    // Serial number, algorithm, issuer.
    for _ in 0..3 {
        (_, _, fields) = next(fields)?;
    }
    Some(fields)
}

/// Returns the next field's value and the remaining bytes, if the field has this tag.
fn expect(tag: u8, der: &[u8]) -> Option<(&[u8], &[u8])> {
    let (found, value, rest) = next(der)?;
    (found == tag).then_some((value, rest))
}

/// Tag and value of the next field, and what follows it.
fn next(der: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (&tag, rest) = der.split_first()?;
    let (&length, mut rest) = rest.split_first()?;
    let mut bytes = usize::from(length);
    if length & 0x80 != 0 {
        let (digits, behind) = rest.split_at_checked(usize::from(length & 0x7f))?;
        rest = behind;
        bytes = 0;
        for digit in digits {
            bytes = bytes.checked_mul(256)? + usize::from(*digit);
        }
    }
    let (value, rest) = rest.split_at_checked(bytes)?;
    Some((tag, value, rest))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};

    use super::*;

    fn certificate(names: &[(DnType, &str)]) -> Vec<u8> {
        let mut params = CertificateParams::new(vec!["localhost".to_owned()]).expect("params");
        params.distinguished_name = DistinguishedName::new();
        for (kind, name) in names {
            params.distinguished_name.push(kind.clone(), *name);
        }
        let key = KeyPair::generate().expect("a key");
        params.self_signed(&key).expect("signed").der().to_vec()
    }

    #[test]
    fn the_common_name_is_found_among_the_others() {
        use DnType::{CommonName, OrganizationName};
        let long = "x".repeat(300);
        for (names, expected) in [
            (
                vec![(OrganizationName, "Shop"), (CommonName, "shop")],
                Some("shop"),
            ),
            (vec![(CommonName, "größer")], Some("größer")),
            (vec![(OrganizationName, "shop")], None),
            (vec![(CommonName, "*")], None),
            (vec![(CommonName, "a\nb")], None),
            (vec![(CommonName, &*long)], None),
        ] {
            let found = common_name(&certificate(&names));
            assert_eq!(found.as_deref(), expected, "{names:?}");
        }
    }

    #[test]
    fn until_when_it_is_valid_is_read_in_both_of_its_forms() {
        // Years from 2050 on have four digits.
        for (year, month, day) in [(1999, 12, 31), (2049, 2, 28), (2050, 1, 1)] {
            let mut params = CertificateParams::new(vec!["localhost".to_owned()]).expect("params");
            params.not_after = rcgen::date_time_ymd(year, month, day);
            let key = KeyPair::generate().expect("a key");
            let signed = params.self_signed(&key).expect("signed");
            let expected = format!("{year}-{month:02}-{day:02} 00:00:00 UTC");
            let found = validity(signed.der()).map(|valid| valid.end.to_string());
            assert_eq!(found, Some(expected));
        }
    }

    proptest! {
        #[test]
        fn no_bytes_whatever_make_a_panic(bytes in prop::collection::vec(any::<u8>(), 0..99)) {
            let _ = (common_name(&bytes), validity(&bytes));
        }

        #[test]
        fn nor_does_a_certificate_that_was_changed(at in 0_usize..300, to in any::<u8>()) {
            let mut der = certificate(&[(DnType::CommonName, "shop")]);
            let at = at % der.len();
            der[at] = to;
            let _ = (common_name(&der), validity(&der));
        }
    }
}
