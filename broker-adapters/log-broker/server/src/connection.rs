//! One client.
//!
//! Everything of a connection happens in one task, request after request, but for the appends of
//! Produce requests: those overlap, in the order of the requests. Any other request runs when the
//! answers before it have been sent, for clients count on its seeing what they did before.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use crate::api::{self, Api, Call, Opened};
use crate::aside::aside_if;
use crate::codec::{ApiKey, Frame, FrameReader, ProduceRequest, Reply, RequestHead, TakenRoom};
use crate::error::ConnectionError;
use crate::limits::{
    ANSWER_BYTES_FREE, ANSWER_BYTES_OF_ONE_MAX, BYTES_WITHOUT_TURN, FIRST_REQUEST_MAX,
    LOOK_BYTES_FREE, LOOK_SEND_MAX, QUOTA_LOOK, READ_BYTES, RECEIVE_TIME_MAX,
};
use crate::pace::Rest;
use crate::pipeline::{InFlight, Pipeline};
use crate::quotas::{First, Taken, timed};
use crate::security;
use crate::session::Session;
use crate::shared::Shared;
use crate::tenant::Held;
use crate::wire::{Wire, send_reply};

/// Room for some answers to Produce requests.
const ANSWER_BYTES_USUAL: usize = 512;

/// One client's connection.
pub(crate) struct Connection<W> {
    shared: Arc<Shared>,
    session: Arc<Session>,
    wire: W,
    reader: FrameReader,
    pipeline: Pipeline,
    /// Whether the client has ever asked for anything.
    heard: bool,
    /// How often it has asked before it logged in.
    asked_unknown: usize,
    /// Of the ticket that it was admitted by, until the client is known to have some right.
    rest: Option<Rest>,
}

/// Why the waiting ended.
enum Event {
    /// The oldest request in the pipeline is done.
    Done,
    /// More was received, or what was received before may be heard.
    Received,
    /// The client has closed, has been silent for too long, or the broker stops.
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

    /// Serves the client until it goes, the broker stops, or the client misbehaves. What was
    /// started is finished and answered in the first two cases.
    ///
    /// # Errors
    /// Why the connection is closed by this side.
    pub async fn run(mut self) -> Result<(), ConnectionError> {
        loop {
            // Looked at once: if it ended behind this, what has come already would wait for more to come.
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
                // What is refused is done at once: without it others would not get their turn.
                tokio::task::coop::consume_budget().await;
                // Boxed, or every idle connection would have the room of one that works.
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
        // Dropping any of these loses nothing: the pipeline keeps what is known, and received
        // bytes stay in the reader.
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

    /// Starts a Produce request, or runs another one to its end.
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
                // Nobody waits with it, for others or for the client.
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

    /// Starts a Produce request, once its user has room for its partitions, and time by his quota.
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
                // It takes ten times its bytes. And what this connection holds may be what it would wait for.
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

    /// The client asks for something. Waits until it is heard, which takes its time where its user has no rights.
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

    /// Whether the client is heard once more.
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
            // Refused, clients would stay as they are. So they come back, and say who they are by now.
            return Err(ConnectionError::NoLongerKnown);
        }
        self.note_rights();
        Ok(())
    }

    /// Notes whether the client has any right by now.
    fn note_rights(&mut self) {
        if self.session.check_rights(&self.shared.security)
            && let Some(rest) = self.rest.take()
        {
            self.shared.known.add(self.session.peer.ip());
            self.shared.gate.forget(self.session.peer.ip());
            rest.end();
        }
    }

    /// Holds a Produce request back until its user may write again, and counts it: whether it is stored or refused, it was sent.
    /// Answers for how long the client is to be silent, in ms.
    ///
    /// # Errors
    /// When its client has given it up: he sends it again, and would pay for both.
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

    /// Answers a Produce request that is too large to be taken.
    async fn refuse_oversized(&mut self, bytes: usize) -> Result<(), ConnectionError> {
        let first = self.hear().await?;
        let throttle_ms = self.pay_for_bytes(bytes).await?;
        // Before it is begun: he need not end it.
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

    /// Runs a request to its end; `None` when the connection is of no more use.
    async fn run_alone(
        &mut self,
        api: Api,
        head: &RequestHead,
        body: Bytes,
        room: TakenRoom,
    ) -> Result<Option<Reply>, ConnectionError> {
        let call = Call::new(&self.shared, &self.session, head);
        let was_known = self.session.principal().is_some();
        // Boxed by itself, or every Produce request would take as much as the largest handler.
        let reply = Box::pin(timed(answer(&call, api, body, room)));
        let (reply, worked) = tokio::select! {
            biased;
            reply = reply => reply,
            // A member that is gone while it waits for its group may be waited for itself.
            () = self.wire.closed(), if api.ends_with_its_client() => return Ok(None),
            // Whoever waits for records or a group learns of the stop by the close.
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

    /// Sends the answer to a request that ran alone. A large one about what the broker knows keeps its user's place among
    /// those until it is sent, for which there is a limit. Others have theirs made meanwhile, unless such answers fill the
    /// memory.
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

    /// Room for an answer until it is read: clients that do not read would fill the memory. Small ones need none.
    fn room_for(&self, bytes: usize) -> Result<Option<Held>, ConnectionError> {
        if bytes <= ANSWER_BYTES_FREE {
            return Ok(None);
        }
        let room = self.shared.answer_room.of(self.session.tenant());
        let room = room.try_take(bytes).map(Some);
        room.ok_or(ConnectionError::Unread(ANSWER_BYTES_OF_ONE_MAX))
    }

    /// Sends the answers that are there.
    async fn answer(&mut self) -> Result<(), ConnectionError> {
        // Not kept for the next ones: every idle connection would have the room of its largest answer.
        let mut out = BytesMut::with_capacity(ANSWER_BYTES_USUAL);
        let answered = self.pipeline.answer_done(&self.shared, &mut out);
        if !out.is_empty() {
            let answers = Reply::from(out.freeze());
            let _room = self.room_for(answers.frame_bytes())?;
            send_reply(&mut self.wire, answers).await?;
        }
        answered
    }

    /// Waits for everything that was started, and sends the answers.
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

/// Runs a request to its end: in its user's turn, if it began with one, until it waits for something. Answers about what the
/// broker knows keep theirs, for they wait for nobody. `room` is that of its frame, of which one that may wait for others keeps
/// nothing then.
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
        // A thread that is left is not enough: it may sleep, and be woken by none but this one.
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

/// Returns when a silence is over; never if there is none.
async fn over(silent_until: Option<Instant>) {
    match silent_until {
        Some(until) => sleep_until(until).await,
        None => std::future::pending().await,
    }
}

/// Receives more of a request. `idle` is how long a client may be silent between two of them;
/// `None` while it waits for an answer.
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
