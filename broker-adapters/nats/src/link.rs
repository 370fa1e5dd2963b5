//! The connection, which matches responses to requests.
//!
//! The client's own request API leaks memory for each request without a response. It also reports
//! disconnects and denials only as separate events, not to the waiting caller.
//!
//! The client reconnects, and then sends its buffered messages. These cannot overtake others with
//! their key, because the next is sent only after an acknowledgement. The stream deduplicates them
//! by id.
//!
//! The client's own pings queue behind large messages, and would end a slow connection. So they
//! are rare here. When an acknowledgement is late, an echo shows whether the link or the stream is
//! the cause.

use std::collections::HashMap;
use std::future::ready;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_nats::client::PublishErrorKind;
use async_nats::connection::State;
use async_nats::{Client, ClientError, Event, HeaderMap, Message, ServerAddr, ServerError};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::join_all;
use outbox_broker_kit::deadline::for_bytes;
use outbox_broker_kit::stranger;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use crate::options::Options;

/// A stream that has not acknowledged a message by then has no leader, or is no stream.
const ANSWERED_WITHIN: Duration = Duration::from_secs(5);
/// The timeout of an echo, plus the time for the bytes ahead of it.
const ECHOED_WITHIN: Duration = Duration::from_secs(2);
/// The client disconnects after three intervals without a response.
const PING_EVERY: Duration = Duration::from_secs(30);
/// How long a batch waits for the client to reconnect.
const RECONNECTED_WITHIN: Duration = Duration::from_secs(1);
/// All servers of the address together.
const CONNECTED_WITHIN: Duration = Duration::from_secs(6);

/// One logical connection, which may fail over between servers.
pub(crate) struct Link {
    client: Client,
    inbox: String,
    waiting: Arc<Waiting>,
    /// Dispatches responses until the link is dropped.
    _reader: JoinSet<()>,
}

/// Why a request has no response.
#[derive(Debug)]
pub(crate) enum NoAnswer {
    /// There is no connection, or it broke.
    Lost(String),
    /// The user may not publish to this subject.
    Forbidden(String),
    /// The server takes no message of this size.
    TooLarge(String),
    /// The request timed out.
    Late,
}

impl Link {
    /// Connects to the first server that accepts the login, of the address or of `peers`.
    pub async fn connect(options: &Options, peers: Vec<ServerAddr>) -> Result<Self, String> {
        let waiting = Arc::new(Waiting::default());
        let events = waiting.clone();
        let connect = options
            .connect_options()
            .map_err(|error| error.to_string())?;
        let connect = connect
            .ping_interval(PING_EVERY)
            .event_callback(move |event| {
                events.happened(&event);
                ready(())
            });
        let mut servers = options.servers().to_vec();
        servers.extend(
            peers
                .into_iter()
                .filter(|peer| !options.servers().contains(peer)),
        );
        let connecting = timeout(CONNECTED_WITHIN, connect.connect(&servers[..]));
        let client = tokio::select! {
            connected = connecting => connected,
            problem = only_strangers(&servers) => return Err(problem),
        };
        let client = client
            .map_err(|_| format!("no server responded within {CONNECTED_WITHIN:?}"))?
            .map_err(|error| error.to_string())?;
        let inbox = client.new_inbox();
        let answers = client.subscribe(format!("{inbox}.*")).await;
        let mut answers = answers.map_err(|error| error.to_string())?;
        let (mut reader, cursor) = (JoinSet::new(), waiting.clone());
        reader.spawn(async move {
            while let Some(answer) = answers.next().await {
                cursor.answered(answer);
            }
        });
        Ok(Self {
            client,
            inbox,
            waiting,
            _reader: reader,
        })
    }

    /// Whether the server has stopped responding. Such a link must be replaced.
    pub fn is_silent(&self) -> bool {
        self.waiting.requests().is_silent
    }

