//! The declarations of a store, and the configurations of its relays.

use std::time::Duration;

use async_trait::async_trait;
use outbox_core::fleet::{Amendment, Fleet, RelayConfig, Roster, Uncovered};
use outbox_core::{Seq, StoreError, TopicPattern};

use super::{catch_up, declare};
use crate::handle::MySqlStore;
use crate::heartbeat::LastHeartbeat;
use crate::read::roster;
use crate::sql::row::get;
use crate::sql::{Sql, sql};

const PUBLISH: &str = "publish the relay's configuration";
const SEARCH: &str = "search for skipped messages";

#[async_trait]
#[outbox_macros::outline]
impl Fleet for MySqlStore {
    async fn roster(&self) -> Result<Roster, StoreError> {
        let mut db = self.db("read the destinations and the relays").await?;
        let mut roster = roster::of_visitors(&mut db).await?;
        roster::complete(&mut db, &mut roster).await?;
        Ok(roster)
    }

    async fn join(
        &self,
        instance: &str,
        config: &RelayConfig,
        silence: Duration,
    ) -> Result<Option<Duration>, StoreError> {
        let mut db = self.db(PUBLISH).await?;
        let relays = db.map(LastHeartbeat::query("y.config"), |row| {
            let theirs: Option<String> = get(row, LastHeartbeat::EXTRA)?;
            Ok((LastHeartbeat::from_row(row)?, theirs))
        });
        let holder = relays
            .await?
            .into_iter()
            .find(|(relay, _)| relay.instance == instance);
        let json = config.encode();
        let take = match holder {
            None => sql!(
                "insert ignore into outbox_relay (instance, beat, beat_at, config) \
                 values ({instance}, 1, utc_timestamp(6), {json})",
                instance,
                json
            ),
            Some((relay, theirs)) => {
                let is_own = theirs
                    .as_ref()
                    .is_some_and(|text| text.starts_with(&config.prefix()));
                if !is_own && relay.silence() < silence {
                    return Ok(Some(relay.silence()));
                }
                sql!(
                    "update outbox_relay set beat = beat + 1, beat_at = utc_timestamp(6), config = {json} \
                      where instance = {instance} and config <=> {theirs}",
                    json,
                    instance,
                    theirs
                )
            }
        };
        if db.run(take).await? == 0 {
            // Another process has just been faster.
            return Ok(Some(Duration::ZERO));
        }
        db.run(beside_visit(instance, &json)).await.map(|_| None)
    }

    async fn announce(&self, instance: &str, config: &RelayConfig) -> Result<(), StoreError> {
        let json = config.encode();
        let updates = sql!(
            "{visit}; update outbox_relay set config = {json} \
              where instance = {instance} and (config is null or instr(config, {prefix}) = 1)",
            visit = beside_visit(instance, &json),
            json,
            instance,
            prefix = config.prefix()
        );
        self.db(PUBLISH).await?.run(updates).await.map(drop)
    }

    async fn amend(&self, amendments: &[Amendment]) -> Result<Option<u64>, StoreError> {
        let wanted = amendments.iter().map(|one| (&one.destination, Some(one)));
        declare::write(self, &wanted.collect::<Vec<_>>()).await
    }

    async fn passed(&self, destination: &str) -> Result<Seq, StoreError> {
        let stored = declare::stored(&mut self.db(SEARCH).await?, destination).await?;
        Ok(stored.map_or(0, |(_, cursor)| cursor))
    }

    async fn uncovered(
        &self,
        destination: &str,
        pattern: &TopicPattern,
        from: Seq,
    ) -> Result<Option<Uncovered>, StoreError> {
        self.sequencer().catch_up().await?;
        catch_up::find(&mut self.db(SEARCH).await?, destination, pattern, from).await
    }
}

fn beside_visit(instance: &str, json: &str) -> Sql {
    sql!(
        "update outbox_visit set config = {json} where instance = {instance}",
        json,
        instance
    )
}
