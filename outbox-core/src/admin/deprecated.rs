//! Names from earlier releases that the project itself no longer uses.
#![allow(deprecated)]

use std::ops::Deref;

use ref_cast::RefCast;
use serde::Serializer;
use serde::ser::SerializeMap;

use crate::admin::DestinationStatus;
use crate::broker::{Outcome, Stopped};
use crate::health::LeadReport;

/// The former name of [`Stopped`].
#[deprecated(note = "use `Stopped`")]
#[doc(hidden)]
pub type PublishError = Stopped;

/// Where the broker stored a message. Convert it to an [`Outcome`] with `into()`.
#[deprecated(note = "use `Outcome::Sent { duplicate }`")]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Receipt {
    /// The partition, queue or stream. The relay ignores it.
    pub partition: Option<i32>,
    /// The offset, sequence number or delivery tag. The relay ignores it.
    pub offset: Option<i64>,
    /// The broker already had the message and did not store it again.
    pub duplicate: bool,
}

impl From<Receipt> for Outcome {
    fn from(receipt: Receipt) -> Self {
        Self::Sent {
            duplicate: receipt.duplicate,
        }
    }
}

/// Keeps `status.seqs_per_second` readable on a [`DestinationStatus`], through [`Deref`].
///
/// A real field would break programs that build a `DestinationStatus` from all its fields.
#[derive(Debug, RefCast)]
#[repr(transparent)]
#[non_exhaustive]
pub struct FormerStatusFields {
    /// The former name of [`LeadReport::sent_per_second`]; 0 when no relay reports one.
    #[deprecated(note = "use `lead.sent_per_second`")]
    pub seqs_per_second: f64,
}

#[doc(hidden)]
impl Deref for DestinationStatus {
    type Target = FormerStatusFields;

    fn deref(&self) -> &FormerStatusFields {
        FormerStatusFields::ref_cast(rate(self.lead.as_ref()))
    }
}

fn rate(lead: Option<&LeadReport>) -> &f64 {
    lead.map_or(&0.0, |lead| &lead.sent_per_second)
}

/// Writes a destination's `lead`, and its rate once more as `seqs_per_second`.
pub(crate) fn lead_and_rate<S: Serializer>(
    lead: &Option<LeadReport>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let mut fields = serializer.serialize_map(Some(2))?;
    fields.serialize_entry("lead", lead)?;
    fields.serialize_entry("seqs_per_second", rate(lead.as_ref()))?;
    fields.end()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seqs_per_second_is_the_rate_of_the_leader_in_rust_and_json() {
        let lead = LeadReport {
            state: crate::health::LeadState::Running,
            sent_per_second: 12.5,
        };
        for (lead, rate) in [(None, 0.0), (Some(lead), 12.5)] {
            let status = DestinationStatus {
                lead: lead.clone(),
                ..DestinationStatus::default()
            };
            assert_eq!(status.seqs_per_second, rate);
            let json = serde_json::to_value(&status).expect("JSON");
            assert_eq!(json["seqs_per_second"], rate);
            assert_eq!(json.get("lead"), Some(&serde_json::json!(lead)));
        }
    }

    #[test]
    fn former_names_convert_to_the_current_types() {
        let receipt = Receipt {
            duplicate: true,
            ..Receipt::default()
        };
        assert_eq!(Outcome::from(receipt), Outcome::Sent { duplicate: true });
        let outage = PublishError::Outage("disk full".to_owned());
        assert_eq!(outage, Stopped::Outage("disk full".to_owned()));
    }
}
