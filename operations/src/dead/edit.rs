//! Edits dead or retrying messages, and sends them again. The committed messages do not change.

use std::str::FromStr;

use outbox_core::{Admin, Edit, Headers, MessageDetail};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::filter::{Messages, picked, sampled};
use super::numbers::{has_wrapper, unwrapped, wrapped};
use super::patch::{Step, difference, patch};
use crate::repair::Content;
use crate::repair::destination::Destination;
use crate::repair::detail::Tally;
use crate::repair::watch::Selected;
use crate::text::payload;
use crate::{Error, OnProgress};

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

    pub(crate) fn steps(&self) -> &[Step] {
        &self.steps
    }
}

/// A patch that applies to every selected message and has not been stored yet.
#[derive(Debug)]
pub struct EditPlan {
    messages: Vec<Selected>,
    patch: Patch,
    preview: EditReport,
    tally: Tally,
}

/// Returns the ids that `messages` selects at `destination`.
pub async fn select(
    admin: &dyn Admin,
    destination: &str,
    messages: &Messages,
) -> Result<Vec<Uuid>, Error> {
    match messages {
        Messages::Ids(ids) => Ok(ids.clone()),
        Messages::Matching(filter) => {
            let (picked, _) = picked(admin, destination, filter).await?;
            Ok(picked.iter().map(|one| one.id).collect())
        }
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
    let (all, tally) = match messages {
        Messages::Ids(ids) => {
            let mut named = Vec::new();
            for &id in ids {
                named.push(Selected::without_record(&message(admin, id).await?));
            }
            named.sort_unstable_by_key(|one| one.seq);
            named.dedup_by_key(|one| one.seq);
            (named, sampled(admin, destination, messages).await?)
        }
        Messages::Matching(filter) => picked(admin, destination, filter).await?,
    };
    let at = Destination::new(admin, destination, &tally, None);
    let checked = at.check(&all, &patch, progress).await?;
    let first = checked.messages.first().zip(checked.change);
    let preview = EditReport {
        waiting: checked.waiting,
        example: first
            .map(|(one, (_, after))| Document::read(one.id, &after))
            .transpose()?,
        dry_run: true,
        ..EditReport::new(destination, checked.messages.len() as u64)
    };
    Ok(EditPlan {
        messages: checked.messages,
        patch,
        preview: preview.unless_empty()?,
        tally,
    })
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
        let (name, never) = (&self.preview.destination, &CancellationToken::new());
        let at = Destination::new(admin, name, &self.tally, Some(&self.patch));
        let edited = at.edit(&self.messages, &self.patch, never, progress);
        let report = EditReport {
            messages: edited.await?.1,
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
            document: Document::read(id, &Content::at(&message, destination))?,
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
        let patch = self.document.patch_to(&edited);
        let at = Destination::new(admin, &self.destination, &tally, Some(&patch));
        let edit = Edit {
            seq: self.message.seq,
            payload: bytes_of(&edited.payload, &self.message.payload).into(),
            headers: edited.headers,
        };
        let messages = at.admin().edit(at.name, &[edit]).await?;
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

pub(crate) async fn message(admin: &dyn Admin, id: Uuid) -> Result<MessageDetail, Error> {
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

    fn read(id: Uuid, content: &Content) -> Result<Self, Error> {
        let (bytes, headers) = (&content.payload[..], &content.headers);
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

/// Applies `patch` to the content of the message `id`, and checks the result against the limits.
pub(crate) fn apply(
    id: Uuid,
    before: &Content,
    patch: &Patch,
    payload_max: usize,
) -> Result<Content, Error> {
    let after = patch_document(id, Document::read(id, before)?, patch)?;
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
            Some(hex) => hex::decode(hex).unwrap_or_else(|_| edited.to_string().into_bytes()),
            None => unwrapped(edited).into_bytes(),
        },
        edited => unwrapped(edited).into_bytes(),
    }
}
