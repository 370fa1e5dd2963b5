//! The steps of a session: fence the previous relay, learn what was published, and publish in
//! transactions.

use std::collections::BTreeSet;

use outbox_broker_kit::store_of;
use outbox_core::{Class, Stopped};
use proto_kafka::ResponseError as Code;
use uuid::Uuid;

use super::journal::{End, Journal, Reader, create_if_missing, unusable};
use super::positions::{ENTRY, Position, Positions};
use super::sessions::Sessions;
use super::transactions::Transactions;
use crate::options::Options;
use crate::producer::{Call, Outgoing, Producer, Queue, outage, topic_problem};
use crate::work::failure;

pub(super) struct Publisher {
    pub producer: Producer,
    options: Options,
    sessions: Sessions,
}

impl Publisher {
    pub fn new(options: &Options) -> Self {
        Self {
            producer: Producer::new(options),
            options: options.clone(),
            sessions: Sessions::new(),
        }
    }

    pub fn drop_idle_sessions(&mut self) {
        self.sessions.drop_idle();
    }

    pub async fn publish(&mut self, call: &mut Call<'_>) -> Result<(), Stopped> {
        // Otherwise the header is the service's own, and must not select the positions.
        let first = call.work.batch().messages.first();
        let store = first.filter(|_| self.options.is_shared).and_then(store_of);
        self.sessions.select(store, &mut self.producer);
        // The first failure may only mean that the session has expired, or was fenced. A new one
        // reads the positions, which show which relay leads.
        let mut may_restart = true;
        while call.is_open() {
            let was_open = self.sessions.current.transactions.is_some();
            match self.round(call).await {
                Ok(()) => {}
                Err(Stopped::Fenced { newer: None }) if may_restart => may_restart = false,
                Err(Stopped::Fenced { newer: None }) => {
                    let text = "another relay is publishing to this destination concurrently";
                    return Err(Stopped::Outage(text.to_owned()));
                }
                Err(Stopped::Outage(_)) if may_restart && was_open && call.is_timely() => {
                    may_restart = false;
                }
                Err(stopped) => return Err(stopped),
            }
        }
        Ok(())
    }

    /// Sends one round in one transaction. If that is not committed, nothing of it was sent.
    async fn round(&mut self, call: &mut Call<'_>) -> Result<(), Stopped> {
        let batch = call.work.batch();
        let is_open = self.producer.id().is_some()
            && (self.sessions.current.journal.as_ref())
                .is_some_and(|journal| journal.fence == batch.fence && covers(journal, call));
        let mut session = match self
            .sessions
            .current
            .transactions
            .take()
            .filter(|_| is_open)
        {
            Some(session) => session,
            None => self.begin(call).await?,
        };
        if let Some(journal) = &self.sessions.current.journal {
            journal.leave_out_known(&mut call.work)?;
        }
        let positions = self.positions_queue(&self.positions_topic(call)).await?;
        let queues = self.producer.route(call).await?;
        let records_max = self.producer.capacity(&positions, ENTRY);
        let batches = self.producer.encode(call, queues, records_max);
        let mut numbers: Vec<_> = batches
            .iter()
            .flat_map(Outgoing::numbers)
            .copied()
            .collect();
        numbers.sort_unstable();
        if !numbers.is_empty() {
            let position = Position {
                epoch: batch.fence.epoch,
                session: Uuid::now_v7(),
                messages: numbers
                    .iter()
                    .map(|&n| call.work.message(n).identity())
                    .collect(),
            };
            let ended = self.transaction(&mut session, call, batches, (positions, &position));
            let ended = ended.await;
            match (&ended, &mut self.sessions.current.journal) {
                (Ok(None), Some(journal)) => journal.positions.add(&position),
                (Err(_), Some(journal)) => {
                    journal.unconfirmed = position.messages.into_iter().collect();
                    call.work.roll_back(&numbers);
                }
                _ => call.work.roll_back(&numbers),
            }
            ended?;
        }
        self.sessions.current.transactions = Some(session);
        Ok(())
    }

    /// Writes `batches` and `position` together. Returns why they were not committed, if so.
    async fn transaction(
        &mut self,
        session: &mut Transactions,
        call: &mut Call<'_>,
        mut batches: Vec<Outgoing>,
        (positions, position): (Queue, &Position),
    ) -> Result<Option<String>, Stopped> {
        let (topic, key) = (
            positions.partition.topic.clone(),
            &call.work.batch().fence.incarnation,
        );
        let value = position.to_bytes().into();
        let record = self
            .producer
            .encode_record(positions, key.as_bytes(), value);
        batches.push(record.ok_or(Stopped::Fenced { newer: None })?);
        let partitions: Vec<_> = batches.iter().map(|batch| &batch.queue.partition).collect();
        let denied = session
            .open(&mut self.producer.cluster, &partitions)
            .await?;
        if let Some((_, code)) = denied.first() {
            self.producer.withdraw(&batches);
            for (name, code) in &denied {
                self.producer.cluster.invalidate(name);
                if **name == *topic {
                    return Err(unusable(&topic, &code.to_string()));
                }
                let text = format!("topic {name:?}: {}", topic_problem(*code));
                let mut numbers = call.work.left();
                numbers.retain(|&number| call.work.topic(number) == name);
                call.work.fail_all(&numbers, &failure(Class::Outage, text));
            }
            return Ok(Some(code.to_string()));
        }
        let mut problem = self.producer.send(call, batches, Some(&session.id)).await?;
        // Without an ID, a batch may still be on its way. The next session's epoch fences it.
        if self.producer.id().is_some() {
            session
                .end(&mut self.producer.cluster, problem.is_none())
                .await?;
        } else {
            // It also aborts this transaction, even if every batch was acknowledged.
            problem.get_or_insert_with(|| "the producer lost its ID before the commit".to_owned());
        }
        match call.take_record_failure() {
            Some(reason) => Err(unusable(&topic, &reason)),
            None => Ok(problem),
        }
    }

