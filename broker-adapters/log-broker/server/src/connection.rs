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

use crate::admission::Rest;
use crate::api::{self, Api, Call, Opened};
use crate::blocking::aside_if;
use crate::codec::{ApiKey, Frame, FrameReader, ProduceRequest, Reply, RequestHead, TakenRoom};
use crate::error::ConnectionError;
use crate::limits::{
    ANSWER_BYTES_FREE, ANSWER_BYTES_OF_ONE_MAX, BYTES_WITHOUT_TURN, FIRST_REQUEST_MAX,
    LOOK_BYTES_FREE, LOOK_SEND_MAX, QUOTA_LOOK, READ_BYTES, RECEIVE_TIME_MAX,
};
use crate::pipeline::{InFlight, Pipeline};
use crate::quotas::{First, Taken, timed};
use crate::security;
use crate::session::Session;
use crate::shared::Shared;
use crate::tenant::Held;
use crate::transport::{Wire, send_reply};

/// Initial buffer capacity, enough for a few Produce responses.
const ANSWER_BYTES_USUAL: usize = 512;

/// One client's connection.
pub(crate) struct Connection<W> {
    shared: Arc<Shared>,
    session: Arc<Session>,
    wire: W,
    reader: FrameReader,
    pipeline: Pipeline,
    /// Whether the client has sent any request.
    heard: bool,
    /// The number of requests that it sent before authenticating.
    asked_unknown: usize,
    /// The cooldown of its admission token. Cancelled once the client has any permission.
    rest: Option<Rest>,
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

impl<W: Wire> Connection<W> {
    pub fn new(shared: Arc<Shared>, session: Arc<Session>, wire: W, rest: Rest) -> Self {
        let limit = request_bytes_max(&shared, &session);
        let reader = FrameReader::new(limit, shared.receive_room.of(session.tenant()));
        Self {
            shared,
            session,
            wire,
            reader,
            pipeline: Pipeline::default(),
            heard: false,
            asked_unknown: 0,
            rest: Some(rest),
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
            let mut silent_until = self.session.silent_until();
            while self.pipeline.has_room() && silent_until.is_none() {
                if self.session.principal().is_some()
                    && let Some(bytes) = self.reader.oversized()
                {
                    Box::pin(self.refuse_oversized(bytes)).await?;
                    silent_until = self.session.silent_until();
                    continue;
                }
                let Some(frame) = self.reader.next()? else {
                    break;
                };
                // Rejected requests never await, so they would otherwise starve other tasks.
                tokio::task::coop::consume_budget().await;
                // Boxed, or every idle connection would use as much memory as a busy one.
                Box::pin(self.take(frame)).await?;
                silent_until = self.session.silent_until();
                if silent_until.is_some() {
                    self.shared.meters.throttled.increment(1);
                }
                if self.session.has_failed() {
                    return Ok(());
                }
            }
            match self.wait(silent_until).await? {
                Event::Done => self.answer().await?,
                Event::Received => {}
                Event::End => return self.drain().await,
            }
        }
    }

    async fn wait(&mut self, silent_until: Option<Instant>) -> Result<Event, ConnectionError> {
        let has_room = self.pipeline.has_room() && silent_until.is_none();
        let (shared, pipeline) = (&*self.shared, &mut self.pipeline);
        let patience = match self.heard {
            true => shared.options.idle_time,
            false => shared.options.idle_time.min(FIRST_REQUEST_MAX),
        };
        let idle = pipeline.is_empty().then_some(patience);
        // All arms are cancel-safe: the pipeline keeps completed results, and received bytes stay
        // in the reader.
        tokio::select! {
            biased;
            () = pipeline.oldest_done(shared), if !pipeline.is_empty() => Ok(Event::Done),
            () = shared.stop.cancelled() => Ok(Event::End),
            () = over(silent_until) => Ok(Event::Received),
            event = receive(&mut self.reader, &mut self.wire, idle), if has_room => {
                self.session.is_read(1);
                event
            }
        }
    }

    /// Starts a Produce request, or runs any other request to completion.
    async fn take(&mut self, frame: Frame) -> Result<(), ConnectionError> {
        let first = self.hear().await?;
        let bytes = frame.bytes.len();
        match api::open(frame.bytes, &self.session)? {
            Opened::Produce(head, body) => {
                let written = self.pay_for_bytes(bytes).await?;
                let (started, worked) = timed(self.start_produce(&head, body)).await;
                let (mut started, room) = started?;
                if let (Some(_), Some(meter)) = (&room, self.session.meter()) {
                    meter.had_turn(worked);
                }
                started.throttle_ms = written.max(self.session.takes(Taken::Worked(worked)));
                drop(frame.room);
                self.pipeline.push(started, room);
                Ok(())
            }
            Opened::Other(api, head, body) => {
                self.drain().await?;
                let look = match api.looks() {
                    true => {
                        let looks = self.shared.looks.of(self.session.tenant());
                        looks.take_after(self.session.pay_for_turns()).await
                    }
                    false => None,
                };
                // The guard is never held across a long poll, a rebalance or a send.
                let first = first.filter(|_| !api.waits());
                let Some(reply) = self.run_alone(api, &head, body, frame.room).await? else {
                    return Ok(());
                };
                drop(first);
                self.send_alone(reply, look).await
            }
            Opened::Refused(reply) => {
                drop(first);
                self.drain().await?;
                send_reply(&mut self.wire, reply).await
            }
        }
    }

