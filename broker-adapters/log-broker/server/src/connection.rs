//! The request loop of one connection.
//!
//! One task handles a connection's requests in order. Only the appends of Produce requests overlap.
//! Any other request runs after all earlier responses have been sent, because clients expect it to
//! see the effects of their earlier requests.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use crate::admission::Cooldown;
use crate::api::{self, Api, Call, Opened};
use crate::blocking::block_in_place_if;
use crate::codec::{ApiKey, Frame, FrameReader, ProduceRequest, Reply, RequestHeader, Reservation};
use crate::error::ConnectionError;
use crate::limits::{
    ANSWER_BYTES_FREE, ANSWER_BYTES_OF_ONE_MAX, BYTES_WITHOUT_TURN, FIRST_REQUEST_MAX,
    LOOK_BYTES_FREE, LOOK_SEND_MAX, QUOTA_LOOK, READ_BYTES, RECEIVE_TIME_MAX,
};
use crate::pipeline::{InFlight, Pipeline};
use crate::quotas::{QueueGuard, Usage, timed};
use crate::security;
use crate::session::Session;
use crate::shared::Shared;
use crate::tenant::Permit;
use crate::transport::{Transport, send_reply};

/// Initial buffer capacity, enough for a few Produce responses.
const RESPONSE_BYTES_USUAL: usize = 512;

/// One client's connection.
pub(crate) struct Connection<W> {
    shared: Arc<Shared>,
    session: Arc<Session>,
    transport: W,
    reader: FrameReader,
    pipeline: Pipeline,
    /// Whether the client has sent any request.
    has_requested: bool,
    /// The number of requests that it sent before authenticating.
    requests_before_login: usize,
    /// The cooldown of its admission token. Cancelled once the client has any permission.
    cooldown: Option<Cooldown>,
}

/// What woke the request loop.
enum Event {
    /// The oldest request in the pipeline is done.
    Done,
    /// More bytes arrived, or the throttle ended and buffered requests can be processed.
    Received,
    /// The client disconnected or reached the idle timeout, or the broker is stopping.
    End,
}

impl<W: Transport> Connection<W> {
    pub fn new(
        shared: Arc<Shared>,
        session: Arc<Session>,
        transport: W,
        cooldown: Cooldown,
    ) -> Self {
        let limit = request_bytes_max(&shared, &session);
        let reader = FrameReader::new(limit, shared.receive_budget.of(session.tenant()));
        Self {
            shared,
            session,
            transport,
            reader,
            pipeline: Pipeline::default(),
            has_requested: false,
            requests_before_login: 0,
            cooldown: Some(cooldown),
        }
    }

    /// Serves the client until it disconnects, the broker stops, or the client misbehaves. In the
    /// first two cases, in-flight Produce requests complete and get their responses.
    ///
    /// # Errors
    /// The reason why the broker closes the connection.
    pub async fn run(mut self) -> Result<(), ConnectionError> {
        loop {
            // `wait` must get the value read here. If it checked again and the throttle had just
            // ended, buffered requests would stall until more bytes arrived.
            let mut throttled_until = self.session.throttled_until();
            while self.pipeline.has_capacity() && throttled_until.is_none() {
                if self.session.principal().is_some()
                    && let Some(bytes) = self.reader.oversized()
                {
                    Box::pin(self.refuse_oversized(bytes)).await?;
                    throttled_until = self.session.throttled_until();
                    continue;
                }
                let Some(frame) = self.reader.next()? else {
                    break;
                };
                // Rejected requests never await, so they would otherwise starve other tasks.
                tokio::task::coop::consume_budget().await;
                // Boxed, or every idle connection would use as much memory as a busy one.
                Box::pin(self.take(frame)).await?;
                throttled_until = self.session.throttled_until();
                if throttled_until.is_some() {
                    self.shared.meters.throttled.increment(1);
                }
                if self.session.has_failed() {
                    return Ok(());
                }
            }
            match self.wait(throttled_until).await? {
                Event::Done => self.answer().await?,
                Event::Received => {}
                Event::End => return self.drain().await,
            }
        }
    }