    fn positions_topic(&self, call: &Call<'_>) -> String {
        let (fence, store) = (&call.work.batch().fence, self.sessions.store.as_deref());
        self.options.positions_of(&fence.destination, store)
    }

    async fn positions_queue(&mut self, topic: &str) -> Result<Queue, Stopped> {
        let queue = self.producer.first_partition(topic).await;
        queue.map_err(|problem| unusable(topic, &problem))
    }

    /// Begins a session. What it reads stays in the journal, even if it fails.
    ///
    /// # Errors
    /// `Fenced` when a newer epoch has published.
    async fn begin(&mut self, call: &mut Call<'_>) -> Result<Transactions, Stopped> {
        let (fence, topic) = (&call.work.batch().fence, self.positions_topic(call));
        let cluster = &mut self.producer.cluster;
        if create_if_missing(cluster, &topic).await? && self.sessions.current.journal.is_some() {
            tracing::warn!(
                topic,
                "the positions topic of exactly_once was deleted, and has been created again. \
                 Messages that were published but not settled can be published twice"
            );
        }
        let generation = cluster.generation;
        let topic_id = cluster.topic(&topic).map_or(Uuid::nil(), |topic| topic.id);
        let known = self
            .sessions
            .current
            .journal
            .take_if(|journal| journal.is_of(&topic, fence, generation));
        let mut journal = known.unwrap_or_else(|| {
            let mut journal = Journal::new(topic, fence, generation);
            journal.skip_to_bookmark(topic_id);
            journal
        });
        journal.fence = fence.clone();
        if !covers(&journal, call) {
            journal.rewind();
        }
        let has_name = self.sessions.store.is_some();
        if has_name && journal.is_unread() {
            journal.positions = self.inherited(call).await?;
        }
        self.sessions.current.journal = Some(journal);
        let reader = self.read(None, End::Now).await?;
        let session = self
            .claim(call, reader, &self.positions_topic(call))
            .await?;
        if let Some(journal) = self.sessions.current.journal.as_ref().filter(|_| has_name) {
            journal.set_bookmark(topic_id);
        }
        Ok(session)
    }

    /// Returns what the store published while it was a relay's only one, and fences that relay.
    async fn inherited(&mut self, call: &mut Call<'_>) -> Result<Positions, Stopped> {
        let (fence, cluster) = (&call.work.batch().fence, &mut self.producer.cluster);
        let topic = self.options.positions_of(&fence.destination, None);
        cluster
            .describe(&BTreeSet::from([&*topic]))
            .await
            .map_err(outage)?;
        match cluster.topic(&topic) {
            Ok(_) => {}
            Err(Code::UnknownTopicOrPartition | Code::TopicAuthorizationFailed) => {
                return Ok(Positions::default());
            }
            Err(code) => return Err(unusable(&topic, &code.to_string())),
        }
        // A long topic takes several calls to read.
        let (journal, generation) = (&mut self.sessions.current.journal, cluster.generation);
        journal.take_if(|journal| !journal.is_of(&topic, fence, generation));
        journal.get_or_insert_with(|| Journal::new(topic.clone(), fence, generation));
        let reader = self.read(None, End::Now).await?;
        // Every relay commits a claim before it publishes, so other stores have none here.
        if self
            .sessions
            .current
            .journal
            .as_ref()
            .is_some_and(|journal| !journal.positions.is_empty())
        {
            self.claim(call, reader, &topic).await?;
        }
        let journal = self.sessions.current.journal.take();
        Ok(journal.map(|journal| journal.positions).unwrap_or_default())
    }

    /// Fences the previous producer, commits a claim to the journal's `topic`, and reads up to it.
    async fn claim(
        &mut self,
        call: &mut Call<'_>,
        reader: Reader,
        topic: &str,
    ) -> Result<Transactions, Stopped> {
        let fence = &call.work.batch().fence;
        // A relay that has been replaced must not fence its successor.
        if let Some(journal) = &self.sessions.current.journal {
            journal.positions.expect(fence.epoch, None)?;
        }
        let begun = Transactions::begin(&mut self.producer.cluster, fence).await;
        let mut session = begun.map_err(outage)?;
        self.producer.assign(session.producer);
        let claim = Position {
            epoch: fence.epoch,
            session: Uuid::now_v7(),
            messages: Vec::new(),
        };
        let positions = (self.positions_queue(topic).await?, &claim);
        let claimed = self.transaction(&mut session, call, Vec::new(), positions);
        if let Some(problem) = claimed.await? {
            return Err(Stopped::Outage(problem));
        }
        let reader = self.read(Some(reader), End::Claim(claim.session)).await?;
        drop(reader);
        Ok(session)
    }

    /// Reads the positions as far as `end`, in a thread that may block.
    async fn read(&mut self, reader: Option<Reader>, end: End) -> Result<Reader, Stopped> {
        let (mut journal, options) = (self.sessions.current.journal.take(), self.options.clone());
        let read = tokio::task::spawn_blocking(move || {
            let read = journal
                .as_mut()
                .map(|known| known.read(&options, reader, end));
            (journal, read)
        });
        let (journal, read) = read.await.map_err(|e| Stopped::Outage(e.to_string()))?;
        self.sessions.current.journal = journal;
        read.unwrap_or(Err(Stopped::Fenced { newer: None }))
    }
}

/// Whether `journal` has read every position that may name a message of `call`.
fn covers(journal: &Journal, call: &Call<'_>) -> bool {
    let mut messages = call.work.batch().messages.iter();
    messages.all(|message| journal.positions.covers(message))
}