    /// Starts a Produce request once the user's partition budget and time quota allow it.
    async fn start_produce(
        &mut self,
        head: &RequestHead,
        body: Bytes,
    ) -> Result<(InFlight, Option<Held>), ConnectionError> {
        let decode = || ProduceRequest::decode(body.clone(), head.version);
        let (mut request, mut room) = (decode()?, None);
        let partitions = request.partitions.len();
        if !self.pipeline.is_free(partitions) {
            let share = self.shared.pipeline_room.of(self.session.tenant());
            let is_due = self.session.until_next_turn().is_zero();
            room = is_due.then(|| share.clone().try_take(partitions)).flatten();
            if room.is_none() {
                // Drop the decoded request while waiting, since it takes ten times its wire size.
                // Drain first, since this connection may itself hold the permits that it needs.
                drop(request);
                self.drain().await?;
                let paid = self.session.pay_for_turns();
                room = share.take_much(partitions, paid).await;
                request = decode()?;
            }
        }
        let call = Call::new(&self.shared, &self.session, head);
        Ok((api::produce::start(&call, request).await, room))
    }

    /// Waits until the next request may be processed. Requests of an unprivileged user are
    /// serialized and rate-limited.
    async fn hear(&mut self) -> Result<Option<First>, ConnectionError> {
        if !std::mem::replace(&mut self.heard, true) {
            self.session.begins();
        }
        let checked = self.check_client();
        let powerless = self
            .session
            .is_powerless()
            .then(|| self.session.meter().cloned())
            .flatten();
        if checked.is_err() || powerless.is_some() {
            self.drain().await?;
        }
        checked?;
        let Some(meter) = powerless else {
            return Ok(None);
        };
        let (shared, session) = (&*self.shared, &*self.session);
        tokio::select! {
            biased;
            first = meter.stand_in_line(|| session.check_rights(&shared.security)) => Ok(first),
            () = self.wire.closed() => Err(ConnectionError::LeftLine),
            () = shared.stop.cancelled() => Err(ConnectionError::Stopping),
        }
    }

    /// Checks that the client may send another request.
    fn check_client(&mut self) -> Result<(), ConnectionError> {
        let security = &self.shared.security;
        let Some(who) = self.session.principal() else {
            self.asked_unknown += 1;
            return match self.asked_unknown > security::limits::REQUESTS_MAX {
                true => Err(ConnectionError::NoLogin(security::limits::REQUESTS_MAX)),
                false => Ok(()),
            };
        };
        if !security.knows(who, self.session.since) {
            // After an error response, clients would keep the connection. Closing it makes them
            // reconnect and authenticate again.
            return Err(ConnectionError::NoLongerKnown);
        }
        self.note_rights();
        Ok(())
    }

    /// Rechecks the client's permissions. Once it has any, its address becomes known and its
    /// admission is refunded.
    fn note_rights(&mut self) {
        if self.session.check_rights(&self.shared.security)
            && let Some(rest) = self.rest.take()
        {
            self.shared.known.add(self.session.peer.ip());
            self.shared.gate.forget(self.session.peer.ip());
            rest.end();
        }
    }

    /// Delays a Produce request until the user's quota allows writes, then charges its bytes
    /// whether or not they are stored. Returns the throttle time in ms.
    ///
    /// # Errors
    /// When the client disconnects meanwhile. It will resend the request, and would otherwise be
    /// charged twice.
    async fn pay_for_bytes(&mut self, bytes: usize) -> Result<i32, ConnectionError> {
        while self.session.has_written_too_much() {
            self.drain().await?;
            tokio::select! {
                () = sleep(QUOTA_LOOK) => {}
                () = self.wire.closed() => return Err(ConnectionError::GaveUpOnQuota),
                () = self.shared.stop.cancelled() => return Err(ConnectionError::Stopping),
            }
        }
        Ok(self.session.takes(Taken::Written(bytes)))
    }

