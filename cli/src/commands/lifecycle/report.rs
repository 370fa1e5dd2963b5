//! What a change would do or has done.

use outbox_operations::dead::Place;
use outbox_operations::failures::repair::Preview;
use serde::Serialize;
use uuid::Uuid;

use super::text::messages;
use crate::exit::{Exit, Problem};
use crate::output::{Output, line, thousands};

/// A named message that the change does not apply to.
#[derive(Serialize)]
pub struct Skipped {
    pub id: Uuid,
    /// Follows "message ID".
    pub reason: String,
}

#[derive(Clone, Serialize)]
pub struct Outcome {
    #[serde(flatten)]
    pub place: Place,
    #[serde(flatten)]
    pub preview: Preview,
    /// The messages that were changed. For a pause or a resume: 1, or 0 if it changed nothing.
    pub changed: u64,
    /// Why the first of the others was not.
    pub error: Option<String>,
}

#[derive(Serialize)]
pub struct Report<'a> {
    pub action: &'static str,
    pub dry_run: bool,
    pub results: Vec<Outcome>,
    pub skipped: &'a [Skipped],
}

impl Report<'_> {
    pub fn print(&self, output: Output) -> Result<Exit, Problem> {
        output.emit(self, |_| {
            let results = self.results.iter();
            let results = results.map(|one| format!("{}: {}\n", one.place, self.sentence(one)));
            let skipped = self.skipped.iter();
            let skipped =
                skipped.map(|one| format!("skipped: message {} {}\n", one.id, one.reason));
            results.chain(skipped).collect()
        })?;
        // A message that is running needs no retry, but it has escaped a discard.
        let is_short = |one: &Outcome| {
            one.error.is_some() || (self.action != "retry" && one.changed < one.preview.messages)
        };
        Ok(match self.skipped {
            _ if !self.dry_run && self.results.iter().any(is_short) => Exit::Failed,
            [] => Exit::Ok,
            _ => Exit::NotFound,
        })
    }

    fn sentence(&self, outcome: &Outcome) -> String {
        let (action, selected, changed) = (self.action, outcome.preview.messages, outcome.changed);
        let (count, is_request) = (
            messages(changed),
            matches!(outcome.place, Place::Destination(_)),
        );
        let done = match (action, changed) {
            ("pause" | "resume", _) if self.dry_run => return format!("would {action}"),
            _ if self.dry_run => {
                return match outcome.preview.dead {
                    _ if selected == 0 => "would end its backoff".to_owned(),
                    0 => format!("would {action} {}", messages(selected)),
                    dead => format!(
                        "would {action} {} ({} dead)",
                        messages(selected),
                        thousands(dead)
                    ),
                };
            }
            ("pause", 0) => "already paused. Nothing was changed".to_owned(),
            ("pause", _) => "paused. Running messages finish, and the others wait".to_owned(),
            ("resume", 0) => "not paused. Nothing was changed".to_owned(),
            ("resume", _) => "resumed".to_owned(),
            (_, 0) if outcome.preview.ends_backoff => {
                "asked its relay to end the backoff".to_owned()
            }
            (_, 0) => "nothing was changed".to_owned(),
            _ if is_request => format!("asked its relay to {action} {count}"),
            ("discard", _) => format!("discarded {count}"),
            _ => format!("queued {count} to run now"),
        };
        let why = outcome.error.as_deref().unwrap_or(match action {
            "discard" if !is_request => {
                "its key is running, or it is in another state by now. Hint: pause the consumer, \
                 and repeat this when its handlers have ended"
            }
            _ => "running, or in another state by now",
        });
        match selected.saturating_sub(changed) {
            0 => done,
            left => format!("{done}. Left out {}: {}", messages(left), line(why)),
        }
    }
}
