//! Texts that a server keeps in its log, by key.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::weight;
use crate::base::error::AppendError;
use crate::limits::{NOTE_BYTES_MAX, NOTES_BYTES_MAX};

/// All notes.
#[derive(Debug, Default)]
pub(crate) struct Notes {
    texts: BTreeMap<Arc<str>, Arc<str>>,
    /// Their size in a checkpoint.
    bytes: usize,
}

impl Notes {
    /// The notes whose keys start with `prefix`.
    pub fn iter(&self, prefix: &str) -> impl Iterator<Item = (&Arc<str>, &Arc<str>)> {
        let from = self.texts.range::<str, _>((
            std::ops::Bound::Included(prefix),
            std::ops::Bound::Unbounded,
        ));
        from.take_while(move |(key, _)| key.starts_with(prefix))
    }

    /// Replaces one, or removes it.
    pub fn set(&mut self, key: &Arc<str>, text: Option<&Arc<str>>) {
        if let Some(old) = self.texts.remove(key) {
            self.bytes -= weight::note(key, &old);
        }
        if let Some(text) = text {
            self.bytes += weight::note(key, text);
            self.texts.insert(key.clone(), text.clone());
        }
    }

    /// Whether there is room for one.
    pub fn check(&self, key: &str, text: Option<&Arc<str>>) -> Result<(), AppendError> {
        let Some(text) = text else {
            return Ok(());
        };
        let held = self.texts.get(key).map_or(0, |old| weight::note(key, old));
        let wanted = weight::note(key, text);
        let fits = self.bytes - held + wanted <= NOTES_BYTES_MAX || wanted <= held;
        if wanted <= NOTE_BYTES_MAX && fits {
            return Ok(());
        }
        Err(AppendError::Invalid(format!(
            "a metadata entry of {wanted} bytes does not fit: the limits are {NOTE_BYTES_MAX} per \
             entry and {NOTES_BYTES_MAX} in total, of which {} are used",
            self.bytes
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_take_no_more_than_they_may_and_give_back_what_they_took() {
        let mut notes = Notes::default();
        let text: Arc<str> = "x".repeat(NOTE_BYTES_MAX / 2).into();
        let key = |n: usize| Arc::<str>::from(format!("a/{n}"));
        let mut held = 0;
        while notes.check(&key(held), Some(&text)).is_ok() {
            notes.set(&key(held), Some(&text));
            held += 1;
        }
        assert!(held > NOTES_BYTES_MAX / NOTE_BYTES_MAX, "{held}");
        notes
            .check(&key(0), Some(&text))
            .expect("in the place of the old one");
        notes.check("b", None).expect("a removal");
        assert_eq!(
            (notes.iter("a/").count(), notes.iter("b").count()),
            (held, 0)
        );
        (0..held).for_each(|n| notes.set(&key(n), None));
        assert_eq!(notes.bytes, 0);
        let long: Arc<str> = "x".repeat(NOTE_BYTES_MAX).into();
        assert!(notes.check("b", Some(&long)).is_err());
    }
}