    /// Rejects a Produce request that exceeds the size limit.
    async fn refuse_oversized(&mut self, bytes: usize) -> Result<(), ConnectionError> {
        let first = self.hear().await?;
        let throttle_ms = self.pay_for_bytes(bytes).await?;
        // Charged up front, because the client may never finish sending.
        self.session.is_read(bytes.div_ceil(READ_BYTES));
        drop(first);
        self.shared.meters.request(ApiKey::Produce as i16);
        self.drain().await?;
        let deadline = self.reader.deadline();
        let skimmed = tokio::select! {
            skimmed = timeout_at(deadline, self.reader.skim(&mut self.wire)) => skimmed,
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
        head: &RequestHead,
        body: Bytes,
        room: TakenRoom,
    ) -> Result<Option<Reply>, ConnectionError> {
        let call = Call::new(&self.shared, &self.session, head);
        let was_known = self.session.principal().is_some();
        // Boxed separately, or every Produce request would allocate as much as the largest handler.
        let reply = Box::pin(timed(answer(&call, api, body, room)));
        let (reply, worked) = tokio::select! {
            biased;
            reply = reply => reply,
            // Detect a disconnect during the wait, because a rebalance may be waiting for this
            // member.
            () = self.wire.closed(), if api.ends_with_its_client() => return Ok(None),
            // A client in a long poll or a rebalance sees the shutdown as a closed connection.
            () = self.shared.stop.cancelled() => return Ok(None),
        };
        self.session.takes(Taken::Worked(worked));
        if self.session.is_unanswered() {
            return Ok(None);
        }
        if !was_known && self.session.principal().is_some() {
            if let Some(user) = call.user() {
                let meters = self.shared.quotas.meters(&user);
                self.session.measure(meters, &self.shared.security);
            }
            let limit = request_bytes_max(&self.shared, &self.session);
            let room = self.shared.receive_room.of(self.session.tenant());
            self.reader.serve(limit, room);
            self.note_rights();
        }
        reply.map(Some)
    }

    /// Sends the response to a request other than Produce. A large describe response keeps its
    /// tenant's permit until it is sent. It releases the global permit early, unless unread
    /// describe responses have used up their memory budget.
    async fn send_alone(
        &mut self,
        reply: Reply,
        look: Option<Held>,
    ) -> Result<(), ConnectionError> {
        let bytes = reply.frame_bytes();
        let room = self.room_for(bytes);
        match look {
            Some(mut look) if room.is_err() || bytes > LOOK_BYTES_FREE => {
                drop(room);
                let unread = self.shared.unread_looks.of(self.session.tenant());
                let unread = unread.try_take(bytes);
                if unread.is_some() {
                    look.let_others();
                }
                let sent = timeout(LOOK_SEND_MAX, send_reply(&mut self.wire, reply)).await;
                sent.unwrap_or(Err(ConnectionError::SendStalled(LOOK_SEND_MAX)))
            }
            look => {
                let _room = room?;
                drop(look);
                send_reply(&mut self.wire, reply).await
            }
        }
    }

    /// Reserves memory for a response until it is sent, so that clients that do not read cannot
    /// exhaust memory. Small responses are exempt.
    fn room_for(&self, bytes: usize) -> Result<Option<Held>, ConnectionError> {
        if bytes <= ANSWER_BYTES_FREE {
            return Ok(None);
        }
        let room = self.shared.answer_room.of(self.session.tenant());
        let room = room.try_take(bytes).map(Some);
        room.ok_or(ConnectionError::Unread(ANSWER_BYTES_OF_ONE_MAX))
    }

    /// Sends the responses of completed Produce requests.
    async fn answer(&mut self) -> Result<(), ConnectionError> {
        // Not reused, or every idle connection would keep a buffer the size of its largest
        // response.
        let mut out = BytesMut::with_capacity(ANSWER_BYTES_USUAL);
        let answered = self.pipeline.answer_done(&self.shared, &mut out);
        if !out.is_empty() {
            let answers = Reply::from(out.freeze());
            let _room = self.room_for(answers.frame_bytes())?;
            send_reply(&mut self.wire, answers).await?;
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
    room: TakenRoom,
) -> Result<Reply, ConnectionError> {
    let is_large = body.len() > BYTES_WITHOUT_TURN;
    if api.looks() {
        call.resume_turn().await;
    } else if is_large {
        call.begin_turn().await;
    }
    let mut room = Some(room);
    let mut answer = pin!(api::answer(call, api, body));
    poll_fn(|context| {
        // A spare worker thread is not enough: it may be parked, with only this thread to wake it.
        let polled = aside_if(is_large || api.looks(), || answer.as_mut().poll(context));
        if !api.looks() {
            call.end_turn();
        }
        if api.waits() {
            room = None;
        }
        polled
    })
    .await
}

/// Completes when the throttle ends. Never completes if there is none.
async fn over(silent_until: Option<Instant>) {
    match silent_until {
        Some(until) => sleep_until(until).await,
        None => std::future::pending().await,
    }
}

/// Receives more bytes of a request. `idle` is the timeout between requests, or `None` while the
/// client awaits a response.
async fn receive(
    reader: &mut FrameReader,
    wire: &mut impl Wire,
    idle: Option<std::time::Duration>,
) -> Result<Event, ConnectionError> {
    if !reader.is_empty() {
        return match timeout_at(reader.deadline(), reader.receive(wire)).await {
            Ok(count) => received(count?),
            Err(_) => Err(ConnectionError::ReceiveStalled(RECEIVE_TIME_MAX)),
        };
    }
    match idle {
        None => received(reader.receive(wire).await?),
        Some(idle) => match timeout(idle, reader.receive(wire)).await {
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
