//! Reads PEM as people save it.

use std::fmt;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};

use crate::{Unusable, der, file};

const DASHES: &str = "-----";
const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const COPY_AGAIN: &str = "Hint: copy the file again from its source";

/// The blocks of a PEM file.
///
/// The file may be UTF-8 or UTF-16, or a concatenation of both, with byte order marks and any line
/// ends. A block may be indented, or on one line with spaces or a literal `\n` for its line ends.
/// Text between blocks and lines that start with `#` are ignored. A corrupt block is an error.
pub struct Pem {
    blocks: Vec<Block>,
}

struct Block {
    /// Counts from 1.
    number: usize,
    label: String,
    body: String,
}

impl fmt::Debug for Pem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pem").finish_non_exhaustive()
    }
}

impl Pem {
    /// Reads a file of at most 32 MiB.
    ///
    /// # Errors
    /// If the file is unreadable, or [`Pem::parse`] fails.
    pub fn read(path: &Path) -> Result<Self, Unusable> {
        Self::parse(&file::read(path)?)
    }

    /// Splits the content of a file into its blocks.
    ///
    /// # Errors
    /// If the content is binary, or a block lacks its first or last line.
    pub fn parse(bytes: &[u8]) -> Result<Self, Unusable> {
        if is_binary(bytes) {
            return Err(Unusable(
                "it contains binary data, not PEM. Hint: convert DER with `openssl x509 -inform \
                 der` or `openssl pkey -inform der`, and PKCS #12 with `openssl pkcs12 -nodes`"
                    .to_owned(),
            ));
        }
        let text = plain_text(bytes);
        let mut parts = text.split(BEGIN);
        expect_no_remains(parts.next().unwrap_or_default(), 1)?;
        let mut blocks = Vec::new();
        for (part, number) in parts.zip(1..) {
            let split = part.split_once(DASHES).and_then(|(label, rest)| {
                let (body, after) = rest.split_once(&format!("{END}{label}{DASHES}"))?;
                Some((label.to_owned(), body.to_owned(), after))
            });
            let Some((label, body, after)) = split else {
                let text = format!("PEM block {number} has no matching END line. {COPY_AGAIN}");
                return Err(Unusable(text));
            };
            expect_no_remains(after, number + 1)?;
            blocks.push(Block {
                number,
                label,
                body,
            });
        }
        Ok(Self { blocks })
    }

    /// Returns the certificates in their order, without those that the file marks as distrusted.
    ///
    /// # Errors
    /// If there is none, or one is corrupt.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, Unusable> {
        let found = self.any_certificates()?;
        match found.is_empty() {
            true => Err(self.lacks("certificate")),
            false => Ok(found),
        }
    }

    pub(crate) fn any_certificates(&self) -> Result<Vec<CertificateDer<'static>>, Unusable> {
        let mut found = Vec::new();
        for block in &self.blocks {
            match block.label.as_str() {
                "CERTIFICATE" | "X509 CERTIFICATE" | "TRUSTED CERTIFICATE" => {}
                "PKCS7" | "PKCS #7 SIGNED DATA" | "CMS" => {
                    return Err(Unusable(format!(
                        "PEM block {} is a PKCS #7 bundle. Hint: convert it with `openssl pkcs7 \
                         -print_certs`",
                        block.number
                    )));
                }
                _ => continue,
            }
            let bytes = block.decode()?;
            der::public_key(&bytes).ok_or_else(|| block.corrupt())?;
            let mut elements = der::elements(&bytes);
            let certificate = elements.next().ok_or_else(|| block.corrupt())?;
            if elements.all(|settings| is_trusted_for_tls(settings.content)) {
                found.push(certificate.whole.to_vec().into());
            }
        }
        Ok(found)
    }

    /// Returns the certificates as standard PEM, for a library that takes only text.
    ///
    /// # Errors
    /// As [`Pem::certificates`].
    pub fn certificates_text(&self) -> Result<String, Unusable> {
        let all = self.certificates()?;
        Ok(all.iter().map(|der| encode("CERTIFICATE", der)).collect())
    }

    /// Returns the first private key, as OpenSSL does.
    ///
    /// # Errors
    /// If there is none, or it is encrypted or corrupt.
    pub fn private_key(&self) -> Result<PrivateKeyDer<'static>, Unusable> {
        let block = self.key_block()?;
        match block.label.as_str() {
            "PRIVATE KEY" => Ok(PrivateKeyDer::Pkcs8(block.decode()?.into())),
            "RSA PRIVATE KEY" => Ok(PrivateKeyDer::Pkcs1(block.decode()?.into())),
            "EC PRIVATE KEY" => Ok(PrivateKeyDer::Sec1(block.decode()?.into())),
            _ => Err(Unusable(
                "its private key has an unsupported format. Hint: use an RSA, ECDSA or Ed25519 \
                 key as `openssl pkey` writes it"
                    .to_owned(),
            )),
        }
    }

    /// Returns the first private key as standard PEM, for a library that takes only text.
    ///
    /// # Errors
    /// If there is none, or it is encrypted or corrupt.
    pub fn private_key_text(&self) -> Result<String, Unusable> {
        let block = self.key_block()?;
        Ok(encode(&block.label, &block.decode()?))
    }

    /// Returns the certificate revocation lists.
    ///
    /// # Errors
    /// If there is none, or one is corrupt.
    pub fn revocation_lists(&self) -> Result<Vec<CertificateRevocationListDer<'static>>, Unusable> {
        let blocks = self.blocks.iter().filter(|block| block.label == "X509 CRL");
        let lists = blocks.map(|block| block.decode().map(Into::into));
        let lists: Vec<_> = lists.collect::<Result<_, _>>()?;
        match lists.is_empty() {
            true => Err(self.lacks("revocation list")),
            false => Ok(lists),
        }
    }

    fn key_block(&self) -> Result<&Block, Unusable> {
        let block = self.blocks.iter().find(|block| block.is_key());
        let block = block.ok_or_else(|| self.lacks("private key"))?;
        if block.label.starts_with("ENCRYPTED") || block.body.contains("Proc-Type:") {
            return Err(Unusable(
                "its private key is encrypted. Hint: decrypt it with `openssl pkey -in FILE -out \
                 NEW`"
                    .to_owned(),
            ));
        }
        Ok(block)
    }

    fn lacks(&self, what: &str) -> Unusable {
        let hint = match self.blocks.first() {
            None => "use a file with a line that starts with -----BEGIN",
            Some(block) if block.is_key() => "it holds a private key, so check for swapped paths",
            Some(block) if block.label == "CERTIFICATE" => {
                "it holds a certificate, so check for swapped paths"
            }
            Some(_) => "check that the path names the right file",
        };
        Unusable(format!("it contains no PEM {what}. Hint: {hint}"))
    }
}

