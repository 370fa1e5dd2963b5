//! Whether a cluster lets us in.

use std::time::Duration;

use outbox_core::{CheckError, Fence};
use rdkafka::producer::Producer as _;
use rdkafka::types::RDKafkaErrorCode as Code;
use tokio::time::Instant;

use crate::classify::topic_problem;
use crate::memory::BATCH_BYTES;
use crate::options::Options;
use crate::producer::{News, Producer, code};

/// A server that works has answered by then.
const ANSWERS_WITHIN: Duration = Duration::from_secs(8);

/// Connections that are refused may be another node's: time enough for one that is let in.
const REFUSED_WITHIN: Duration = Duration::from_secs(1);

/// Connects on its own, beside whatever is being published.
pub(crate) async fn check(options: &Options) -> Result<(), CheckError> {
    let unavailable = |text: String| Err(CheckError::Unavailable(text));
    let mut producer = match Producer::new(&options.client(), &options.tokens) {
        Ok(producer) => producer,
        // A file that is missing, or a certificate that cannot be read.
        Err(error) => return unavailable(error.to_string()),
    };
    let client = producer.inner();
    let mut asked = tokio::task::spawn_blocking(move || {
        let cluster = client.client().fetch_cluster_id(ANSWERS_WITHIN);
        cluster.is_some()
    });
    let mut until = Instant::now() + ANSWERS_WITHIN * 2;
    loop {
        tokio::select! {
            answered = &mut asked => return match answered {
                Ok(true) => expect_topics(&producer, &options.naming.known()).await,
                _ => unavailable(told(producer.last_trouble().text)),
            },
            // Who is refused need not wait for the end.
            news = producer.news(until) => match news {
                News::Trouble(trouble) if trouble.is_refused => return unavailable(trouble.text),
                News::Trouble(trouble) if trouble.is_down => {
                    until = until.min(Instant::now() + REFUSED_WITHIN);
                }
                News::Silence => return unavailable(told(producer.last_trouble().text)),
                _ => {}
            },
        }
    }
}

/// Returns whether the broker at `node` responds on a new connection within `timeout`.
pub(crate) async fn responds(options: &Options, node: &str, timeout: Duration) -> bool {
    let mut config = options.client();
    config.set("bootstrap.servers", node);
    let Ok(producer) = Producer::new(&config, &options.tokens) else {
        return false;
    };
    let client = producer.inner();
    let ask = move || client.client().fetch_cluster_id(timeout).is_some();
    tokio::task::spawn_blocking(ask).await.unwrap_or(false)
}

/// Those that are known before a message.
async fn expect_topics(producer: &Producer, topics: &[String]) -> Result<(), CheckError> {
    for topic in topics {
        if let Err(Some(code)) = producer.ask_about(topic).await {
            let problem = topic_problem(code);
            return Err(CheckError::Unavailable(format!(
                "topic {topic:?}: {problem}"
            )));
        }
    }
    Ok(())
}

/// Whether it has transactions. Its coordinator learns a name by that, and nothing is written.
///
/// # Errors
/// `Unfit` when it has none.
pub(crate) async fn check_transactions(options: &Options) -> Result<(), CheckError> {
    let fence = Fence {
        incarnation: "check".into(),
        destination: "transactions".into(),
        epoch: 0,
    };
    let config = options.transactional(BATCH_BYTES, &fence);
    let producer = Producer::new(&config, &options.tokens);
    let producer = producer.map_err(|error| CheckError::Unavailable(error.to_string()))?;
    let client = producer.inner();
    let begun = tokio::task::spawn_blocking(move || client.init_transactions(ANSWERS_WITHIN));
    let begun = begun
        .await
        .map_err(|error| CheckError::Unavailable(error.to_string()))?;
    begun.map_err(|error| match code(&error) {
        Code::UnsupportedFeature | Code::UnsupportedVersion => CheckError::Unfit(format!(
            "exactly_once requires transactions, which this broker does not support: {error}"
        )),
        _ => CheckError::Unavailable(error.to_string()),
    })
}

fn told(text: String) -> String {
    match text.is_empty() {
        true => format!("no response from the broker within {ANSWERS_WITHIN:?}"),
        false => text,
    }
}
