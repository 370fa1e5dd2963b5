//! `outbox group drain`: moves a backlog to a topic with more partitions. The consumers return when
//! they have read it.

use outbox_broker::client::{ClientOptions, PublishRefusal};
use outbox_broker_adapters::{Drain, DrainError, DrainPlan, DrainStep};
use serde::Serialize;

use crate::args::GroupDrain;
use crate::exit::{Exit, Problem};
use crate::output::{Output, Unit};
use crate::signals;

/// What was done, for `--json`.
#[derive(Debug, Serialize)]
struct Drained<'a> {
    group: &'a str,
    topic: &'a str,
    to_topic: &'a str,
    moved: u64,
    /// Whether the group has read everything that was moved.
    over: bool,
}

/// Moves records until the group has read them all, or until a signal.
pub async fn run(
    args: &GroupDrain,
    options: ClientOptions,
    output: Output,
) -> Result<Exit, Problem> {
    let stop = signals::shutdown(output)?;
    let plan = DrainPlan {
        group: args.group.clone(),
        topic: args.topic.clone(),
        to_topic: args.to_topic.clone(),
        partitions: args.partitions,
    };
    // The group may have to wait for a member that was killed.
    let begun = stop.run_until_cancelled(Drain::begin(options, plan));
    let Some(drain) = begun.await else {
        return Ok(Exit::Interrupted);
    };
    let mut drain = drain?;
    let left = u64::try_from(drain.left().await?).unwrap_or_default();
    let bar = output.progress(left, "moved", Unit::Count);
    let (mut moved, mut over) = (0, false);
    while !over && let Some(step) = stop.run_until_cancelled(drain.step()).await {
        match step? {
            DrainStep::Moved(more) => {
                moved += more;
                bar.set_length(left.max(moved));
                bar.set_position(moved);
                bar.set_message("moved");
            }
            DrainStep::Waiting(unread) => bar.set_message(format!("moved; {unread} unread,")),
            DrainStep::Away => bar.set_message("broker unavailable; moved"),
            DrainStep::Over => over = true,
        }
    }
    drain.end(over).await?;
    bar.finish_and_clear();
    let drained = Drained {
        group: &args.group,
        topic: &args.topic,
        to_topic: &args.to_topic,
        moved,
        over,
    };
    output.emit(&drained, human)?;
    Ok(if over { Exit::Ok } else { Exit::Interrupted })
}

fn human(drained: &Drained<'_>) -> String {
    let Drained {
        group,
        topic,
        to_topic,
        moved,
        over,
    } = drained;
    match over {
        true => format!(
            "moved {moved} records from {topic} to {to_topic}, and {group} has read them. Switch \
             its consumers back to {topic}"
        ),
        false => format!(
            "moved {moved} records from {topic} to {to_topic}, and {group} has not read them \
             all. Leave its consumers on that topic, and repeat the command to resume"
        ),
    }
}

impl From<DrainError> for Problem {
    fn from(error: DrainError) -> Self {
        let exit = match error {
            DrainError::Client(error)
            | DrainError::Publish {
                refusal: PublishRefusal::Client(error),
                ..
            } => return error.into(),
            DrainError::Unreadable { .. } => Exit::Failed,
            // These need an operator.
            _ => Exit::Refused,
        };
        Self::new(exit, error.to_string())
    }
}
