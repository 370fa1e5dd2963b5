//! Entry points that give the fuzz targets access to private decoders.

use bytes::Bytes;

use crate::api::{APIS, reads};
use crate::codec::{read_assignment, read_publication, read_published, read_subscription};

/// Decodes a request from one byte of API key, one byte of version, and the body.
pub fn request(data: &[u8]) {
    let [key, version, body @ ..] = data else {
        return;
    };
    let (key, version) = (i16::from(*key), i16::from(*version));
    let body = Bytes::copy_from_slice(body);
    if let Some(api) = APIS.iter().find(|api| api.key as i16 == key) {
        reads(*api, version.clamp(api.min, api.max), &body);
    }
    let _ = read_subscription(body.clone());
    let _ = read_assignment(body);
}

/// Decodes the publication field of a Produce request and of its response.
pub fn publication(data: &[u8]) {
    let field = Bytes::copy_from_slice(data);
    let _ = read_publication(field.clone());
    let _ = read_published(field);
}
