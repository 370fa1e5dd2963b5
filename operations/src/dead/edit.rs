//! Edits dead or retrying messages, and sends them again. The committed messages do not change.

use std::str::FromStr;

use outbox_core::limits::PAYLOAD_BYTES_CEILING;
use outbox_core::{Admin, Edit, Headers, MessageDetail, Seq};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use super::detail::Tally;
use super::filter::{Messages, picked, sampled};
use super::numbers::{has_wrapper, unwrapped, wrapped};
use super::patch::{Step, difference, patch};
use crate::repair::Content;
use crate::text::payload;
use crate::{Error, OnProgress, Stage};

/// The most messages that one transaction edits.
const BATCH_MESSAGES: usize = 1_000;
/// The approximate limit on payload bytes in one transaction.
const BATCH_BYTES: usize = 8 * 1024 * 1024;
/// Messages are read in parts that can have this many bytes of payload.
pub(super) const READ_BYTES: usize = 100 << 20;

/// The editable form of a message.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Document {
    /// As `outbox dead show` shows it.
    pub payload: Value,
    /// All headers.
    pub headers: Headers,
}

/// The result of an edit, or its preview.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct EditReport {
    /// The destination.
    pub destination: String,
    /// Always `edit`.
    pub action: &'static str,
    /// How many were edited, and are sent again.
    pub messages: u64,
    /// How many were skipped, because an earlier edit still waits for the relay.
    pub waiting: u64,
    /// What the first of them became.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub example: Option<Document>,
    /// Nothing was edited.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

/// A JSON Patch (RFC 6902) of a [`Document`]. Parse it from its JSON text.
#[derive(Clone, Debug)]
pub struct Patch {
    steps: Vec<Step>,
    /// It does not apply to a message with this header.
    barring_header: Option<String>,
}

impl FromStr for Patch {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        serde_json::from_str(wrapped(text.as_bytes()).as_deref().unwrap_or(text))
            .map(Self::new)
            .map_err(Error::InvalidPatch)
    }
}

impl Patch {
    fn new(steps: Vec<Step>) -> Self {
        Self {
            steps,
            barring_header: None,
        }
    }

    /// Makes the patch fail, before its first step, for a message that has the header `name`.
    pub fn bar_header(&mut self, name: &str) {
        self.barring_header = Some(name.to_owned());
    }

    /// Returns every JSON Pointer that the patch reads or writes.
    pub fn pointers(&self) -> impl Iterator<Item = &str> {
        self.steps.iter().flat_map(Step::pointers)
    }

    /// Returns whether it has no steps.
    pub fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    pub(super) fn steps(&self) -> &[Step] {
        &self.steps
    }
}

/// A patch that applies to every selected message and has not been stored yet.
#[derive(Debug)]
pub struct EditPlan {
    messages: Vec<Named>,
    patch: Patch,
    preview: EditReport,
    tally: Tally,
}

/// A message's id, and its seq if that is known.
type Named = (Uuid, Option<Seq>);

/// Returns the ids that `messages` selects at `destination`.
pub async fn select(
    admin: &dyn Admin,
    destination: &str,
    messages: &Messages,
) -> Result<Vec<Uuid>, Error> {
    match messages {
        Messages::Ids(ids) => Ok(ids.clone()),
        Messages::Matching(filter) => Ok(picked(admin, destination, filter, |row| row.id).await?.0),
    }
}

/// Plans to patch `messages`. Messages with an edit that the relay has not sent yet are skipped,
/// so repeating an interrupted edit does not patch them twice.
///
/// # Errors
/// [`Error::Uneditable`] if the patch does not apply to one of them, and
/// [`Error::NothingToEdit`] if none is selected.
pub async fn plan(
    admin: &dyn Admin,
    destination: &str,
    messages: &Messages,
    patch: Patch,
    progress: OnProgress<'_>,
) -> Result<EditPlan, Error> {
    let (all, tally): (Vec<Named>, _) = match messages {
        Messages::Ids(ids) => {
            let named = ids.iter().map(|&id| (id, None)).collect();
            (named, sampled(admin, destination, messages).await?)
        }
        Messages::Matching(filter) => {
            picked(admin, destination, filter, |row| (row.id, Some(row.seq))).await?
        }
    };
    let (mut named, mut preview, mut done) = (Vec::new(), EditReport::new(destination, 0), 0);
    for part in all.chunks(READ_BYTES / payload_max(admin).await) {
        for message in read(admin, part).await? {
            let mut edits = message.edits.iter();
            if edits.any(|edited| edited.destination == destination && edited.waits) {
                preview.waiting += 1;
            } else if is_editable(&message, destination) {
                let edited = patched(&message, destination, &patch)?;
                preview.example.get_or_insert(edited);
                named.push((message.id, Some(message.seq)));
            }
            done += 1;
            progress(Stage::Checking.at(done, all.len() as u64));
        }
    }
    preview.messages = named.len() as u64;
    preview.dry_run = true;
    Ok(EditPlan {
        messages: named,
        patch,
        preview: preview.unless_empty()?,
        tally,
    })
}

