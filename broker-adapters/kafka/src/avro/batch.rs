//! Encodes the payloads of a batch, and decides which messages wait and which are dead.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::num::NonZeroUsize;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use futures_util::future::join_all;
use outbox_broker_kit::Naming;
use outbox_core::{Batch, Class, KeyRef, Outcome, Pending};
use tokio::time::Instant;

use super::Avro;
use super::cache::Subject;
use super::codec::{Unfit, Versions, is_framed};
use super::datum::Datum;
use super::misfit::Misfit;
use crate::work::{Work, failure};

/// The media type of an encoded payload.
const AVRO: &str = "application/avro";
/// The raw formats send a message's own header of this name.
const CONTENT_TYPE: &str = "content-type";
/// The fewest messages that are worth a thread of their own.
const CHUNK_MIN: usize = 512;

static CORES: LazyLock<usize> =
    LazyLock::new(|| std::thread::available_parallelism().map_or(1, NonZeroUsize::get));

/// A batch as it is sent.
pub(crate) struct Encoded<'a> {
    batch: Cow<'a, Batch>,
    /// The messages that have no Avro payload, by number, with their outcome.
    withheld: Vec<(usize, Outcome)>,
}

/// `None` for a message that follows an unfit one of its key.
type Payloads = Vec<Option<Result<Bytes, Unfit>>>;

impl<'a> Encoded<'a> {
    /// Returns `batch` unchanged without a registry.
    pub async fn new(batch: &'a Batch, avro: Option<&Avro>) -> Self {
        let (mut encoded, mut withheld) = (Cow::Borrowed(batch), Vec::new());
        if let Some(avro) = avro {
            let (subjects, began) = (by_subject(avro, batch), Instant::now());
            let encode = |(name, numbers): &(String, Vec<usize>)| {
                encode_subject(
                    avro.cache.subject(name),
                    batch,
                    numbers.clone(),
                    avro.is_strict,
                    began,
                )
            };
            let results = join_all(subjects.iter().map(encode)).await;
            let numbers = subjects.iter().flat_map(|(_, numbers)| numbers);
            let content_type = Arc::from(AVRO);
            for (&number, result) in numbers.zip(results.into_iter().flatten()) {
                let message = &mut encoded.to_mut().messages[number];
                match result {
                    Ok(payload) => replace_payload(message, payload, &content_type),
                    Err(outcome) => withheld.push((number, outcome)),
                }
            }
            withheld.sort_unstable_by_key(|(number, _)| *number);
        }
        Self {
            batch: encoded,
            withheld,
        }
    }

    /// Takes the arguments of [`Work::new`].
    pub fn work(&'a self, naming: &'a Naming, reserved: &str) -> Work<'a> {
        Work::new(&self.batch, naming, reserved).withholding(&self.withheld)
    }
}

/// Returns the numbers of the messages to encode. Tombstones and framed payloads are not encoded.
fn by_subject(avro: &Avro, batch: &Batch) -> Vec<(String, Vec<usize>)> {
    let mut subjects = HashMap::<_, Vec<_>>::new();
    for (number, message) in batch.messages.iter().enumerate() {
        if matches!(message.record_value(), Ok(Some(payload)) if !is_framed(payload)) {
            let numbers = subjects.entry(avro.subject(message)).or_default();
            numbers.push(number);
        }
    }
    subjects.into_iter().collect()
}

fn replace_payload(message: &mut Pending, payload: Bytes, content_type: &Arc<str>) {
    (message.payload, message.content_type) = (payload, content_type.clone());
    let has_own_type = message.header(CONTENT_TYPE).is_some();
    if let Some(headers) = message.headers.as_mut().filter(|_| has_own_type) {
        Arc::make_mut(headers).insert(CONTENT_TYPE.to_owned(), AVRO.to_owned());
    }
}