    async fn wait(&mut self, throttled_until: Option<Instant>) -> Result<Event, ConnectionError> {
        let has_capacity = self.pipeline.has_capacity() && throttled_until.is_none();
        let (shared, pipeline) = (&*self.shared, &mut self.pipeline);
        let time_limit = match self.has_requested {
            true => shared.options.idle_time,
            false => shared.options.idle_time.min(FIRST_REQUEST_MAX),
        };
        let idle = pipeline.is_empty().then_some(time_limit);
        // All arms are cancel-safe: the pipeline keeps completed results, and received bytes stay
        // in the reader.
        tokio::select! {
            biased;
            () = pipeline.oldest_done(shared), if !pipeline.is_empty() => Ok(Event::Done),
            () = shared.stop.cancelled() => Ok(Event::End),
            () = throttle_end(throttled_until) => Ok(Event::Received),
            event = receive(&mut self.reader, &mut self.transport, idle), if has_capacity => {
                self.session.charge_reads(1);
                event
            }
        }
    }

    /// Starts a Produce request, or runs any other request to completion.
    async fn take(&mut self, frame: Frame) -> Result<(), ConnectionError> {
        let first = self.admit_request().await?;
        let bytes = frame.bytes.len();
        match api::open(frame.bytes, &self.session)? {
            Opened::Produce(head, body) => {
                let written = self.charge_produce(bytes).await?;
                let (started, worked) = timed(self.start_produce(&head, body)).await;
                let (mut started, budget) = started?;
                if let (Some(_), Some(meter)) = (&budget, self.session.meter()) {
                    meter.charge_turn(worked);
                }
                started.throttle_ms = written.max(self.session.charge(Usage::Worked(worked)));
                drop(frame.budget);
                self.pipeline.push(started, budget);
                Ok(())
            }
            Opened::Other(api, head, body) => {
                self.drain().await?;
                let permit = match api.is_describe() {
                    true => {
                        let describes = self.shared.describes.of(self.session.tenant());
                        describes
                            .take_after(self.session.wait_for_cpu_quota())
                            .await
                    }
                    false => None,
                };
                // The guard is never held across a long poll, a rebalance or a send.
                let first = first.filter(|_| !api.waits());
                let Some(reply) = self.run_alone(api, &head, body, frame.budget).await? else {
                    return Ok(());
                };
                drop(first);
                self.send_alone(reply, permit).await
            }
            Opened::Refused(reply) => {
                drop(first);
                self.drain().await?;
                send_reply(&mut self.transport, reply).await
            }
        }
    }

    /// Starts a Produce request once the user's partition budget and time quota allow it.
    async fn start_produce(
        &mut self,
        head: &RequestHeader,
        body: Bytes,
    ) -> Result<(InFlight, Option<Permit>), ConnectionError> {
        let decode = || ProduceRequest::decode(body.clone(), head.version);
        let (mut request, mut budget) = (decode()?, None);
        let partitions = request.partitions.len();
        if !self.pipeline.is_free(partitions) {
            let share = self.shared.pipeline_budget.of(self.session.tenant());
            let is_due = self.session.until_next_turn().is_zero();
            budget = is_due.then(|| share.clone().try_take(partitions)).flatten();
            if budget.is_none() {
                // Drop the decoded request while waiting, since it takes ten times its wire size.
                // Drain first, since this connection may itself hold the permits that it needs.
                drop(request);
                self.drain().await?;
                let paid = self.session.wait_for_cpu_quota();
                budget = share.take_many(partitions, paid).await;
                request = decode()?;
            }
        }
        let call = Call::new(&self.shared, &self.session, head);
        Ok((api::produce::start(&call, request).await, budget))
    }

    /// Waits until the next request may be processed. Requests of an unprivileged user are
    /// serialized and rate-limited.
    async fn admit_request(&mut self) -> Result<Option<QueueGuard>, ConnectionError> {
        if !std::mem::replace(&mut self.has_requested, true) {
            self.session.establish();
        }
        let checked = self.check_client();
        let unprivileged = self
            .session
            .is_unprivileged()
            .then(|| self.session.meter().cloned())
            .flatten();
        if checked.is_err() || unprivileged.is_some() {
            self.drain().await?;
        }
        checked?;
        let Some(meter) = unprivileged else {
            return Ok(None);
        };
        let (shared, session) = (&*self.shared, &*self.session);
        tokio::select! {
            biased;
            first = meter.wait_in_queue(|| session.refresh_permissions(&shared.security)) => Ok(first),
            () = self.transport.closed() => Err(ConnectionError::LeftQueue),
            () = shared.stop.cancelled() => Err(ConnectionError::Stopping),
        }
    }

