//! ConsumerGroupHeartbeat: keeps a KIP-848 member alive, and returns its assignment.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use regex::bytes::{Regex, RegexBuilder};

use super::Call;
use super::error::Refusal;
use super::group::{check_access, client, group_error, name, text};
use crate::blocking::{block_in_place_if, thread_time};
use crate::codec::messages::consumer_group_heartbeat_request::TopicPartitions as Owned;
use crate::codec::messages::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use crate::codec::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use crate::codec::{ErrorCode, StrBytes};
use crate::group::consumer::heartbeat::{JOINS, PAUSES};
use crate::group::consumer::{Assignor, Heartbeat, HeartbeatOutcome, Partitions, Topic, by_topic};
use crate::group::limits::NAME_BYTES_MAX;
use crate::limits::PATTERN_TIME_MAX;
use crate::security::{Operation, Resource};

/// The first version in which members generate their own ids.
const OWN_ID: i16 = 1;
/// Maximum size of a compiled subscription regex.
const PATTERN_BYTES_MAX: usize = 64 * 1024;
/// Topic names matched between two checks of the time limit.
const NAMES_AT_ONCE: usize = 16;

pub(super) async fn handle(
    call: &Call<'_>,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    let group = name(&request.group_id);
    match process(call, &group, request).await {
        Ok((member, outcome)) => {
            if outcome.assignment.is_some() {
                call.shared.groups.commits_settled(&group).await;
            }
            answer(&member, &outcome)
        }
        Err((error, text)) => ConsumerGroupHeartbeatResponse::default()
            .with_error_code(error.code())
            .with_error_message(Some(StrBytes::from_string(text))),
    }
}

async fn process(
    call: &Call<'_>,
    group: &Arc<str>,
    request: ConsumerGroupHeartbeatRequest,
) -> Result<(Arc<str>, HeartbeatOutcome), Refusal> {
    // Authorize before any lookup, so that timing does not reveal what exists.
    let names = subscribed(call, group, &request)?;
    check(call, &request)?;
    let (log, groups) = (&call.shared.log, &call.shared.groups);
    let topic = |name: &str| {
        let (id, options) = (log.topic_id(name)?, log.topic(name)?);
        let partitions = options.partitions;
        Some(Topic { id, partitions })
    };
    let read = names.iter().flatten();
    let read = read
        .filter_map(|name| topic(name))
        .map(|topic| topic.partitions as usize);
    let shared = read.sum::<usize>().max(groups.assigned_partitions(group));
    let pattern = request.subscribed_topic_regex.as_ref().map(name);
    let pattern = pattern.or_else(|| groups.pattern_due(group, &request.member_id));
    let matched = match pattern {
        Some(pattern) => Some(call.search(|| matching(call, &pattern)).await?),
        None => None,
    };
    let more = matched.iter().flatten().filter_map(|name| topic(name));
    let shared = shared + more.map(|topic| topic.partitions as usize).sum::<usize>();
    // A large request already holds a CPU turn, which it must release first.
    call.end_turn();
    let turn = call.turn(shared).await;
    let beat = beat(call, names, matched, request)?;
    let member = beat.member.clone();
    let outcome = block_in_place_if(turn.is_some(), || groups.beat(group, beat, &topic));
    let outcome = outcome.map_err(|error| (group_error(error), error.to_string()))?;
    Ok((member, outcome))
}

fn answer(member: &Arc<str>, outcome: &HeartbeatOutcome) -> ConsumerGroupHeartbeatResponse {
    let assignment = outcome.assignment.as_ref().map(|partitions| {
        let topics = by_topic(partitions).into_iter().map(|(id, partitions)| {
            TopicPartitions::default()
                .with_topic_id(id)
                .with_partitions(partitions)
        });
        Assignment::default().with_topic_partitions(topics.collect())
    });
    ConsumerGroupHeartbeatResponse::default()
        .with_member_id(Some(text(member)))
        .with_member_epoch(outcome.epoch)
        .with_heartbeat_interval_ms(outcome.interval_ms as i32)
        .with_assignment(assignment)
}