    /// The servers that the cluster has advertised.
    pub fn peers(&self) -> Vec<ServerAddr> {
        let urls = self.client.server_info().connect_urls;
        urls.iter().filter_map(|url| url.parse().ok()).collect()
    }

    /// Like [`Self::expect_connected`], but gives the client a moment to restore a dropped
    /// connection. Otherwise the message after one that ends the connection would fail too.
    pub async fn reconnected(&self) -> Result<(), String> {
        let until = Instant::now() + RECONNECTED_WITHIN;
        while self.client.connection_state() != State::Connected && Instant::now() < until {
            tokio::time::sleep(RECONNECTED_WITHIN / 100).await;
        }
        self.expect_connected()
    }

    /// Whether messages can be sent and acknowledged now.
    pub fn expect_connected(&self) -> Result<(), String> {
        let waiting = self.waiting.requests();
        match self.client.connection_state() {
            State::Connected if !waiting.replies_denied && !waiting.is_silent => Ok(()),
            _ => Err(waiting.last_error.clone()),
        }
    }

    /// Publishes, and waits for the response. Dropping the future leaves it unknown whether the
    /// message arrived.
    pub async fn request(
        &self,
        subject: &str,
        headers: HeaderMap,
        payload: Bytes,
    ) -> Result<Message, NoAnswer> {
        self.expect_connected().map_err(NoAnswer::Lost)?;
        let mut answer = pin!(self.exchange(Some(subject), headers, payload));
        if let Ok(answer) = timeout(ANSWERED_WITHIN, &mut answer).await {
            return answer;
        }
        let began = Instant::now();
        // Inline, this rare path would double the size of every request's future.
        let echo = Box::pin(self.echo());
        tokio::select! {
            biased;
            answer = &mut answer => return answer,
            echoed = echo => echoed?,
        }
        // The server has the message now. If it only just arrived, the stream needs time for it.
        let grace = began.elapsed().min(ANSWERED_WITHIN);
        timeout(grace, answer).await.unwrap_or(Err(NoAnswer::Late))
    }

    /// Waits until the server has read everything that was sent so far.
    async fn echo(&self) -> Result<(), NoAnswer> {
        let (ahead, mut since) = (self.waiting.requests().last, Instant::now());
        let mut echo = pin!(self.exchange(None, HeaderMap::new(), Bytes::new()));
        loop {
            let largest = self.waiting.requests().largest_up_to(ahead);
            tokio::select! {
                biased;
                echoed = &mut echo => return match echoed {
                    Err(lost @ NoAnswer::Lost(_)) => Err(lost),
                    // A denied echo is a response too.
                    _ => Ok(()),
                },
                () = sleep_until(since + for_bytes(ECHOED_WITHIN, largest)) => {}
            }
            let mut requests = self.waiting.requests();
            match requests.answered_at.filter(|at| *at > since) {
                Some(at) => since = at,
                None => {
                    requests.is_silent = true;
                    requests.lose_all("the server does not respond".to_owned());
                    return Err(NoAnswer::Lost(requests.last_error.clone()));
                }
            }
        }
    }

    /// Publishes to `subject`, or else to its own reply subject, and waits without a timeout.
    async fn exchange(
        &self,
        subject: Option<&str>,
        headers: HeaderMap,
        payload: Bytes,
    ) -> Result<Message, NoAnswer> {
        let (answer, mut answered) = oneshot::channel();
        let ticket = Ticket::new(&self.waiting);
        let reply = format!("{}.{}", self.inbox, ticket.number);
        let subject = subject.unwrap_or(&reply).to_owned();
        let request = Request {
            subject: subject.clone(),
            bytes: payload.len(),
            answer,
        };
        self.waiting.requests().open.insert(ticket.number, request);
        let publish = self
            .client
            .publish_with_reply_and_headers(subject, reply, headers, payload);
        let answer = tokio::select! {
            biased;
            sent = publish => {
                sent.map_err(|error| match error.kind() {
                    PublishErrorKind::MaxPayloadExceeded => NoAnswer::TooLarge(error.to_string()),
                    _ => NoAnswer::Lost(error.to_string()),
                })?;
                answered.await
            }
            // The client's queue stays full while its connection is stuck.
            answer = &mut answered => answer,
        };
        // The code that dropped the request has recorded the reason.
        answer.unwrap_or_else(|_| Err(NoAnswer::Lost(self.waiting.requests().last_error.clone())))
    }
}