    /// Checks that the client may send another request.
    fn check_client(&mut self) -> Result<(), ConnectionError> {
        let security = &self.shared.security;
        let Some(who) = self.session.principal() else {
            self.requests_before_login += 1;
            return match self.requests_before_login > security::limits::REQUESTS_MAX {
                true => Err(ConnectionError::NoLogin(security::limits::REQUESTS_MAX)),
                false => Ok(()),
            };
        };
        if !security.knows(who, self.session.since) {
            // After an error response, clients would keep the connection. Closing it makes them
            // reconnect and authenticate again.
            return Err(ConnectionError::NoLongerKnown);
        }
        self.refund_admission();
        Ok(())
    }

    /// Rechecks the client's permissions. Once it has any, its address becomes known and its
    /// admission is refunded.
    fn refund_admission(&mut self) {
        if self.session.refresh_permissions(&self.shared.security)
            && let Some(cooldown) = self.cooldown.take()
        {
            self.shared.known.add(self.session.peer.ip());
            self.shared.flood_guard.forget(self.session.peer.ip());
            cooldown.end();
        }
    }

    /// Delays a Produce request until the user's quota allows writes, then charges its bytes
    /// whether or not they are stored. Returns the throttle time in ms.
    ///
    /// # Errors
    /// When the client disconnects meanwhile. It will resend the request, and would otherwise be
    /// charged twice.
    async fn charge_produce(&mut self, bytes: usize) -> Result<i32, ConnectionError> {
        while self.session.is_produce_overdrawn() {
            self.drain().await?;
            tokio::select! {
                () = sleep(QUOTA_LOOK) => {}
                () = self.transport.closed() => return Err(ConnectionError::GaveUpOnQuota),
                () = self.shared.stop.cancelled() => return Err(ConnectionError::Stopping),
            }
        }
        Ok(self.session.charge(Usage::Written(bytes)))
    }

    /// Rejects a Produce request that exceeds the size limit.
    async fn refuse_oversized(&mut self, bytes: usize) -> Result<(), ConnectionError> {
        let first = self.admit_request().await?;
        let throttle_ms = self.charge_produce(bytes).await?;
        // Charged up front, because the client may never finish sending.
        self.session.charge_reads(bytes.div_ceil(READ_BYTES));
        drop(first);
        self.shared.meters.request(ApiKey::Produce as i16);
        self.drain().await?;
        let deadline = self.reader.deadline();
        let skimmed = tokio::select! {
            skimmed = timeout_at(deadline, self.reader.skim(&mut self.transport)) => skimmed,
            () = self.shared.stop.cancelled() => return Err(ConnectionError::Stopping),
        };
        let skimmed = skimmed.map_err(|_| ConnectionError::ReceiveStalled(RECEIVE_TIME_MAX))??;
        self.pipeline
            .push(InFlight::refused(skimmed, throttle_ms), None);
        self.answer().await
    }

    /// Runs a request to completion. Returns `None` if no response is to be sent.
    async fn run_alone(
        &mut self,
        api: Api,
        head: &RequestHeader,
        body: Bytes,
        budget: Reservation,
    ) -> Result<Option<Reply>, ConnectionError> {
        let call = Call::new(&self.shared, &self.session, head);
        let was_known = self.session.principal().is_some();
        // Boxed separately, or every Produce request would allocate as much as the largest handler.
        let reply = Box::pin(timed(answer(&call, api, body, budget)));
        let (reply, worked) = tokio::select! {
            biased;
            reply = reply => reply,
            // Detect a disconnect during the wait, because a rebalance may be waiting for this
            // member.
            () = self.transport.closed(), if api.is_cancelled_on_disconnect() => return Ok(None),
            // A client in a long poll or a rebalance sees the shutdown as a closed connection.
            () = self.shared.stop.cancelled() => return Ok(None),
        };
        self.session.charge(Usage::Worked(worked));
        if self.session.is_unanswered() {
            return Ok(None);
        }
        if !was_known && self.session.principal().is_some() {
            if let Some(user) = call.user() {
                let meters = self.shared.quotas.meters(&user);
                self.session.attach_meters(meters, &self.shared.security);
            }
            let limit = request_bytes_max(&self.shared, &self.session);
            let budget = self.shared.receive_budget.of(self.session.tenant());
            self.reader.serve(limit, budget);
            self.refund_admission();
        }
        reply.map(Some)
    }

