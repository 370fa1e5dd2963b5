//! Run-length encoding of a publisher's records. Consecutive seqs cost only their ids.
//!
//! ```text
//! n u32, n × (redelivery u32, first seq i64, m u32, m × id u64)
//! ```
//! Little-endian. In a checkpoint it is Base64.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Sequence;

/// Writes sorted records.
pub(crate) fn put_runs(buf: &mut Vec<u8>, sequences: &[Sequence]) {
    let follows = |a: &Sequence, b: &Sequence| {
        a.redelivery == b.redelivery && a.seq.checked_add(1) == Some(b.seq)
    };
    let runs = || sequences.chunk_by(follows);
    buf.extend_from_slice(&(runs().count() as u32).to_le_bytes());
    for run in runs() {
        buf.extend_from_slice(&run[0].redelivery.to_le_bytes());
        buf.extend_from_slice(&run[0].seq.to_le_bytes());
        buf.extend_from_slice(&(run.len() as u32).to_le_bytes());
        for sequence in run {
            buf.extend_from_slice(&sequence.id.to_le_bytes());
        }
    }
}

/// Reads what [`put_runs`] wrote; `None` when it is truncated.
pub(crate) fn take_runs(rest: &mut &[u8]) -> Option<Vec<Sequence>> {
    let mut sequences = Vec::new();
    for _ in 0..u32::from_le_bytes(take(rest)?) {
        let redelivery = u32::from_le_bytes(take(rest)?);
        let first = i64::from_le_bytes(take(rest)?);
        for n in 0..u32::from_le_bytes(take(rest)?) {
            sequences.push(Sequence {
                seq: first.checked_add(i64::from(n))?,
                redelivery,
                id: u64::from_le_bytes(take(rest)?),
            });
        }
    }
    Some(sequences)
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (field, tail) = rest.split_first_chunk::<N>()?;
    *rest = tail;
    Some(*field)
}

/// Sorted records as one string in a checkpoint.
pub(super) struct Packed(pub Arc<Vec<Sequence>>);

impl Serialize for Packed {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut bytes = Vec::with_capacity(self.0.len() * 9);
        put_runs(&mut bytes, &self.0);
        serializer.serialize_str(&STANDARD_NO_PAD.encode(bytes))
    }
}

impl<'de> Deserialize<'de> for Packed {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let bytes = STANDARD_NO_PAD.decode(text).map_err(D::Error::custom)?;
        let mut rest = &bytes[..];
        let sequences = take_runs(&mut rest).filter(|_| rest.is_empty());
        let cut = || D::Error::custom("a publisher's record list is truncated");
        Ok(Self(Arc::new(sequences.ok_or_else(cut)?)))
    }
}
