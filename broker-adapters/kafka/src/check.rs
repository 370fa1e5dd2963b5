//! Whether a cluster accepts the login, and has what publishing needs.

use std::collections::BTreeSet;

use outbox_core::CheckError;

use crate::options::Options;
use crate::producer::topic_problem;

/// Uses a connection of its own, so publishing can continue. Also checks the topics and subjects
/// that are known before there is a message.
pub(crate) async fn check(options: &Options) -> Result<(), CheckError> {
    match &options.avro {
        Some(avro) => tokio::try_join!(check_cluster(options), avro.check()).map(drop),
        None => check_cluster(options).await,
    }
}

/// Like [`check`], without the schema registry, which readers do not need.
pub(crate) async fn check_cluster(options: &Options) -> Result<(), CheckError> {
    let (mut cluster, topics) = (options.cluster(), options.naming.known());
    let names: BTreeSet<&str> = topics.iter().map(String::as_str).collect();
    let described = cluster.describe(&names).await;
    described.map_err(|error| CheckError::Unavailable(error.to_string()))?;
    for name in names {
        let problem = |error| format!("topic {name:?}: {}", topic_problem(error));
        let topic = cluster.topic(name);
        topic.map_err(|error| CheckError::Unavailable(problem(error)))?;
    }
    Ok(())
}