/// Returns the subscribed topics, if the client may read the group and describe them.
fn subscribed(
    call: &Call<'_>,
    group: &str,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<Option<BTreeSet<Arc<str>>>, Refusal> {
    let refuse = |error: ErrorCode| (error, error.to_string());
    check_access(call, Operation::Read, group).map_err(refuse)?;
    let names = request.subscribed_topic_names.as_ref();
    let names: Option<BTreeSet<_>> = names.map(|names| names.iter().map(|n| name(n)).collect());
    for topic in names.iter().flatten() {
        if !call.authorize(Operation::Describe, Resource::Topic(topic)) {
            return Err(refuse(ErrorCode::TopicAuthorizationFailed));
        }
    }
    Ok(names)
}

/// Converts the request into the coordinator's form, if it is valid.
fn beat(
    call: &Call<'_>,
    names: Option<BTreeSet<Arc<str>>>,
    matched: Option<BTreeSet<Arc<str>>>,
    request: ConsumerGroupHeartbeatRequest,
) -> Result<Heartbeat, Refusal> {
    let member = match request.member_id.is_empty() {
        true => uuid::Uuid::now_v7().to_string().into(),
        false => name(&request.member_id),
    };
    Ok(Heartbeat {
        epoch: request.member_epoch,
        instance: request.instance_id.as_ref().map(name),
        client: client(call),
        user: call.user(),
        rebalance_timeout_ms: u64::try_from(request.rebalance_timeout_ms).ok(),
        assignor: request
            .server_assignor
            .as_deref()
            .map(assignor)
            .transpose()?,
        owned: request.topic_partitions.map(owned),
        pattern: request.subscribed_topic_regex.as_ref().map(name),
        member,
        names,
        matched,
    })
}

fn check(call: &Call<'_>, request: &ConsumerGroupHeartbeatRequest) -> Result<(), Refusal> {
    let joins = request.member_epoch == JOINS;
    let owns_nothing = request.topic_partitions.as_ref().is_some_and(Vec::is_empty);
    let reads =
        request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some();
    let names = [
        Some(&request.member_id),
        request.instance_id.as_ref(),
        request.subscribed_topic_regex.as_ref(),
    ];
    let problem = if request.member_epoch < PAUSES {
        "invalid member epoch"
    } else if request.member_id.is_empty() && (!joins || call.version >= OWN_ID) {
        "a member id is required"
    } else if joins && request.rebalance_timeout_ms < 0 {
        "a joining member must set a rebalance timeout"
    } else if joins && !owns_nothing {
        "a joining member must not own partitions"
    } else if joins && !reads {
        "a joining member must subscribe to topics"
    } else if request.member_epoch == PAUSES && request.instance_id.is_none() {
        "only a static member (with an instance id) can leave temporarily"
    } else if names
        .into_iter()
        .flatten()
        .any(|name| name.len() > NAME_BYTES_MAX)
    {
        "a name is too long"
    } else {
        return Ok(());
    };
    Err((ErrorCode::InvalidRequest, problem.to_owned()))
}

fn assignor(wanted: &str) -> Result<Assignor, Refusal> {
    let known = Assignor::ALL.into_iter().find(|one| one.name() == wanted);
    known.ok_or_else(|| {
        let known = Assignor::ALL.map(Assignor::name).join(", ");
        let text = format!("unknown assignor {wanted:?}. Hint: use one of: {known}");
        (ErrorCode::UnsupportedAssignor, text)
    })
}

/// Returns the topics that match `pattern` in full and that the client may describe.
fn matching(call: &Call<'_>, pattern: &str) -> Result<BTreeSet<Arc<str>>, Refusal> {
    if pattern.is_empty() {
        return Ok(BTreeSet::new());
    }
    // Topic names are ASCII.
    let whole = RegexBuilder::new(&format!("^(?:{pattern})$"))
        .unicode(false)
        .size_limit(PATTERN_BYTES_MAX)
        .build();
    let whole = whole.map_err(|error| (ErrorCode::InvalidRegularExpression, error.to_string()))?;
    let topics = call.shared.log.topics().into_iter().map(|(name, _)| name);
    let may_see = |name: &str| call.may(Operation::Describe, Resource::Topic(name));
    matched(&whole, topics, may_see, PATTERN_TIME_MAX)
}

/// Runs the regex only on topics that the client may describe. Otherwise timing would leak other
/// topics' names, letter by letter.
fn matched(
    whole: &Regex,
    topics: impl Iterator<Item = Arc<str>>,
    may_see: impl Fn(&str) -> bool,
    time_limit: Duration,
) -> Result<BTreeSet<Arc<str>>, Refusal> {
    let seen: Vec<_> = topics.filter(|name| may_see(name)).collect();
    let (began, mut found) = (thread_time(), BTreeSet::new());
    for names in seen.chunks(NAMES_AT_ONCE) {
        if thread_time().saturating_sub(began) > time_limit {
            let text = format!(
                "matching the pattern against {} topics takes more than {time_limit:?}. Hint: use a \
                 pattern with fewer repetitions",
                seen.len()
            );
            return Err((ErrorCode::InvalidRegularExpression, text));
        }
        let names = names.iter().filter(|name| whole.is_match(name.as_bytes()));
        found.extend(names.cloned());
    }
    Ok(found)
}

fn owned(topics: Vec<Owned>) -> Partitions {
    let topics = topics.into_iter();
    let partitions = topics.flat_map(|topic| {
        let partitions = topic.partitions.into_iter();
        partitions.map(move |partition| (topic.topic_id, partition as u32))
    });
    partitions.collect()
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[test]
    fn a_pattern_is_tried_only_on_topics_that_the_client_may_see() {
        let asked = RefCell::new(Vec::new());
        let may_see = |name: &str| {
            asked.borrow_mut().push(name.to_owned());
            name != "payroll"
        };
        let topics = ["orders", "payroll", "payments"];
        let whole = Regex::new("^pay.*$").expect("a pattern");
        let found = matched(
            &whole,
            topics.map(Arc::from).into_iter(),
            may_see,
            PATTERN_TIME_MAX,
        );
        assert_eq!(found, Ok(BTreeSet::from(["payments".into()])));
        // Authorization is checked before matching.
        assert_eq!(*asked.borrow(), topics);
    }

    #[test]
    fn a_pattern_that_takes_too_long_is_given_up() {
        let whole = Regex::new("^(?:.*){300}[a-m].{30}#$").expect("a pattern");
        let topics = (0..25_000).map(|n| format!("{n}az").repeat(30).into());
        let found = matched(&whole, topics, |_| true, Duration::from_millis(1));
        let (error, text) = found.expect_err("too long");
        assert_eq!(error, ErrorCode::InvalidRegularExpression, "{text}");
    }
}
