//! The link to one address of the server.

use std::sync::Arc;
use std::time::Duration;

use fe2o3_amqp::Sender;
use fe2o3_amqp::link::SendError;
use fe2o3_amqp::link::delivery::DeliveryFut;
use fe2o3_amqp::session::SessionHandle;
use fe2o3_amqp::types::definitions::SenderSettleMode;
use fe2o3_amqp::types::messaging::{Outcome, Target};
use fe2o3_amqp::types::primitives::Symbol;
use outbox_core::Class;
use tokio::sync::Mutex;
use tokio::time::Instant;
use uuid::Uuid;

use crate::classify::{Verdict, unattached, unsent, verdict};
use crate::connect::{OpenConnection, begin};
use crate::encode::EncodedMessage;
use crate::options::{Kind, Options};

/// A message that awaits the server's outcome.
type InFlight = DeliveryFut<Result<Outcome, SendError>>;

/// An AMQP session. It ends when its last holder drops it.
type SharedSession = Arc<Mutex<SessionHandle<()>>>;

/// A sender, and the session that it needs.
pub struct Attached {
    sender: Sender,
    _session: SharedSession,
}

/// Attaches links, one at a time.
pub struct LinkFactory {
    pub conn: Mutex<OpenConnection>,
    /// Takes new links until the server rejects one. The client detaches a rejected link late, by a
    /// handle that the next link would reuse. That would end the session, with all its messages.
    session: Mutex<Option<SharedSession>>,
    kind: Kind,
    max_message_size: Option<u64>,
}

impl LinkFactory {
    /// Attaches links on a connection according to `options`, at first in `session`.
    pub fn new(conn: OpenConnection, session: SessionHandle<()>, options: &Options) -> Self {
        Self {
            conn: Mutex::new(conn),
            session: Mutex::new(Some(Arc::new(Mutex::new(session)))),
            kind: options.kind,
            max_message_size: options.max_message_size,
        }
    }

    /// Asks for a link to `address`.
    ///
    /// # Errors
    /// Why there is none.
    pub async fn attach(&self, address: &str) -> Result<Attached, Verdict> {
        let kind = Symbol::from(self.kind.capability());
        let target = Target::builder().address(address).capabilities(vec![kind]);
        let link = Sender::builder()
            .name(format!("outbox-{}", Uuid::now_v7().simple()))
            .target(target.build())
            .sender_settle_mode(SenderSettleMode::Unsettled);
        let link = match self.max_message_size {
            Some(most) => link.max_message_size(most),
            None => link,
        };
        let mut current = self.session.lock().await;
        let session = match current.take() {
            Some(session) => session,
            None => {
                // The caller has the timeout.
                let begun = begin(&mut self.conn.lock().await.amqp, Duration::MAX).await;
                Arc::new(Mutex::new(begun.map_err(Verdict::Disconnected)?))
            }
        };
        let attached = link.attach(&mut *session.lock().await).await;
        Ok(Attached {
            sender: attached.map_err(|error| unattached(&error))?,
            _session: current.insert(session).clone(),
        })
    }
}

/// The link to one address, made by the first message.
#[derive(Default)]
pub struct Link(Mutex<Slot>);

#[derive(Default)]
struct Slot {
    sender: Option<Attached>,
    /// When the server was last asked for a link, and why there was none.
    asked: Option<(Instant, Option<Verdict>)>,
}

impl Slot {
    /// Attaches the link, unless another attempt has finished since `when`.
    async fn ask(
        &mut self,
        when: Instant,
        address: &str,
        link_factory: &LinkFactory,
    ) -> Result<(), Verdict> {
        let known = self.asked.as_ref().is_some_and(|(at, refusal)| {
            *at >= when && (refusal.is_some() || self.sender.is_some())
        });
        if !known {
            let refusal = match link_factory.attach(address).await {
                Ok(sender) => {
                    self.sender.get_or_insert(sender);
                    None
                }
                Err(refusal) => Some(refusal),
            };
            self.asked = Some((Instant::now(), refusal));
        }
        match &self.asked {
            Some((_, Some(refusal))) => Err(refusal.clone()),
            _ => Ok(()),
        }
    }
}

impl Link {
    /// Sends a message, and waits for its outcome.
    pub async fn send(&self, outgoing: &EncodedMessage, link_factory: &LinkFactory) -> Verdict {
        match self.try_send(outgoing, link_factory).await {
            Verdict::Unlinked(_) => self.try_send(outgoing, link_factory).await,
            // ActiveMQ returns a generic failure for a deleted address. Attaching a link reveals
            // the cause.
            Verdict::Refused(Class::Transient, text) => {
                let refused = Instant::now();
                let mut slot = self.0.lock().await;
                let asked = slot.ask(refused, &outgoing.address, link_factory).await;
                asked
                    .err()
                    .unwrap_or(Verdict::Refused(Class::Transient, text))
            }
            verdict => verdict,
        }
    }

    async fn try_send(&self, outgoing: &EncodedMessage, link_factory: &LinkFactory) -> Verdict {
        match self.hand_over(outgoing, link_factory).await {
            Ok(in_flight) => match in_flight.await {
                Ok(outcome) => verdict(outcome),
                Err(error) => unsent(&error),
            },
            Err(verdict) => verdict,
        }
    }

    /// Waits until the server has room for another message.
    async fn hand_over(
        &self,
        outgoing: &EncodedMessage,
        link_factory: &LinkFactory,
    ) -> Result<InFlight, Verdict> {
        let began = Instant::now();
        let mut slot = self.0.lock().await;
        let mut lost = String::new();
        for _ in 0..2 {
            if slot.sender.is_none() {
                slot.ask(began, &outgoing.address, link_factory).await?;
            }
            let Some(Attached { sender, .. }) = &mut slot.sender else {
                break;
            };
            let handed_over = sender.send_batchable_ref(&outgoing.message).await;
            match handed_over.map_err(|error| unsent(&error)) {
                // Service Bus ends a link that was idle for ten minutes.
                Err(Verdict::Unlinked(text)) => {
                    slot.sender = None;
                    lost = text;
                }
                answer => return answer,
            }
        }
        Err(Verdict::Unlinked(lost))
    }
}
