//! Which failures are meant: by their cause, topic, key, text and time.

use std::time::Duration;

use chrono::{DateTime, Utc};
use outbox_core::{Admin, DeliveryState, ExceptionFilter, ExceptionRow};

use super::cause::{cause, group};
use crate::args::{DeadFilter, DeadSelection};
use crate::exit::{Exit, Problem};
use crate::time::Moment;

/// Rows that are asked for at a time.
pub(in crate::commands) const PAGE_ROWS: usize = 2_000;

/// A filter whose times are known.
pub(super) struct Wanted<'a> {
    filter: &'a DeadFilter,
    failed: Option<Window>,
}

/// From when to when.
pub(in crate::commands) type Window = (DateTime<Utc>, DateTime<Utc>);

/// The times of `--failed-between`, if it was said.
pub(in crate::commands) fn window(
    failed_between: &[Moment],
    now: DateTime<Utc>,
) -> Result<Option<Window>, Problem> {
    let [from, to] = failed_between else {
        return Ok(None);
    };
    let (from, to) = (from.resolve(now), to.resolve(now));
    // All of the second that it names, or of the microsecond, as `outbox dead groups` shows the last failure.
    let to = match to.timestamp_subsec_nanos() {
        0 => to + Duration::from_secs(1),
        _ => to + Duration::from_micros(1),
    };
    if from >= to {
        let text =
            format!("look for what failed between {from} and {to}: it ends before it begins");
        return Err(Problem::new(Exit::Config, text));
    }
    Ok(Some((from, to)))
}

impl<'a> Wanted<'a> {
    pub fn new(filter: &'a DeadFilter, now: DateTime<Utc>) -> Result<Self, Problem> {
        let failed = window(&filter.failed_between, now)?;
        Ok(Self { filter, failed })
    }

    pub fn matches(&self, row: &ExceptionRow) -> bool {
        let filter = self.filter;
        let error = row.last_error.as_deref().unwrap_or_default();
        let failed_then = |(from, to)| row.updated_at.is_some_and(|at| (from..to).contains(&at));
        filter
            .topic
            .as_ref()
            .is_none_or(|topic| topic.matches(&row.topic))
            && filter
                .key
                .as_ref()
                .is_none_or(|key| row.key.as_ref() == Some(key))
            && filter
                .error
                .as_ref()
                .is_none_or(|text| error.contains(text))
            && self.failed.is_none_or(failed_then)
            && filter
                .group
                .as_ref()
                .is_none_or(|wanted| *wanted == group(&row.destination, &row.topic, &cause(error)))
    }
}

/// Tells `take` of every row at a destination that is wanted, by seq: of one state, or of all.
pub(super) async fn each(
    admin: &dyn Admin,
    destination: &str,
    state: Option<DeliveryState>,
    wanted: &Wanted<'_>,
    mut take: impl FnMut(ExceptionRow),
) -> Result<(), Problem> {
    let mut filter = ExceptionFilter {
        destination: Some(destination.to_owned()),
        state,
        after: None,
        limit: PAGE_ROWS,
    };
    loop {
        let page = admin.exceptions(&filter).await?;
        let rows = page.rows.into_iter();
        rows.filter(|row| wanted.matches(row)).for_each(&mut take);
        if page.next.is_none() {
            return Ok(());
        }
        filter.after = page.next;
    }
}

/// Every message that `args` names by a filter, or all of them where it has none.
pub(super) async fn picked<T>(
    args: &DeadSelection,
    admin: &dyn Admin,
    of: impl Fn(&ExceptionRow) -> T,
) -> Result<Vec<T>, Problem> {
    let now = Utc::now();
    let wanted = Wanted::new(&args.filter, now)?;
    let since = args.since.map(|since| since.resolve(now));
    let until = args.until.map(|until| until.resolve(now));
    let mut states = vec![DeliveryState::Dead];
    states.extend(args.expired.then_some(DeliveryState::Expired));
    let mut picked = Vec::new();
    for state in states {
        let take = |row: ExceptionRow| {
            let created = row.created_at;
            if since.is_none_or(|since| created >= since)
                && until.is_none_or(|until| created < until)
            {
                picked.push(of(&row));
            }
        };
        each(admin, &args.destination, Some(state), &wanted, take).await?;
    }
    Ok(picked)
}
