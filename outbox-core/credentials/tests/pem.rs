//! Files as people save them give the same certificates and keys, or an error without content.

use std::path::Path;

use outbox_credentials::{Pem, directory_certificates, identity, read_text, shown};
use rcgen::{CertifiedKey, KeyPair, generate_simple_self_signed};

type Save = fn(&str) -> Vec<u8>;

fn issued() -> CertifiedKey<KeyPair> {
    generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate")
}

fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(unit).collect()
}

fn error(text: impl AsRef<[u8]>) -> String {
    let certificates = Pem::parse(text.as_ref()).and_then(|pem| pem.certificates());
    certificates.expect_err("rejected").to_string()
}

const SAVED: [Save; 13] = [
    |text| text.into(),
    |text| format!("\u{feff}{text}").into(),
    |text| text.replace('\n', "\r\n").into(),
    |text| text.replace('\n', "\r").into(),
    |text| text.trim_end().into(),
    |text| utf16(&format!("\u{feff}{text}"), u16::to_le_bytes),
    |text| utf16(text, u16::to_be_bytes),
    |text| format!("  {}", text.replace('\n', " \n\t\u{a0}")).into(),
    |text| text.replace('\n', " ").into(),
    |text| text.replace('\n', "").into(),
    |text| format!("{text:?}").into(),
    |text| text.replace('\n', "\\\\r\\\\n").replace('/', "\\/").into(),
    |text| format!("Bag Attributes\nsubject=CN = Müller\n{text}").into(),
];

#[test]
fn any_concatenation_of_saved_forms_gives_every_certificate_and_the_key() {
    let (first, second) = (issued(), issued());
    for (n, one) in SAVED.iter().enumerate() {
        for other in SAVED {
            let key = first.signing_key.serialize_pem();
            let file = [one(&first.cert.pem()), other(&second.cert.pem()), one(&key)];
            let pem = Pem::parse(&file.concat()).expect("PEM");
            let expected = [first.cert.der().clone(), second.cert.der().clone()];
            assert_eq!(pem.certificates().expect("both"), expected, "form {n}");
            let text = first.cert.pem() + &second.cert.pem();
            assert_eq!(pem.certificates_text(), Ok(text));
            let found = pem.private_key().expect("a key");
            assert_eq!(found.secret_der(), first.signing_key.serialize_der());
            assert_eq!(pem.private_key_text(), Ok(key));
        }
    }
}

#[test]
fn no_part_of_a_bundle_is_dropped_silently() {
    let (good, other) = (issued().cert.pem(), issued().cert);
    let text = other.pem();
    let without = |line: usize| {
        let mut lines: Vec<_> = text.split_inclusive('\n').collect();
        lines.remove(line);
        lines.concat()
    };
    for (second, cause) in [
        (without(0), "block 2 has no intact BEGIN"),
        (without(3), "block 2 is corrupt"),
        (text[..200].to_owned(), "block 2 has no matching END"),
        (text.replace("-----", "–"), "block 2 has no intact BEGIN"),
        (text.replacen("MI", "M?", 1), "block 2 is corrupt"),
        (text.replace("CERTIFICATE", "PKCS7"), "openssl pkcs7"),
    ] {
        let error = error(format!("{good}{second}{good}"));
        assert!(error.contains(cause), "{error}");
    }
    assert!(error([good.as_bytes(), other.der()].concat()).contains("-inform der"));

    let disabled: String = text.lines().map(|line| format!("# {line}\n")).collect();
    let pem = Pem::parse((disabled + &good).as_bytes()).expect("PEM");
    assert_eq!(pem.certificates_text(), Ok(good));
}

#[test]
fn unusable_key_is_explained_without_its_content() {
    let (own, other) = (issued(), issued());
    let key = own.signing_key.serialize_pem();
    assert!(error(&key).contains("swapped paths"));
    for (text, cause) in [
        (key.replace("PRIVATE", "ENCRYPTED PRIVATE"), "is encrypted"),
        (
            key.replacen('\n', "\nProc-Type: 4,ENCRYPTED\n", 1),
            "is encrypted",
        ),
        (key.replacen("KEY-----\n", "KEY\\n", 1), "no matching END"),
        (key.replacen('\n', "\n!", 1), "is corrupt"),
        (own.cert.pem(), "no PEM private key"),
    ] {
        let found = Pem::parse(text.as_bytes()).and_then(|pem| pem.private_key());
        let error = found.expect_err(cause).to_string();
        assert!(error.contains(cause) && error.len() < 100, "{error}");
    }
    let key = Pem::parse(key.as_bytes()).and_then(|pem| pem.private_key());
    let key = key.expect("a key");
    identity(vec![own.cert.der().clone()], &key).expect("a pair");
    let error = identity(vec![other.cert.der().clone()], &key).expect_err("no pair");
    assert!(error.to_string().contains("does not match"));
}

#[test]
fn content_in_place_of_a_path_is_not_shown() {
    let key = issued().signing_key.serialize_pem();
    let body = key.lines().nth(1).expect("a line");
    for content in [
        &key,
        body,
        r#"{"type": "service_account"}"#,
        "eyJhbGciOi.x.y",
    ] {
        assert!(shown(Path::new(content)).starts_with("(not shown"));
    }
    for path in ["ca.pem", "/run/secrets/MySQL/key", "My keys/client key.pem"] {
        assert_eq!(shown(Path::new(path)), path);
    }
}

#[test]
fn files_are_decoded_and_limited() {
    let (directory, certificate) = (tempfile::tempdir().expect("a directory"), issued().cert);
    let write = |name: &str, bytes: &[u8]| {
        let path = directory.path().join(name);
        std::fs::write(&path, bytes).expect("written");
        path
    };
    let text = write("text", &utf16("\u{feff}pay₹100", u16::to_le_bytes));
    assert_eq!(read_text(&text).as_deref(), Ok("pay₹100"));
    write(
        "ca.pem",
        format!("\u{feff}{}", certificate.pem()).as_bytes(),
    );
    let found = directory_certificates(directory.path());
    assert_eq!(found, Ok(vec![certificate.der().clone()]));
    let endless = Pem::read(Path::new("/dev/zero")).expect_err("too large");
    assert!(endless.to_string().contains("larger than 32 MiB"));
}
