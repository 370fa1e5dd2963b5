//! Names from earlier releases that the project itself no longer uses.
#![allow(deprecated)]

use crate::{Outcome, Stopped};

/// The former name of [`Stopped`].
#[deprecated(note = "use `Stopped`")]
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

#[cfg(test)]
mod tests {
    use super::*;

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
