//! Keeps a follow-up from inheriting the control headers of the record that a handler runs for.
//!
//! Control headers share a map with the user's, so a copy of that map would give a follow-up its
//! parent's type, or make it a tombstone. Such a header stays only with what it describes.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use base64::engine::general_purpose::STANDARD as BASE64;
use base64::Engine;
use serde_json::Value;
use uuid::Uuid;

use crate::conventions::{KEY_ENCODING_HEADER, TOMBSTONE_HEADER, TYPE_HEADER};
use crate::{Message, Record};

/// What a control header describes.
#[derive(Clone, Copy, PartialEq)]
enum Subject {
    Payload,
    Key,
    Delivery,
}

const CONTROL_HEADERS: [(&str, Subject); 9] = [
    (TYPE_HEADER, Subject::Payload),
    (TOMBSTONE_HEADER, Subject::Payload),
    (KEY_ENCODING_HEADER, Subject::Key),
    ("outbox-key-type", Subject::Key),
    ("outbox-redelivery", Subject::Delivery),
    ("outbox-redrive", Subject::Delivery),
    ("outbox-store", Subject::Delivery),
    ("outbox-blocks-key", Subject::Delivery),
    ("outbox-occurrence", Subject::Delivery),
];

/// One call of a handler. A [`Message`] has no field for what was set on purpose, so that is here.
#[derive(Default)]
struct Call {
    records: Vec<Arc<Record>>,
    /// The arguments of [`Message::with_type`], by message.
    types: HashMap<Uuid, String>,
    /// The control headers that a setter has written, with their values.
    chosen: HashSet<(&'static str, String)>,
}

thread_local! {
    /// The call whose future this thread is polling.
    static CURRENT: RefCell<Option<Call>> = const { RefCell::new(None) };
}

/// Makes a call the current one until it is dropped, also by a panic.
struct Entered<'a>(&'a mut Option<Call>);

impl<'a> Entered<'a> {
    fn new(call: &'a mut Option<Call>) -> Self {
        CURRENT.with(|current| std::mem::swap(call, &mut current.borrow_mut()));
        Self(call)
    }
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        CURRENT.with(|current| std::mem::swap(self.0, &mut current.borrow_mut()));
    }
}

/// Runs the handler that `start` calls. What it enqueues is a follow-up of `records`.
pub fn handling<F: Future + Unpin>(
    records: Vec<Arc<Record>>,
    start: impl FnOnce() -> F,
) -> Handled<F> {
    let mut call = Some(Call {
        records,
        ..Call::default()
    });
    let entered = Entered::new(&mut call);
    let handler = start();
    drop(entered);
    Handled { call, handler }
}

/// The future of [`handling`].
pub struct Handled<F> {
    call: Option<Call>,
    handler: F,
}

impl<F: Future + Unpin> Future for Handled<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.get_mut();
        let _entered = Entered::new(&mut this.call);
        Pin::new(&mut this.handler).poll(context)
    }
}

/// Notes that a setter gives the message `id` a control header.
pub(crate) fn choose(id: Uuid, name: &'static str, value: &str) {
    CURRENT.with(|current| {
        if let Some(call) = &mut *current.borrow_mut() {
            call.chosen.insert((name, value.to_owned()));
            if name == TYPE_HEADER {
                call.types.insert(id, value.to_owned());
            }
        }
    });
}

/// Removes what `message` has inherited. It does nothing outside a handler.
pub(crate) fn disinherit(message: &mut Message) {
    CURRENT.with(|current| {
        if let Some(call) = &*current.borrow() {
            call.disinherit(message);
        }
    });
}

impl Call {
    fn disinherit(&self, message: &mut Message) {
        let is_inherited = |&(name, subject): &(&'static str, Subject)| {
            let value = match message.headers.get(name) {
                Some(value) if !self.chosen.contains(&(name, value.clone())) => value,
                _ => return false,
            };
            let parents = self.records.iter();
            let mut parents = parents.filter(|record| record.headers.get(name) == Some(value));
            // These two have setters, which may have run in another task.
            let may_be_chosen = name == TYPE_HEADER || name == KEY_ENCODING_HEADER;
            let has_own = name == TYPE_HEADER && self.types.contains_key(&message.id);
            (parents.clone()).any(|record| !may_be_chosen || has_copied(message, record, name))
                && (has_own || !parents.any(|record| has_same(subject, message, record)))
        };
        let inherited: Vec<_> = CONTROL_HEADERS.into_iter().filter(is_inherited).collect();
        for (name, _) in inherited {
            message.headers.remove(name);
            if let Some(own) = self.types.get(&message.id).filter(|_| name == TYPE_HEADER) {
                message.headers.insert(name.to_owned(), own.clone());
            }
        }
    }
}

/// Returns whether `message` shares another header than `name` with `record`, if that has any.
fn has_copied(message: &Message, record: &Record, name: &str) -> bool {
    let mut others = record.headers.iter().filter(|(other, _)| *other != name);
    record.headers.len() == 1
        || others.any(|(name, value)| message.headers.get(name) == Some(value))
}

fn has_same(subject: Subject, message: &Message, record: &Record) -> bool {
    let json = |payload: &[u8]| serde_json::from_slice::<Value>(payload).ok();
    match (subject, &message.key, &record.key) {
        (Subject::Payload, ..) if message.payload == record.payload => true,
        (Subject::Payload, ..) => {
            json(&message.payload).is_some_and(|own| json(&record.payload) == Some(own))
        }
        (Subject::Key, Some(own), Some(key)) => match message.headers.get(KEY_ENCODING_HEADER) {
            Some(_) => BASE64.decode(own).is_ok_and(|own| own == *key),
            None => own.as_bytes() == key,
        },
        _ => false,
    }
}