    /// Sends the response to a request other than Produce. A large describe response keeps its
    /// tenant's permit until it is sent. It releases the global permit early, unless unread
    /// describe responses have used up their memory budget.
    async fn send_alone(
        &mut self,
        reply: Reply,
        permit: Option<Permit>,
    ) -> Result<(), ConnectionError> {
        let bytes = reply.frame_bytes();
        let budget = self.reserve_response(bytes);
        match permit {
            Some(mut permit) if budget.is_err() || bytes > LOOK_BYTES_FREE => {
                drop(budget);
                let unread = self.shared.unread_describes.of(self.session.tenant());
                let unread = unread.try_take(bytes);
                if unread.is_some() {
                    permit.release_global();
                }
                let sent = timeout(LOOK_SEND_MAX, send_reply(&mut self.transport, reply)).await;
                sent.unwrap_or(Err(ConnectionError::SendStalled(LOOK_SEND_MAX)))
            }
            permit => {
                let _permit = budget?;
                drop(permit);
                send_reply(&mut self.transport, reply).await
            }
        }
    }

    /// Reserves memory for a response until it is sent, so that clients that do not read cannot
    /// exhaust memory. Small responses are exempt.
    fn reserve_response(&self, bytes: usize) -> Result<Option<Permit>, ConnectionError> {
        if bytes <= ANSWER_BYTES_FREE {
            return Ok(None);
        }
        let budget = self.shared.response_budget.of(self.session.tenant());
        let budget = budget.try_take(bytes).map(Some);
        budget.ok_or(ConnectionError::Unread(ANSWER_BYTES_OF_ONE_MAX))
    }

    /// Sends the responses of completed Produce requests.
    async fn answer(&mut self) -> Result<(), ConnectionError> {
        // Not reused, or every idle connection would keep a buffer the size of its largest
        // response.
        let mut out = BytesMut::with_capacity(RESPONSE_BYTES_USUAL);
        let answered = self.pipeline.write_completed(&self.shared, &mut out);
        if !out.is_empty() {
            let answers = Reply::from(out.freeze());
            let _permit = self.reserve_response(answers.frame_bytes())?;
            send_reply(&mut self.transport, answers).await?;
        }
        answered
    }

    /// Waits for all in-flight Produce requests and sends their responses.
    async fn drain(&mut self) -> Result<(), ConnectionError> {
        while !self.pipeline.is_empty() {
            self.pipeline.oldest_done(&self.shared).await;
            self.answer().await?;
        }
        Ok(())
    }
}

/// Largest request that a client may send now.
fn request_bytes_max(shared: &Shared, session: &Session) -> usize {
    match session.principal() {
        Some(_) => shared.options.request_bytes_max,
        None => security::limits::REQUEST_BYTES_MAX,
    }
}

/// Runs a request to completion. A large request holds a CPU turn until it first waits. A describe
/// request keeps its turn, because it never waits for other clients. `budget` is the frame's memory
/// reservation, which a request that can wait for other clients releases after its first poll.
async fn answer(
    call: &Call<'_>,
    api: Api,
    body: Bytes,
    budget: Reservation,
) -> Result<Reply, ConnectionError> {
    let is_large = body.len() > BYTES_WITHOUT_TURN;
    if api.is_describe() {
        call.resume_turn().await;
    } else if is_large {
        call.begin_turn().await;
    }
    let mut budget = Some(budget);
    let mut answer = pin!(api::answer(call, api, body));
    poll_fn(|context| {
        // A spare worker thread is not enough: it may be parked, with only this thread to wake it.
        let polled = block_in_place_if(is_large || api.is_describe(), || {
            answer.as_mut().poll(context)
        });
        if !api.is_describe() {
            call.end_turn();
        }
        if api.waits() {
            budget = None;
        }
        polled
    })
    .await
}

/// Completes when the throttle ends. Never completes if there is none.
async fn throttle_end(throttled_until: Option<Instant>) {
    match throttled_until {
        Some(until) => sleep_until(until).await,
        None => std::future::pending().await,
    }
}

/// Receives more bytes of a request. `idle` is the timeout between requests, or `None` while the
/// client awaits a response.
async fn receive(
    reader: &mut FrameReader,
    transport: &mut impl Transport,
    idle: Option<std::time::Duration>,
) -> Result<Event, ConnectionError> {
    if !reader.is_empty() {
        return match timeout_at(reader.deadline(), reader.receive(transport)).await {
            Ok(count) => received(count?),
            Err(_) => Err(ConnectionError::ReceiveStalled(RECEIVE_TIME_MAX)),
        };
    }
    match idle {
        None => received(reader.receive(transport).await?),
        Some(idle) => match timeout(idle, reader.receive(transport)).await {
            Ok(count) => received(count?),
            Err(_) => Ok(Event::End),
        },
    }
}

fn received(count: usize) -> Result<Event, ConnectionError> {
    match count {
        0 => Ok(Event::End),
        _ => Ok(Event::Received),
    }
}
