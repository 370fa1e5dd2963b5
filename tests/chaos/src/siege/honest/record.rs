//! A self-verifying record, whose reader can detect any change.

/// A record's producer, sequence number and time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record {
    /// Number of the producer.
    pub producer: u32,
    /// From 0 on, without a gap.
    pub number: u64,
    /// µs since the honest users began.
    pub at: u64,
}

const HEAD: usize = 20;

impl Record {
    /// Returns the header, and 80 to 552 bytes that are derived from it.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(HEAD + 552);
        bytes.extend(self.producer.to_be_bytes());
        bytes.extend(self.number.to_be_bytes());
        bytes.extend(self.at.to_be_bytes());
        let mut next = self.number ^ self.at.rotate_left(32) ^ u64::from(self.producer);
        for _ in 0..10 + self.number % 60 {
            // Knuth's generator: each word depends on the whole head.
            next = next
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            bytes.extend(next.to_be_bytes());
        }
        bytes
    }

    /// The record, if it is exactly as one was written.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (producer, rest) = bytes.split_first_chunk()?;
        let (number, rest) = rest.split_first_chunk()?;
        let (at, _) = rest.split_first_chunk()?;
        let record = Self {
            producer: u32::from_be_bytes(*producer),
            number: u64::from_be_bytes(*number),
            at: u64::from_be_bytes(*at),
        };
        (record.encode() == bytes).then_some(record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_known_again_and_any_change_is_noticed() {
        let record = Record {
            producer: 1,
            number: 77,
            at: 123_456,
        };
        let bytes = record.encode();
        assert_eq!(Record::decode(&bytes), Some(record));
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert_eq!(Record::decode(&changed), None, "byte {at}");
        }
        assert_eq!(Record::decode(&bytes[1..]), None);
        assert_eq!(Record::decode(&bytes[..bytes.len() - 1]), None);
    }
}
