//! `outbox group`: consumer groups of a running broker.

use chrono::Utc;
use outbox_broker::client::{
    Admin, GroupDetail, GroupMember, GroupSummary, OffsetReset, ResetTo, Unread,
};
use serde::Serialize;

use super::{drain, remote};
use crate::args::{Group, GroupCommand, GroupReset};
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::output::{Output, line, table};

/// Runs one of the sub-commands.
pub async fn run(group: &Group, settings: &Settings, output: Output) -> Result<Exit, Problem> {
    if let GroupCommand::Drain(args) = &group.command {
        let options = remote::options(&group.remote, settings)?;
        return drain::run(args, options, output).await;
    }
    let mut admin = remote::connect(&group.remote, settings).await?;
    match &group.command {
        GroupCommand::List => {
            let groups = admin.groups().await?;
            output.emit(&Listed { groups }, human_list)?;
        }
        GroupCommand::Describe { group } => {
            let detail = admin.describe_group(group).await?;
            let unread = admin.unread(&detail).await?;
            output.emit(&Detail::new(detail, unread), human_detail)?;
        }
        // It has connections of its own.
        GroupCommand::Drain(_) => {}
        GroupCommand::ResetOffsets(args) => reset(args, &mut admin, output).await?,
        GroupCommand::Delete { group } => {
            admin.delete_group(group).await?;
            let done = "deleted";
            output.emit(&Done { group, done }, |d| {
                format!("{}: {}", line(d.group), d.done)
            })?;
        }
    }
    Ok(Exit::Ok)
}

#[derive(Debug, Serialize)]
struct Listed {
    groups: Vec<GroupSummary>,
}

#[derive(Debug, Serialize)]
struct Done<'a> {
    group: &'a str,
    done: &'static str,
}

/// A group with its lag.
#[derive(Debug, Serialize)]
struct Detail {
    group: String,
    state: String,
    protocol: String,
    members: Vec<GroupMember>,
    offsets: Vec<Offset>,
}

#[derive(Debug, Serialize)]
struct Offset {
    topic: String,
    partition: i32,
    /// Null if the group has committed no offset.
    committed: Option<i64>,
    /// Null when the partition is gone.
    end: Option<i64>,
    /// Null when the partition is gone.
    lag: Option<i64>,
    metadata: String,
}

impl Detail {
    fn new(detail: GroupDetail, unread: Vec<Unread>) -> Self {
        let committed = detail.offsets.into_iter().map(|offset| Offset {
            lag: offset.lag(),
            topic: offset.topic,
            partition: offset.partition,
            committed: Some(offset.committed),
            end: offset.end,
            metadata: offset.metadata,
        });
        let unread = unread.into_iter().map(|unread| Offset {
            topic: unread.topic,
            partition: unread.partition,
            committed: None,
            end: Some(unread.end),
            lag: Some(unread.lag),
            metadata: String::new(),
        });
        let mut offsets: Vec<Offset> = committed.chain(unread).collect();
        offsets.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        Self {
            group: detail.group,
            state: detail.state,
            protocol: detail.protocol,
            members: detail.members,
            offsets,
        }
    }
}

#[derive(Debug, Serialize)]
struct Reset<'a> {
    group: &'a str,
    topic: &'a str,
    dry_run: bool,
    offsets: Vec<OffsetReset>,
}

async fn reset(args: &GroupReset, admin: &mut Admin, output: Output) -> Result<(), Problem> {
    let to = match (args.to_offset, args.to_time) {
        (Some(offset), _) => ResetTo::Offset(offset),
        (None, Some(time)) => ResetTo::Time(time.resolve(Utc::now()).timestamp_millis()),
        (None, None) if args.to_earliest => ResetTo::Earliest,
        (None, None) => ResetTo::Latest,
    };
    let (group, topic) = (args.group.as_str(), args.topic.as_str());
    let commit = !args.dry_run;
    let offsets = admin.reset_offsets(group, topic, args.partition, to, commit);
    let offsets = offsets.await?;
    let dry_run = args.dry_run;
    output.emit(
        &Reset {
            group,
            topic,
            dry_run,
            offsets,
        },
        human_reset,
    )
}

fn human_list(listed: &Listed) -> String {
    if listed.groups.is_empty() {
        return "none".to_owned();
    }
    let mut table = table(["GROUP", "STATE", "TYPE"]);
    for group in &listed.groups {
        table.add_row([&group.group, &group.state, &group.protocol_type]);
    }
    table.to_string()
}

fn human_detail(detail: &Detail) -> String {
    let mut members = table(["MEMBER", "INSTANCE", "CLIENT", "HOST"]);
    for m in &detail.members {
        let instance = m.instance.as_deref().unwrap_or("-");
        members.add_row([&m.id, instance, &m.client, &m.host]);
    }
    let mut offsets = table(["TOPIC", "PARTITION", "COMMITTED", "END", "LAG"]);
    let known = |n: Option<i64>| n.map_or_else(|| "-".to_owned(), |n| n.to_string());
    for offset in &detail.offsets {
        offsets.add_row([
            offset.topic.clone(),
            offset.partition.to_string(),
            known(offset.committed),
            known(offset.end),
            known(offset.lag),
        ]);
    }
    format!(
        "{} ({})\n\n{members}\n\n{offsets}\n",
        line(&detail.group),
        detail.state
    )
}

fn human_reset(reset: &Reset<'_>) -> String {
    let mut table = table(["TOPIC", "PARTITION", "BEFORE", "AFTER"]);
    for offset in &reset.offsets {
        let before = offset
            .before
            .map_or_else(|| "-".to_owned(), |n| n.to_string());
        let (partition, after) = (offset.partition.to_string(), offset.after.to_string());
        table.add_row([reset.topic.to_owned(), partition, before, after]);
    }
    let mut notes = String::new();
    if reset.offsets.iter().all(|offset| offset.before.is_none()) {
        let (group, topic) = (line(reset.group), line(reset.topic));
        notes += &format!(
            "\ngroup {group} had no committed offsets for {topic}. Check the group and topic \
             names\n"
        );
    }
    if reset.dry_run {
        notes += "\nnothing was changed: --dry-run\n";
    }
    format!("{table}\n{notes}")
}