/// Reads messages by seq where possible, because a search for an id may read the message table.
async fn read(admin: &dyn Admin, named: &[Named]) -> Result<Vec<MessageDetail>, Error> {
    let seqs: Option<Vec<Seq>> = named.iter().map(|(_, seq)| *seq).collect();
    if let Some((store, seqs)) = admin.inspect().zip(seqs) {
        let stored = store.messages(&seqs, u32::MAX).await?;
        return Ok(stored.into_iter().map(|message| message.detail).collect());
    }
    let mut messages = Vec::new();
    for (id, _) in named {
        messages.push(message(admin, *id).await?);
    }
    Ok(messages)
}

pub(super) fn is_editable(message: &MessageDetail, destination: &str) -> bool {
    let state = super::state_at(message, destination);
    matches!(state, "dead" | "expired" | "retrying")
}

/// Returns the store's payload limit. A role from before the limit cannot read it, and gets the
/// default.
pub(super) async fn payload_max(admin: &dyn Admin) -> usize {
    let limit = admin.payload_limit().await;
    limit.unwrap_or(outbox_core::limits::PAYLOAD_BYTES_MAX)
}

impl EditPlan {
    /// Returns what would be edited.
    pub fn preview(&self) -> &EditReport {
        &self.preview
    }

    /// Edits and resends the messages that are still dead or retrying, one transaction per batch.
    pub async fn execute(
        self,
        admin: &dyn Admin,
        progress: OnProgress<'_>,
    ) -> Result<EditReport, Error> {
        let audited = self.tally.audited(admin, Some(&self.patch));
        let admin = audited.as_deref().unwrap_or(admin);
        let destination = &self.preview.destination;
        let (mut messages, mut batch, mut bytes) = (0, Vec::new(), 0);
        let (total, mut done) = (self.messages.len() as u64, 0);
        for part in self.messages.chunks(READ_BYTES / payload_max(admin).await) {
            for message in read(admin, part).await? {
                let edit = patched(&message, destination, &self.patch)?.into_edit(&message);
                bytes += edit.payload.len();
                batch.push(edit);
                if batch.len() == BATCH_MESSAGES || bytes > BATCH_BYTES {
                    messages += admin.edit(destination, &std::mem::take(&mut batch)).await?;
                    bytes = 0;
                }
                done += 1;
                progress(Stage::Editing.at(done, total));
            }
        }
        if !batch.is_empty() {
            messages += admin.edit(destination, &batch).await?;
        }
        let report = EditReport {
            messages,
            dry_run: false,
            ..self.preview
        };
        report.unless_empty()
    }
}

/// One message, opened for editing by hand.
#[derive(Debug)]
pub struct Draft {
    destination: String,
    message: MessageDetail,
    document: Document,
}

impl Draft {
    /// Opens the message `id` as `destination` would receive it now.
    pub async fn open(admin: &dyn Admin, destination: &str, id: Uuid) -> Result<Self, Error> {
        let message = message(admin, id).await?;
        Ok(Self {
            destination: destination.to_owned(),
            document: Document::of(&message, destination)?,
            message,
        })
    }

    /// Returns the payload and headers before the edit.
    pub fn document(&self) -> &Document {
        &self.document
    }

    /// Stores `edited` and resends the message.
    ///
    /// # Errors
    /// [`Error::Uneditable`] if nothing changed, and [`Error::NothingToEdit`] if the message is
    /// neither dead nor retrying.
    pub async fn save(self, admin: &dyn Admin, edited: Document) -> Result<EditReport, Error> {
        if edited == self.document {
            return Err(cannot(self.message.id, "nothing was changed"));
        }
        let one = Messages::Ids(vec![self.message.id]);
        let tally = sampled(admin, &self.destination, &one).await?;
        let audited = tally.audited(admin, Some(&self.document.patch_to(&edited)));
        let admin = audited.as_deref().unwrap_or(admin);
        let edits = [edited.into_edit(&self.message)];
        let messages = admin.edit(&self.destination, &edits).await?;
        EditReport::new(&self.destination, messages).unless_empty()
    }
}

impl EditReport {
    fn new(destination: &str, messages: u64) -> Self {
        Self {
            destination: destination.to_owned(),
            action: "edit",
            messages,
            waiting: 0,
            example: None,
            dry_run: false,
        }
    }

