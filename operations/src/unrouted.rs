//! `outbox unrouted`: messages that no destination covered.

use outbox_core::{Admin, Served, TopicPattern, UnroutedStatus};
use serde::Serialize;

use crate::args::Unrouted;
use crate::exit::{Exit, Problem};
use crate::output::{Output, table, thousands};

#[derive(Debug, Serialize)]
struct Listed {
    unrouted: Vec<Topic>,
}

#[derive(Debug, Serialize)]
struct Topic {
    #[serde(flatten)]
    found: UnroutedStatus,
    /// Destinations that cover the topic by now.
    covered_by: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Done<'a> {
    topic: &'a str,
    done: &'static str,
    messages: u64,
    destinations: Vec<String>,
}

/// Runs one of the sub-commands.
pub async fn run(args: &Unrouted, admin: &dyn Admin, output: Output) -> Result<Exit, Problem> {
    match args {
        Unrouted::List => {
            let unrouted = list(admin).await?;
            output.emit(&Listed { unrouted }, human_list)?;
        }
        Unrouted::Resend { topic, destination } => {
            resend(topic, destination.as_deref(), admin, output).await?;
        }
        Unrouted::Forget { topic } => {
            find(topic, admin).await?;
            let done = Done {
                topic,
                done: "forgotten",
                messages: admin.forget_unrouted(topic).await?,
                destinations: Vec::new(),
            };
            output.emit(&done, |d| {
                format!(
                    "{}: {} messages are forgotten",
                    d.topic,
                    thousands(d.messages)
                )
            })?;
        }
    }
    Ok(Exit::Ok)
}

async fn list(admin: &dyn Admin) -> Result<Vec<Topic>, Problem> {
    let destinations = admin.destinations().await?;
    let unrouted = admin.status().await?.unrouted.into_iter();
    let topics = unrouted.map(|found| Topic {
        covered_by: covering(&destinations, &found.topic),
        found,
    });
    Ok(topics.collect())
}

/// The destinations that cover `topic` from now on.
fn covering(destinations: &[Served], topic: &str) -> Vec<String> {
    let covers = |d: &&Served| {
        let mut patterns = d
            .patterns
            .iter()
            .filter_map(|p| p.parse::<TopicPattern>().ok());
        patterns.any(|pattern| pattern.matches(topic))
    };
    let covering = destinations.iter().filter(covers);
    covering.map(|d| d.name.clone()).collect()
}

async fn find(topic: &str, admin: &dyn Admin) -> Result<Topic, Problem> {
    let found = list(admin)
        .await?
        .into_iter()
        .find(|t| t.found.topic == topic);
    found.ok_or_else(|| {
        let text = format!(
            "find unrouted messages of topic {topic:?}: there are none. `outbox unrouted list` shows what there is"
        );
        Problem::new(Exit::NotFound, text)
    })
}

async fn resend(
    topic: &str,
    destination: Option<&str>,
    admin: &dyn Admin,
    output: Output,
) -> Result<(), Problem> {
    let found = find(topic, admin).await?;
    let destinations = match destination {
        Some(name) => vec![name.to_owned()],
        None => found.covered_by,
    };
    if destinations.is_empty() {
        let text = format!(
            "send messages of topic {topic:?}: no destination covers it yet. Cure: add it to the topics of one in \
             a relay's file, start that relay again, and repeat this; or name one with --destination"
        );
        return Err(Problem::new(Exit::Refused, text));
    }
    let messages = admin.resend_unrouted(topic, &destinations).await?;
    let done = Done {
        topic,
        done: "requested",
        messages,
        destinations,
    };
    output.emit(&done, |d| {
        let gone = match found.found.count.saturating_sub(d.messages) {
            0 => String::new(),
            gone => format!(
                "; {} are past their retention, or were sent already",
                thousands(gone)
            ),
        };
        format!(
            "{}: {} messages are sent to {}{gone}",
            d.topic,
            thousands(d.messages),
            d.destinations.join(", ")
        )
    })
}

fn human_list(listed: &Listed) -> String {
    if listed.unrouted.is_empty() {
        return "none: every message had a destination".to_owned();
    }
    let mut table = table([
        "TOPIC",
        "MESSAGES",
        "FIRST SEQ",
        "LAST SEQ",
        "COVERED BY NOW",
    ]);
    for topic in &listed.unrouted {
        let covered_by = match topic.covered_by.is_empty() {
            true => "(nobody)".to_owned(),
            false => topic.covered_by.join(" "),
        };
        table.add_row([
            topic.found.topic.clone(),
            thousands(topic.found.count),
            topic.found.first.to_string(),
            topic.found.last.to_string(),
            covered_by,
        ]);
    }
    table.to_string()
}