/// Returns the payload or the outcome of each of `numbers`.
async fn encode_subject(
    subject: Subject,
    batch: &Batch,
    numbers: Vec<usize>,
    is_strict: bool,
    began: Instant,
) -> Vec<Result<Bytes, Outcome>> {
    let outage = |text: &str| Outcome::Failed(failure(Class::Outage, text));
    let mut versions = match subject.schema().await {
        Ok(cached) => cached.versions,
        Err(problem) => return vec![Err(outage(&problem)); numbers.len()],
    };
    let identity = |number: &usize| batch.messages[*number].identity();
    let (payloads, unconfirmed) = loop {
        let payloads = encode(&versions, batch, &numbers, is_strict).await;
        let misfits = numbers.iter().zip(&payloads);
        let misfits = misfits.filter(|(_, payload)| matches!(payload, Some(Err(_))));
        let misfits: Vec<_> = misfits.map(|(number, _)| identity(number)).collect();
        if misfits.is_empty() {
            break (payloads, None);
        }
        // They may fit a version that is not cached.
        let all = numbers.iter().map(identity);
        match subject.schema_for_misfits(&misfits, all, began).await {
            Ok(current) if !Arc::ptr_eq(&current.versions, &versions) => {
                versions = current.versions
            }
            confirmed => break (payloads, confirmed.err()),
        }
    };
    let outcome = |unfit| match (unfit, &unconfirmed) {
        (Unfit::Rule(problem), _) => outage(&problem),
        (Unfit::Misfit(_), Some(problem)) => outage(problem),
        (Unfit::Misfit(misfit), None) => dead(&subject.name, &versions, &misfit),
    };
    let result = |payload: Option<Result<_, _>>| payload.ok_or(Outcome::Untried)?.map_err(outcome);
    payloads.into_iter().map(result).collect()
}

fn dead(subject: &str, versions: &Versions, misfit: &Misfit) -> Outcome {
    let earlier = match versions.earlier.is_empty() {
        true => "",
        false => " No earlier version fits either.",
    };
    let text = format!(
        "the payload does not fit version {} of subject {subject:?}: {misfit}.{earlier} Hint: \
         repair it with `outbox dead edit`, or register a schema that fits and resend it",
        versions.latest.version
    );
    Outcome::Failed(failure(Class::Permanent, text))
}

/// Encodes in threads that may block.
async fn encode(
    versions: &Arc<Versions>,
    batch: &Batch,
    numbers: &[usize],
    is_strict: bool,
) -> Payloads {
    let threads = (numbers.len() / CHUNK_MIN).clamp(1, *CORES);
    let chunks = numbers.chunks(numbers.len().div_ceil(threads).max(1));
    let tasks = chunks.map(|chunk| {
        let job = |&number: &usize| {
            let message = &batch.messages[number];
            let key = message.key_ref().filter(|_| batch.ordered);
            (key, message.payload.clone())
        };
        let (versions, jobs): (_, Vec<_>) = (versions.clone(), chunk.iter().map(job).collect());
        let task = tokio::task::spawn_blocking(move || encode_chunk(&versions, jobs, is_strict));
        // The task fails only while the runtime shuts down, or by a panic.
        async { task.await.unwrap_or_else(|_| vec![None; chunk.len()]) }
    });
    join_all(tasks).await.into_iter().flatten().collect()
}

fn encode_chunk(
    versions: &Versions,
    jobs: Vec<(Option<KeyRef>, Bytes)>,
    is_strict: bool,
) -> Payloads {
    let (mut datum, mut stopped) = (Datum::default(), HashSet::new());
    let encode = |(key, json): (Option<KeyRef>, Bytes)| {
        if key.as_ref().is_some_and(|key| stopped.contains(key)) {
            return None;
        }
        let payload = versions.encode(&json, is_strict, &mut datum);
        Some(payload.inspect_err(|_| stopped.extend(key)))
    };
    jobs.into_iter().map(encode).collect()
}
