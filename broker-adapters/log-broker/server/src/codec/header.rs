//! Request headers.

use bytes::Bytes;

use super::read::Fields;
use super::{CodecError, StrBytes};
use crate::limits::CLIENT_ID_BYTES_MAX;

/// The header of a request.
#[derive(Debug)]
pub(crate) struct RequestHeader {
    pub api_key: i16,
    pub version: i16,
    pub correlation_id: i32,
    /// The client id, truncated to [`CLIENT_ID_BYTES_MAX`].
    pub client_id: Option<StrBytes>,
}

/// A request parsed as far as the header fields that are the same in every version.
pub(crate) struct OpenedRequest {
    pub api_key: i16,
    pub version: i16,
    pub correlation_id: i32,
    fields: Fields,
}

impl RequestHeader {
    /// Reads the version-independent header fields.
    pub fn open(frame: Bytes) -> Result<OpenedRequest, CodecError> {
        let mut fields = Fields {
            rest: frame,
            // The client id has a two-byte length, even in flexible versions.
            flexible: false,
        };
        Ok(OpenedRequest {
            api_key: fields.i16("API key")?,
            version: fields.i16("API version")?,
            correlation_id: fields.i32("correlation id")?,
            fields,
        })
    }
}

impl OpenedRequest {
    /// Reads the rest of the header, and returns it with the body.
    pub fn finish(mut self, header_version: i16) -> Result<(RequestHeader, Bytes), CodecError> {
        let client_id = self.fields.text("client id")?;
        self.fields.flexible = header_version >= 2;
        self.fields.tags()?;
        let head = RequestHeader {
            api_key: self.api_key,
            version: self.version,
            correlation_id: self.correlation_id,
            // Copied, because a slice would pin the whole request buffer while the request waits.
            client_id: client_id.map(|id| {
                let end = id.floor_char_boundary(CLIENT_ID_BYTES_MAX);
                StrBytes::from_string(id[..end].to_owned())
            }),
        };
        Ok((head, self.fields.rest))
    }
}
