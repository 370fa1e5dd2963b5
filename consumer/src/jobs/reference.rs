//! The 96 hex digits that name one delivery: its id, its copy and its lane.

use outbox_core::{Record, delivery_reference};
use uuid::Uuid;

const PART: usize = 32;

/// Returns the reference of `record`, which `consumer` knows by `id`.
pub(crate) fn reference(consumer: &str, id: Uuid, record: &Record) -> String {
    let key = record.key.as_deref();
    delivery_reference(consumer, id, key, &record.payload, &record.headers)
}

pub(crate) fn id_of(reference: &str) -> Uuid {
    let id = reference.get(..PART).and_then(|id| id.parse().ok());
    id.unwrap_or_default()
}

pub(crate) fn lane_of(reference: &str) -> u128 {
    let digits = reference.get(2 * PART..).unwrap_or_default();
    u128::from_str_radix(digits, 16).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use outbox_core::Headers;

    use super::*;

    #[derive(serde::Deserialize)]
    struct Case {
        name: String,
        consumer: String,
        id: Uuid,
        key_base64: Option<String>,
        payload_base64: String,
        headers: Headers,
        reference: String,
    }

    #[test]
    fn references_match_the_shared_vectors() {
        let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR"));
        let text = std::fs::read(path.join("../clients/conformance/vectors/references.json"));
        let cases: Vec<Case> = serde_json::from_slice(&text.expect("read")).expect("JSON");
        assert!(!cases.is_empty());
        let bytes = |text: String| STANDARD.decode(text).expect("base64").into();
        for case in cases {
            let record = Record {
                key: case.key_base64.map(bytes),
                payload: bytes(case.payload_base64),
                headers: case.headers,
                ..crate::testing::record("orders", "", "")
            };
            let found = reference(&case.consumer, case.id, &record);
            assert_eq!(found, case.reference, "{}", case.name);
            assert_eq!(id_of(&found), case.id);
        }
    }
}
