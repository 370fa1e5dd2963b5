//! Groups the failures of all destinations and consumers by cause, in the background.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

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

const FAILURES_PER_SECOND_OF_PAUSE: u64 = 100;

/// A group's name is a hash of its cause, so it could confirm a guess of a hidden error. Such a
/// group's ID is hashed again with this secret key.
static ID_KEY: LazyLock<RandomState> = LazyLock::new(RandomState::new);

#[derive(Default)]
pub(crate) struct Causes {
    /// Largest first.
    pub groups: Vec<Cause>,
    /// All dead messages and dead letters, also those beyond the limit of groups.
    pub dead: u64,
    /// The same for retrying messages.
    pub retrying: u64,
    /// By destination: those of them that only wait for their target.
    pub untried: BTreeMap<String, u64>,
    /// The consumers that have applied or dead-lettered a message, each with its inbox.
    pub consumers: Vec<(String, usize)>,
    /// The inboxes that could not be read.
    pub unread: Vec<(usize, Problem)>,
}

pub(crate) struct Cause {
    /// The group's name, after a consumer's inbox if it has one.
    pub id: String,
    /// `None` for the failures of a destination.
    pub inbox: Option<usize>,
    pub is_retrying: bool,
    /// Its cause and its example can quote a hidden payload.
    pub group: Group,
}

impl Causes {
    pub fn find(&self, id: &str) -> Result<&Cause, Problem> {
        let found = self.groups.iter().find(|cause| cause.id == id);
        found.ok_or_else(gone)
    }

    fn add(&mut self, app: &App, grouped: Grouped, inbox: Option<usize>, is_retrying: bool) {
        match is_retrying {
            true => self.retrying += grouped.messages(),
            false => self.dead += grouped.messages(),
        }
        self.untried.extend(grouped.untried);
        for group in grouped.groups {
            let prefix = if is_retrying { "r-" } else { "" };
            let name = match app.hiding_of(inbox.is_some()).restricts(&group.topic) {
                true => format!("{prefix}{}", opaque(&group.group)),
                false => group.group.clone(),
            };
            self.groups.push(Cause {
                id: match inbox {
                    Some(inbox) => format!("{inbox}-{name}"),
                    None => name,
                },
                inbox,
                is_retrying,
                group,
            });
        }
    }
}

impl Cause {
    /// Selects this group among a destination's dead or retrying messages.
    pub fn messages(&self) -> dead::Filter {
        let mut filter = dead::Filter::default();
        filter.group = Some(self.group.group.clone());
        filter.topic = self.group.topic.parse().ok();
        filter.retrying = self.is_retrying;
        filter
    }

    /// Selects this group among an inbox's dead letters.
    pub fn letters(&self) -> letters::Filter {
        let mut filter = letters::Filter::default();
        filter.group = Some(self.group.group.clone());
        filter.topic = self.group.topic.parse().ok();
        filter.consumer = Some(self.group.place.name().to_owned());
        filter
    }
}

/// Returns a name for `group` that confirms no guess of its cause.
pub(crate) fn opaque(group: &str) -> String {
    format!("{:016x}", ID_KEY.hash_one(group))
}

pub(crate) fn gone() -> Problem {
    let text = "No message has this cause now. They may have been delivered or discarded.";
    ProblemKind::NotFound.because(text)
}

pub(crate) async fn run(app: &App) -> Infallible {
    let count = || within(300, "store", count(app));
    let longest = |causes: &Causes| (causes.dead + causes.retrying) / FAILURES_PER_SECOND_OF_PAUSE;
    app.causes.run_within(PACE, count, longest).await
}

async fn count(app: &App) -> Result<Causes, Problem> {
    let mut causes = Causes::default();
    for is_retrying in [false, true] {
        let mut all = dead::Filter::default();
        all.retrying = is_retrying;
        let grouped = dead::groups(&*app.admin, None, &all).await?;
        causes.add(app, grouped, None, is_retrying);
    }
    for index in 0..app.services.inboxes().len() {
        let open = async { Ok(app.services.inbox(index).await?) };
        let read = async { of_inbox(&*within(3, "inbox", open).await?).await };
        match within(60, "inbox", read).await {
            Ok((names, grouped)) => {
                causes
                    .consumers
                    .extend(names.into_iter().map(|name| (name, index)));
                causes.add(app, grouped, Some(index), false);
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
