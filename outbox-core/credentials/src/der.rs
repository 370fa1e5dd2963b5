//! Finds elements in DER. It validates nothing but their lengths.

pub(crate) const SEQUENCE: u8 = 0x30;
/// `[0]`
pub(crate) const FIRST_OPTIONAL: u8 = 0xa0;

pub(crate) struct Element<'a> {
    pub tag: u8,
    /// With its tag and length.
    pub whole: &'a [u8],
    pub content: &'a [u8],
}

/// Returns the elements of `bytes`, up to the first one that is incomplete.
pub(crate) fn elements(mut bytes: &[u8]) -> impl Iterator<Item = Element<'_>> {
    std::iter::from_fn(move || {
        let (&[tag, first], mut rest) = bytes.split_first_chunk()?;
        let mut length = usize::from(first);
        if first >= 0x80 {
            let (digits, after) = rest.split_at_checked(usize::from(first & 0x7f))?;
            let append = |sum: usize, digit: &u8| Some(sum.checked_mul(256)? + usize::from(*digit));
            (length, rest) = (digits.iter().try_fold(0, append)?, after);
        }
        let (content, rest) = rest.split_at_checked(length)?;
        let whole = &bytes[..bytes.len() - rest.len()];
        bytes = rest;
        Some(Element {
            tag,
            whole,
            content,
        })
    })
}

/// Returns the `SubjectPublicKeyInfo` of a certificate of any X.509 version.
pub(crate) fn public_key(certificate: &[u8]) -> Option<&[u8]> {
    let signed = elements(elements(certificate).next()?.content).next()?;
    let mut fields = elements(signed.content).skip_while(|field| field.tag == FIRST_OPTIONAL);
    // It follows the serial number, the algorithm, the issuer, the validity and the subject.
    Some(fields.nth(5)?.whole)
}