/// Completes if every server turns out to speak another protocol.
async fn only_strangers(servers: &[ServerAddr]) -> String {
    let servers = servers.iter().map(async |server| {
        let place = format!("{}:{}", server.host(), server.port());
        format!("{place}: {}", stranger(&place).await)
    });
    join_all(servers).await.join("; ")
}

/// The pending requests, and the state from the client's events.
#[derive(Default)]
struct Waiting(Mutex<Requests>);

#[derive(Default)]
struct Requests {
    last: u64,
    /// By the last part of the subject that their responses come to.
    open: HashMap<u64, Request>,
    /// The last error.
    last_error: String,
    /// Our user may not receive responses.
    replies_denied: bool,
    /// An echo has timed out.
    is_silent: bool,
    /// When the last response arrived.
    answered_at: Option<Instant>,
}

struct Request {
    subject: String,
    bytes: usize,
    answer: oneshot::Sender<Result<Message, NoAnswer>>,
}

impl Waiting {
    fn requests(&self) -> MutexGuard<'_, Requests> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn answered(&self, answer: Message) {
        let number = answer
            .subject
            .rsplit('.')
            .next()
            .and_then(|number| number.parse().ok());
        let mut requests = self.requests();
        requests.answered_at = Some(Instant::now());
        let request = number.and_then(|number: u64| requests.open.remove(&number));
        if let Some(request) = request {
            // The caller may have stopped waiting.
            request.answer.send(Ok(answer)).ok();
        }
    }

    fn happened(&self, event: &Event) {
        let mut requests = self.requests();
        match event {
            Event::Connected => requests.replies_denied = false,
            Event::Disconnected => requests.lose_all("the connection was lost".to_owned()),
            Event::ClientError(ClientError::Other(text)) => requests.last_error.clone_from(text),
            Event::ServerError(ServerError::Other(text)) => requests.refused(text),
            Event::ServerError(error) => requests.last_error = error.to_string(),
            _ => {}
        }
    }
}

impl Requests {
    /// The size of the largest open request with at most this number.
    fn largest_up_to(&self, last: u64) -> usize {
        let ahead = self.open.iter().filter(|(number, _)| **number <= last);
        ahead.map(|(_, request)| request.bytes).max().unwrap_or(0)
    }

    fn lose_all(&mut self, last_error: String) {
        self.last_error = last_error;
        self.open.clear();
    }

    /// The server names the subject, and not the message.
    fn refused(&mut self, text: &str) {
        if text.starts_with("Permissions Violation for Subscription") {
            self.replies_denied = true;
            self.lose_all(format!("cannot receive acknowledgements: {text}"));
        }
        let subject = text.strip_prefix("Permissions Violation for Publish to ");
        let Some(subject) = subject.map(|subject| subject.trim_matches('"')) else {
            return self.last_error = text.to_owned();
        };
        for (_, request) in self
            .open
            .extract_if(|_, request| request.subject == subject)
        {
            request
                .answer
                .send(Err(NoAnswer::Forbidden(text.to_owned())))
                .ok();
        }
    }
}

/// Cancels a request when its caller stops waiting.
struct Ticket<'a> {
    waiting: &'a Waiting,
    number: u64,
}

impl<'a> Ticket<'a> {
    fn new(waiting: &'a Waiting) -> Self {
        let mut requests = waiting.requests();
        requests.last += 1;
        let number = requests.last;
        Self { waiting, number }
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        self.waiting.requests().open.remove(&self.number);
    }
}
