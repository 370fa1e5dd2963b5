//! Removes the marks of expired days.

use chrono::NaiveDate;
use futures_util::future::try_join_all;
use zookeeper_client::{Client, Error};

use crate::paths::NodePaths;

/// Users filter log output by this name, so it does not follow the module's path.
const LOGGER: &str = "outbox_zookeeper::old";

/// Marks that are removed at a time.
const AT_ONCE: usize = 100;

/// Removes the days before `first`. Other processes may do so concurrently, and the next run finds
/// any leftovers.
pub async fn remove_old(client: Client, paths: NodePaths, first: NaiveDate) {
    let days = paths.days();
    let is_old = |day: &String| day.parse::<NaiveDate>().is_ok_and(|day| day < first);
    let removed = async {
        for day in children(&client, &days)
            .await?
            .iter()
            .filter(|day| is_old(day))
        {
            let day = format!("{days}/{day}");
            for shard in children(&client, &day).await? {
                let shard = format!("{day}/{shard}");
                for marks in children(&client, &shard).await?.chunks(AT_ONCE) {
                    let removals = marks
                        .iter()
                        .map(|mark| remove(&client, format!("{shard}/{mark}")));
                    try_join_all(removals).await?;
                }
                remove(&client, shard).await?;
            }
            remove(&client, day).await?;
        }
        Ok::<(), Error>(())
    };
    if let Err(error) = removed.await {
        tracing::debug!(
            target: LOGGER,
            %days, %error,
            "cannot delete old inbox entries; the next cleanup will retry"
        );
    }
}

async fn children(client: &Client, path: &str) -> Result<Vec<String>, Error> {
    match client.list_children(path).await {
        Err(Error::NoNode) => Ok(Vec::new()),
        listed => listed,
    }
}

async fn remove(client: &Client, path: String) -> Result<(), Error> {
    match client.delete(&path, None).await {
        Err(Error::NoNode) => Ok(()),
        removed => removed,
    }
}