    fn unless_empty(self) -> Result<Self, Error> {
        match self.messages + self.waiting {
            0 => Err(Error::NothingToEdit {
                destination: self.destination,
            }),
            _ => Ok(self),
        }
    }
}

async fn message(admin: &dyn Admin, id: Uuid) -> Result<MessageDetail, Error> {
    let message = admin.message(id).await?;
    message.ok_or_else(|| cannot(id, "it does not exist, or is past its retention"))
}

fn cannot(id: Uuid, problem: &str) -> Error {
    let problem = problem.to_owned();
    Error::Uneditable { id, problem }
}

impl Document {
    fn patch_to(&self, edited: &Self) -> Patch {
        let (before, after) = (serde_json::json!(self), serde_json::json!(edited));
        Patch::new(difference("", &before, &after))
    }

    fn into_edit(self, message: &MessageDetail) -> Edit {
        Edit {
            seq: message.seq,
            payload: bytes_of(&self.payload, &message.payload).into(),
            headers: self.headers,
        }
    }

    /// Returns the content that the destination would receive now.
    fn of(message: &MessageDetail, destination: &str) -> Result<Self, Error> {
        let mut edits = message.edits.iter();
        let edited = edits.find(|edited| edited.destination == destination);
        let (bytes, headers) = match edited {
            Some(edited) => (&edited.payload, &edited.headers),
            None => (&message.payload, &message.headers),
        };
        Self::read(message.id, bytes, headers)
    }

    fn read(id: Uuid, bytes: &[u8], headers: &Headers) -> Result<Self, Error> {
        if has_wrapper(&payload(bytes)) {
            let text = "its payload has an object {\"$number\": …}, which an edit would turn into a \
                        number. Hint: enqueue a corrected message, and discard this one";
            return Err(cannot(id, text));
        }
        let exact = wrapped(bytes);
        Ok(Self {
            payload: payload(exact.as_deref().map_or(bytes, str::as_bytes)),
            headers: headers.clone(),
        })
    }
}

fn patched(message: &MessageDetail, destination: &str, patch: &Patch) -> Result<Document, Error> {
    patch_document(message.id, Document::of(message, destination)?, patch)
}

/// Applies `patch` to the content of the message `id`, and checks the result against the limits.
pub(crate) fn apply(id: Uuid, before: &Content, patch: &Patch) -> Result<Content, Error> {
    apply_within(id, before, patch, PAYLOAD_BYTES_CEILING)
}

/// Like [`apply`], for a store whose payload limit is `payload_max`.
pub(super) fn apply_within(
    id: Uuid,
    before: &Content,
    patch: &Patch,
    payload_max: usize,
) -> Result<Content, Error> {
    let document = Document::read(id, &before.payload, &before.headers)?;
    let after = patch_document(id, document, patch)?;
    let edit = Edit {
        seq: 0,
        payload: bytes_of(&after.payload, &before.payload).into(),
        headers: after.headers,
    };
    edit.validate_within(payload_max)
        .map_err(|e| cannot(id, &e.to_string()))?;
    Ok(Content::new(&edit.payload, &edit.headers))
}

fn patch_document(id: Uuid, before: Document, change: &Patch) -> Result<Document, Error> {
    if let Some(name) = &change.barring_header
        && before.headers.contains_key(name)
    {
        return Err(cannot(id, &format!("it has the header {name}")));
    }
    let read = |error: serde_json::Error| cannot(id, &error.to_string());
    let mut document = serde_json::to_value(before).map_err(read)?;
    patch(&mut document, &change.steps).map_err(|problem| cannot(id, &problem))?;
    serde_json::from_value(document).map_err(read)
}

/// Encodes an edited payload like the original: plain text stays text, and hex becomes bytes again.
fn bytes_of(edited: &Value, original: &[u8]) -> Vec<u8> {
    let was_json = serde_json::from_slice::<Value>(original).is_ok();
    match edited {
        Value::String(text) if !was_json => text.clone().into_bytes(),
        Value::Object(object) if !was_json => match object.get("hex").and_then(Value::as_str) {
            Some(hex) => from_hex(hex).unwrap_or_else(|| edited.to_string().into_bytes()),
            None => unwrapped(edited).into_bytes(),
        },
        edited => unwrapped(edited).into_bytes(),
    }
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    let digits = text.as_bytes().chunks(2);
    let byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok();
    (text.len().is_multiple_of(2)).then(|| digits.map(byte).collect())?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_what_their_digits_say() {
        assert_eq!(from_hex("ff00"), Some(vec![255, 0]));
        assert_eq!(from_hex("f"), None);
        assert_eq!(from_hex("zz"), None);
    }
}
