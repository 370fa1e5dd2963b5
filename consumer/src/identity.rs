//! The identity by which a record is recognised.

use outbox_core::Record;
use uuid::Uuid;

/// The id under which `record` is accepted: its message's id, or, for a record that did not come
/// from an outbox, an id derived from its position
/// ([`TopicPartition::record_id`](outbox_core::TopicPartition::record_id)).
///
/// The nil UUID counts as no id. A derived id detects a record that is delivered again from the
/// same position, but not one that its producer appended twice.
pub fn record_id(record: &Record) -> Uuid {
    record.inbox_id()
}

/// Prefers the UUID in `id_header` to the record's id, and removes a nil one.
pub(crate) fn choose_id(record: &mut Record, id_header: Option<&str>) {
    let header = id_header.and_then(|name| record.headers.get(name));
    let ids = [header.and_then(|id| id.parse().ok()), record.id];
    record.id = ids.into_iter().flatten().find(|id: &Uuid| !id.is_nil());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::record;

    #[test]
    fn a_record_with_an_id_keeps_it() {
        let id = Uuid::now_v7();
        let mut record = record("t", "k", "x");
        record.id = Some(id);
        assert_eq!(record_id(&record), id);
    }

    #[test]
    fn id_header_wins_unless_it_is_empty_or_nil() {
        let (own, other, nil) = (Uuid::now_v7(), Uuid::now_v7(), Uuid::nil());
        let chosen = |id, header: String| {
            let mut record = record("t", "k", "x");
            record.id = Some(id);
            record.headers.insert("id".to_owned(), header);
            choose_id(&mut record, Some("id"));
            record.id
        };
        assert_eq!(chosen(own, other.to_string()), Some(other));
        assert_eq!(chosen(own, nil.to_string()), Some(own));
        assert_eq!(chosen(nil, String::new()), None);
    }

    #[test]
    fn a_derived_id_depends_on_the_place_alone_and_stays_the_same_for_ever() {
        let mut a = record("t", "k", "x");
        a.id = None;
        let mut b = a.clone();
        b.payload = "y".into();
        assert_eq!(record_id(&a), record_id(&b));
        assert_eq!(
            record_id(&a).to_string(),
            "9f57870d-de7c-519d-a865-43d5db299914"
        );
        b.offset = 1;
        assert_ne!(record_id(&a), record_id(&b));
        b.offset = 0;
        b.partition.partition = 1;
        assert_ne!(record_id(&a), record_id(&b));
    }
}
