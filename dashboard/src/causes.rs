//! Groups the failures of all destinations and consumers by cause, in the background.

use std::convert::Infallible;

use outbox_core::InboxAdmin;
use outbox_operations::dead::{self, Group, Grouped};
use outbox_operations::letters;

use crate::app::App;
use crate::cache::Pace;
use crate::error::{Problem, ProblemKind, within};

const PACE: Pace = Pace {
    watched: 3,
    idle: 60,
    max: 600,
};

#[derive(Default)]
pub(crate) struct Causes {
    /// Largest first.
    pub groups: Vec<Cause>,
    /// Failures beyond the groups that are told apart.
    pub others: u64,
    /// The consumers that have applied or dead-lettered a message, each with its inbox.
    pub consumers: Vec<(String, usize)>,
    /// The inboxes that could not be read.
    pub unread: Vec<(usize, Problem)>,
}

pub(crate) struct Cause {
    /// The group's name, and for a consumer also its inbox.
    pub id: String,
    /// `None` for the failures of a destination.
    pub inbox: Option<usize>,
    pub group: Group,
}

impl Causes {
    pub fn find(&self, id: &str) -> Result<&Cause, Problem> {
        let found = self.groups.iter().find(|cause| cause.id == id);
        found.ok_or_else(|| {
            let text =
                "No failed message has this cause now. They may have been resent or discarded.";
            ProblemKind::NotFound.because(text)
        })
    }

    /// Returns the number of dead letters of `consumer`.
    pub fn letters_of(&self, consumer: &str) -> u64 {
        let groups = self.groups.iter().filter(|cause| cause.inbox.is_some());
        let own = groups.filter(|cause| cause.group.place.name() == consumer);
        own.map(|cause| cause.group.messages).sum()
    }

    fn add(&mut self, grouped: Grouped, inbox: Option<usize>) {
        self.others += grouped.others;
        self.groups
            .extend(grouped.groups.into_iter().map(|group| Cause {
                id: match inbox {
                    None => group.group.clone(),
                    Some(inbox) => format!("{inbox}-{}", group.group),
                },
                inbox,
                group,
            }));
    }
}

impl Cause {
    /// Selects this group among a destination's dead messages.
    pub fn messages(&self) -> dead::Filter {
        let mut filter = dead::Filter::default();
        filter.group = Some(self.group.group.clone());
        filter
    }

    /// Selects this group among an inbox's dead letters.
    pub fn letters(&self) -> letters::Filter {
        let mut filter = letters::Filter::default();
        filter.group = Some(self.group.group.clone());
        filter.consumer = Some(self.group.place.name().to_owned());
        filter
    }
}

pub(crate) async fn run(app: &App) -> Infallible {
    let count = || within(300, "store", count(app));
    app.causes.run(PACE, count).await
}

async fn count(app: &App) -> Result<Causes, Problem> {
    let mut causes = Causes::default();
    let all = dead::Filter::default();
    causes.add(dead::groups(&*app.admin, None, &all).await?, None);
    for index in 0..app.services.inboxes().len() {
        let open = async { Ok(app.services.inbox(index).await?) };
        let read = async { of_inbox(&*within(3, "inbox", open).await?).await };
        match within(60, "inbox", read).await {
            Ok((names, grouped)) => {
                causes
                    .consumers
                    .extend(names.into_iter().map(|name| (name, index)));
                causes.add(grouped, Some(index));
            }
            Err(problem) => causes.unread.push((index, problem)),
        }
    }
    let size = |cause: &Cause| std::cmp::Reverse(cause.group.messages);
    causes.groups.sort_by_key(size);
    Ok(causes)
}

async fn of_inbox(inbox: &dyn InboxAdmin) -> Result<(Vec<String>, Grouped), Problem> {
    let names = within(5, "inbox", async { Ok(inbox.consumers().await?) }).await?;
    let all = letters::Filter::default();
    Ok((names, letters::groups(inbox, &all).await?))
}
