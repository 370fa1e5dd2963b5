//! Admin requests about publishers. Kafka has no such API, so the request and its response travel
//! in a tagged field of DescribeCluster. Other brokers omit the field from their response.
//!
//! ```text
//! request   i16: 0 list
//!                1 release, 2 forget: publisher (i16 length, UTF-8)
//! response  i16: the error's code, 0 for none; error text
//!           n i32, n × (publisher, owner (empty: none), epoch i64)
//! ```
//! Everything is big-endian, as in the rest of the request.

use bytes::{BufMut, Bytes, BytesMut};

use super::read::Fields;
use super::{CodecError, NO_ERROR};

/// The tag of both fields.
pub(crate) const PUBLISHERS: i32 = 10_001;

/// An admin request about publishers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PublishersRequest {
    /// List the publishers.
    List,
    /// Clear the publisher's epoch fence and owner.
    Release(String),
    /// Delete the publisher.
    Forget(String),
}

/// The response to such a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PublishersResponse {
    pub error_code: i16,
    pub error_message: String,
    pub publishers: Vec<PublisherListed>,
}

/// One publisher.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PublisherListed {
    pub publisher: String,
    pub owner: Option<String>,
    pub epoch: i64,
}

impl PublishersRequest {
    pub fn write(&self) -> Bytes {
        let (kind, publisher) = match self {
            Self::List => (0, None),
            Self::Release(publisher) => (1, Some(publisher)),
            Self::Forget(publisher) => (2, Some(publisher)),
        };
        let mut out = BytesMut::new();
        out.put_i16(kind);
        publisher
            .into_iter()
            .for_each(|text| put_text(&mut out, text));
        out.freeze()
    }

    pub fn read(field: Bytes) -> Result<Self, CodecError> {
        let mut fields = fields(field);
        match fields.i16("publisher operation")? {
            0 => Ok(Self::List),
            1 => Ok(Self::Release(text(&mut fields)?)),
            2 => Ok(Self::Forget(text(&mut fields)?)),
            other => Err(CodecError::Field {
                field: "publisher operation",
                value: i64::from(other),
            }),
        }
    }
}

impl PublishersResponse {
    pub fn refused(error_code: i16, error_message: String) -> Self {
        Self {
            error_code,
            error_message,
            publishers: Vec::new(),
        }
    }

    pub fn listed(publishers: Vec<PublisherListed>) -> Self {
        Self {
            error_code: NO_ERROR,
            error_message: String::new(),
            publishers,
        }
    }

    pub fn write(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_i16(self.error_code);
        put_text(&mut out, &self.error_message);
        out.put_i32(self.publishers.len() as i32);
        for listed in &self.publishers {
            put_text(&mut out, &listed.publisher);
            put_text(&mut out, listed.owner.as_deref().unwrap_or_default());
            out.put_i64(listed.epoch);
        }
        out.freeze()
    }

    pub fn read(field: Bytes) -> Result<Self, CodecError> {
        /// The smallest entry: two empty strings and the epoch.
        const LEAST: usize = 12;
        let mut fields = fields(field);
        let (error_code, error_message) = (fields.i16("error")?, text(&mut fields)?);
        let count = fields.count(LEAST, "number of publishers")?;
        let mut publishers = Vec::with_capacity(count);
        for _ in 0..count {
            publishers.push(PublisherListed {
                publisher: text(&mut fields)?,
                owner: Some(text(&mut fields)?).filter(|owner| !owner.is_empty()),
                epoch: fields.i64("epoch")?,
            });
        }
        Ok(Self {
            error_code,
            error_message,
            publishers,
        })
    }
}

fn fields(rest: Bytes) -> Fields {
    Fields {
        rest,
        flexible: false,
    }
}

fn text(fields: &mut Fields) -> Result<String, CodecError> {
    let text = fields.text("publisher text field")?;
    Ok(text.map(|text| text.to_string()).unwrap_or_default())
}

fn put_text(out: &mut BytesMut, text: &str) {
    let text = &text[..text.floor_char_boundary(i16::MAX as usize)];
    out.put_i16(text.len() as i16);
    out.put_slice(text.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn questions_and_answers_come_out_as_they_went_in_and_no_prefix_is_taken_for_whole() {
        for question in [
            PublishersRequest::List,
            PublishersRequest::Release("a/b".to_owned()),
            PublishersRequest::Forget("a/b".to_owned()),
        ] {
            let field = question.write();
            assert_eq!(
                PublishersRequest::read(field.clone()).expect("reads"),
                question
            );
            for cut in 0..field.len() {
                PublishersRequest::read(field.slice(..cut)).expect_err("a prefix");
            }
        }
        let listed = |owner: Option<&str>| PublisherListed {
            publisher: "a/b".to_owned(),
            owner: owner.map(str::to_owned),
            epoch: 7,
        };
        let answer = PublishersResponse {
            error_code: 3,
            error_message: "why".to_owned(),
            publishers: vec![listed(None), listed(Some("shop"))],
        };
        let field = answer.write();
        assert_eq!(
            PublishersResponse::read(field.clone()).expect("reads"),
            answer
        );
        for cut in 0..field.len() {
            PublishersResponse::read(field.slice(..cut)).expect_err("a prefix");
        }
    }
}