impl Block {
    fn is_key(&self) -> bool {
        self.label.ends_with("PRIVATE KEY")
    }

    /// A lost line leaves valid base64, so the lengths in the DER are checked too.
    fn decode(&self) -> Result<Vec<u8>, Unusable> {
        let is_data = |c: &char| !c.is_ascii_whitespace() && *c != '\\';
        let data: String = self.body.chars().filter(is_data).collect();
        let bytes = BASE64.decode(data).map_err(|_| self.corrupt())?;
        let sequences = der::elements(&bytes).filter(|element| element.tag == der::SEQUENCE);
        let length: usize = sequences.map(|element| element.whole.len()).sum();
        match length == bytes.len() && length > 0 {
            true => Ok(bytes),
            false => Err(self.corrupt()),
        }
    }

    fn corrupt(&self) -> Unusable {
        let number = self.number;
        Unusable(format!("PEM block {number} is corrupt. {COPY_AGAIN}"))
    }
}

/// Recognizes a DER certificate anywhere, and a DER key or a Java key store at the start.
fn is_binary(bytes: &[u8]) -> bool {
    let is_certificate = |bytes: &[u8]| matches!(bytes, [0x30, 0x82, _, _, 0x30, 0x81 | 0x82]);
    bytes.windows(6).any(is_certificate)
        || matches!(bytes, [0x30, 0x80..=0x82, ..] | [0x30, _, 0x02, 0x01, ..])
        || bytes.starts_with(&[0xfe, 0xed, 0xfe, 0xed])
}

/// PEM is ASCII. Dropping NUL and all other bytes therefore decodes every Unicode encoding, also
/// where it changes within a file, and removes byte order marks and no-break spaces.
fn plain_text(bytes: &[u8]) -> String {
    let ascii = bytes.iter().filter(|byte| (1..0x80).contains(*byte));
    let text: String = ascii.map(|&byte| char::from(byte)).collect();
    let text = text.replace("\\r", "\n").replace("\\n", "\n");
    let lines = text.split(['\r', '\n']).map(str::trim);
    let lines: Vec<_> = lines.filter(|line| !line.starts_with('#')).collect();
    lines.join("\n")
}

/// Rejects text between blocks that is what remains of block `number`.
fn expect_no_remains(text: &str, number: usize) -> Result<(), Unusable> {
    let is_data = |word: &str| word.len() >= 64 && word.starts_with("MI");
    let has_marker = text.contains(END) || text.contains("BEGIN CERTIFICATE");
    match has_marker || text.split_whitespace().any(is_data) {
        true => Err(Unusable(format!(
            "PEM block {number} has no intact BEGIN line. {COPY_AGAIN}"
        ))),
        false => Ok(()),
    }
}

/// Reads the settings that OpenSSL appends to a `TRUSTED CERTIFICATE`: the purposes that it is
/// trusted for, and those that it is rejected for.
fn is_trusted_for_tls(settings: &[u8]) -> bool {
    const SERVER: &[u8] = &[0x2b, 0x06, 0x01, 0x05, 0x05, 0x07, 0x03, 0x01];
    const CLIENT: &[u8] = &[0x2b, 0x06, 0x01, 0x05, 0x05, 0x07, 0x03, 0x02];
    const ANY: &[u8] = &[0x55, 0x1d, 0x25, 0x00];
    der::elements(settings).all(|list| {
        let mut purposes = der::elements(list.content);
        let has_tls = purposes.any(|purpose| [SERVER, CLIENT, ANY].contains(&purpose.content));
        match list.tag {
            der::SEQUENCE => has_tls,
            der::FIRST_OPTIONAL => !has_tls,
            _ => true,
        }
    })
}

fn encode(label: &str, der: &[u8]) -> String {
    let line = |bytes| BASE64.encode(bytes) + "\n";
    let body: String = der.chunks(48).map(line).collect();
    format!("{BEGIN}{label}{DASHES}\n{body}{END}{label}{DASHES}\n")
}
