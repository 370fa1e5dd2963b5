//! Messages that no destination covered.

use outbox_core::{Admin, Served, TopicPattern, UnroutedStatus};
use serde::Serialize;

use crate::Error;

/// The result of [`list`].
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Listed {
    /// One entry for each topic.
    pub unrouted: Vec<Topic>,
}

/// The unrouted messages of one topic.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Topic {
    /// Their number and range of seqs.
    #[serde(flatten)]
    pub found: UnroutedStatus,
    /// Destinations that cover the topic by now.
    pub covered_by: Vec<String>,
}

/// The result of [`resend`] or [`forget`].
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Done {
    /// The topic.
    pub topic: String,
    /// `requested` or `forgotten`.
    pub done: &'static str,
    /// How many messages were affected.
    pub messages: u64,
    /// The destinations that will receive them.
    pub destinations: Vec<String>,
    /// Messages that were not resent, because they are past retention or were already sent.
    #[serde(skip)]
    pub gone: u64,
}

/// Lists the topics that have unrouted messages.
pub async fn list(admin: &dyn Admin) -> Result<Listed, Error> {
    let destinations = admin.destinations().await?;
    let unrouted = admin.status().await?.unrouted.into_iter();
    let topics = unrouted.map(|found| Topic {
        covered_by: covering(&destinations, &found.topic),
        found,
    });
    Ok(Listed {
        unrouted: topics.collect(),
    })
}

/// Returns the entry of one topic, which previews [`resend`] and [`forget`].
///
/// # Errors
/// [`Error::NoUnrouted`] if the topic has no unrouted messages.
pub async fn find(admin: &dyn Admin, topic: &str) -> Result<Topic, Error> {
    let mut all = list(admin).await?.unrouted.into_iter();
    let found = all.find(|t| t.found.topic == topic);
    found.ok_or_else(|| Error::NoUnrouted {
        topic: topic.to_owned(),
    })
}

/// Delivers the unrouted messages of `topic` to `destination`, or to every destination that covers
/// the topic now.
pub async fn resend(
    admin: &dyn Admin,
    topic: &str,
    destination: Option<&str>,
) -> Result<Done, Error> {
    let Topic { found, covered_by } = find(admin, topic).await?;
    let destinations = match destination {
        Some(name) => vec![name.to_owned()],
        None => covered_by,
    };
    if destinations.is_empty() {
        return Err(Error::Uncovered { topic: found.topic });
    }
    let messages = admin.resend_unrouted(topic, &destinations).await?;
    crate::fleet::recount(admin).await?;
    Ok(Done {
        topic: found.topic,
        done: "requested",
        messages,
        destinations,
        gone: found.count.saturating_sub(messages),
    })
}

/// Removes `topic` from the list without delivering its messages.
pub async fn forget(admin: &dyn Admin, topic: &str) -> Result<Done, Error> {
    Ok(Done {
        topic: find(admin, topic).await?.found.topic,
        done: "forgotten",
        messages: admin.forget_unrouted(topic).await?,
        destinations: Vec::new(),
        gone: 0,
    })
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
