//! Groups the failures of handlers by type and cause, in the background.
//!
//! Unlike the full count in `causes`, this read is bounded. It can therefore repeat every few
//! seconds, however many messages fail.

use std::convert::Infallible;

use futures_util::future::join_all;
use outbox_operations::failures::{self, Filter, Group, Site};

use crate::app::App;
use crate::cache::Pace;
use crate::causes::{gone, opaque};
use crate::error::{Problem, ProblemKind, within};

/// With the page's 2 s, a first failure shows within 10 s.
const PACE: Pace = Pace {
    watched: 2,
    idle: 600,
    max: 4,
};

/// The groups that are kept of each consumer in each state, so that none hides another's.
const GROUPS_MAX: usize = 50;

/// Starts the IDs of these groups, and no others.
pub(crate) const ID_PREFIX: &str = "h-";

#[derive(Default)]
pub(crate) struct Handlers {
    /// Largest first.
    pub groups: Vec<HandlerCause>,
    /// The consumers that were read.
    pub consumers: Vec<String>,
    /// The inboxes that could not be read.
    pub unread: Vec<(usize, Problem)>,
}

#[derive(Clone)]
pub(crate) struct HandlerCause {
    /// Its last part is the state.
    pub id: String,
    pub inbox: usize,
    /// Its cause and its sample can quote a hidden payload.
    pub group: Group,
}

impl Handlers {
    pub fn find(&self, id: &str) -> Result<&HandlerCause, Problem> {
        self.groups.iter().find(|c| c.id == id).ok_or_else(gone)
    }

    /// Like [`Self::find`], but follows messages to their next state, so that a link outlives their
    /// last attempt.
    pub fn follow(&self, id: &str) -> Result<&HandlerCause, Problem> {
        fn stem(id: &str) -> Option<&str> {
            Some(id.rsplit_once('-')?.0)
        }
        let moved = || self.groups.iter().find(|c| stem(&c.id) == stem(id));
        self.find(id).or_else(|problem| moved().ok_or(problem))
    }

    fn sizes(&self) -> impl Iterator<Item = (&String, u64)> {
        self.groups.iter().map(|c| (&c.id, c.group.messages))
    }
}

impl HandlerCause {
    fn new(app: &App, inbox: usize, mut group: Group) -> Self {
        if group.topic.is_empty() {
            // Every rule of `ui.hidden_payloads` applies to a topic that is not known.
            group.topic.push('*');
        }
        let name = match app.letter_hiding.restricts(&group.topic) {
            true => opaque(&group.group),
            false => group.group.clone(),
        };
        let id = format!("{ID_PREFIX}{inbox}-{name}-{}", group.state);
        Self { id, inbox, group }
    }

    pub fn consumer(&self) -> &str {
        self.group.place.name()
    }

    pub fn filter(&self) -> Filter {
        let mut filter = Filter::default();
        (filter.group, filter.state) = (Some(self.group.group.clone()), Some(self.group.state));
        filter
    }
}

pub(crate) async fn run(app: &App) -> Infallible {
    app.handlers.run(PACE, || count(app)).await
}

async fn count(app: &App) -> Result<Handlers, Problem> {
    let inboxes = (0..app.services.inboxes().len()).map(|index| async move {
        let mut read = Handlers::default();
        if let Err(problem) = read_inbox(app, index, &mut read).await {
            read.unread.push((index, problem));
        }
        read
    });
    let mut all = Handlers::default();
    for one in join_all(inboxes).await {
        all.groups.extend(one.groups);
        all.consumers.extend(one.consumers);
        all.unread.extend(one.unread);
    }
    (all.groups).sort_by_key(|cause| std::cmp::Reverse(cause.group.messages));
    // The overview may be renewed less often, and must not contradict the failures beside it.
    if (app.handlers.peek()).is_some_and(|before| before.value.sizes().ne(all.sizes())) {
        app.monitor.snapshot.invalidate();
    }
    Ok(all)
}

async fn read_inbox(app: &App, index: usize, read: &mut Handlers) -> Result<(), Problem> {
    let open = async {
        let inbox = app.services.inbox(index).await?;
        let consumers = inbox.overview().await?;
        if consumers.is_empty() && inbox.failures().await?.iter().any(|c| c.deferred > 0) {
            return Err(ProblemKind::Unavailable.because(
                "This inbox cannot list its retrying messages. Hint: run `outbox migrate` there.",
            ));
        }
        Ok((inbox, consumers))
    };
    let (inbox, consumers) = within(5, "inbox", open).await?;
    for one in consumers {
        if one.retrying + one.postponed + one.dead > 0 {
            let site = Site::Consumer(&*inbox, &one.consumer);
            let failing = async { Ok(failures::read(site, &Filter::default()).await?) };
            let mut groups = within(20, "inbox", failing).await?.groups();
            groups.sort_by_key(|group| group.state);
            let states = groups.chunk_by(|a, b| a.state == b.state);
            let largest = states.flat_map(|all| all.iter().take(GROUPS_MAX).cloned());
            (read.groups).extend(largest.map(|group| HandlerCause::new(app, index, group)));
        }
        read.consumers.push(one.consumer);
    }
    Ok(())
}
