//! A broker of the user's own: in the embedded relay, and under `check_sink`.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use commitsend::ports::{Alert, AlertSink};
use commitsend::relay::*;
use commitsend::testing::{check_broker, check_sink};
use commitsend::{CancellationToken, Class, Record, RetryPolicy, RunGroup, Uuid, record_id};
use diesel::connection::SimpleConnection;

use crate::support::{Database, Outcome as Tested, assert_fails};

#[derive(Clone, Default)]
struct Stored(Arc<Mutex<Vec<Uuid>>>);

impl Stored {
    fn ids(&self) -> Vec<Uuid> {
        self.0.lock().expect("no panic").clone()
    }

    fn push(&self, id: Uuid) {
        self.0.lock().expect("no panic").push(id);
    }
}

/// Each has one flaw.
#[derive(Clone, Copy, PartialEq)]
enum Flaw {
    None,
    Loses,
    Reorders,
    RejectsCopies,
    PanicsOnBinary,
    ListsTooFew,
    /// This is no flaw.
    Throttles,
}

struct Memory(Stored, Flaw);

impl Sink for Memory {
    async fn send(&self, record: &Record) -> Result<(), SendError> {
        let id = record_id(record);
        match self.1 {
            Flaw::Loses if record.offset == 100 => {}
            Flaw::Throttles if record.offset == 50 && !self.0.ids().contains(&Uuid::nil()) => {
                self.0.push(Uuid::nil());
                return Err(SendError::retry_after(
                    Duration::from_millis(1),
                    "slow down",
                ));
            }
            Flaw::Reorders => self.0.0.lock().expect("no panic").insert(0, id),
            Flaw::RejectsCopies if self.0.ids().contains(&id) => return Err("a duplicate".into()),
            Flaw::PanicsOnBinary if std::str::from_utf8(&record.payload).is_err() => {
                panic!("bytes")
            }
            _ => self.0.push(id),
        }
        Ok(())
    }

    async fn stored_ids(&self, _: DateTime<Utc>) -> Result<Option<Vec<Uuid>>, SendError> {
        let skipped = usize::from(self.1 == Flaw::ListsTooFew) * 20;
        Ok(Some(self.0.ids().split_off(skipped)))
    }
}

#[tokio::test]
async fn check_names_each_flaw_of_a_sink() -> Tested {
    let check = async |flaw| {
        let stored = Stored::default();
        check_sink(Memory(stored.clone(), flaw), async || stored.ids()).await
    };
    check(Flaw::None).await?;
    check(Flaw::Throttles).await?;
    for (flaw, expected) in [
        (Flaw::Loses, "was reported as sent, but is not stored"),
        (Flaw::Reorders, "is stored before an earlier one of its key"),
        (
            Flaw::RejectsCopies,
            "a second copy of a record: a duplicate",
        ),
        (Flaw::PanicsOnBinary, "a binary record: the sink panicked"),
        (Flaw::ListsTooFew, "stored_ids lacks"),
    ] {
        assert_fails(check(flaw).await, expected);
    }
    Ok(())
}

/// A connection whose server stores each request and then responds. It reads one response for each.
struct OneConnection(Stored, tokio::sync::Mutex<VecDeque<Uuid>>);

impl Sink for OneConnection {
    async fn send(&self, record: &Record) -> Result<(), SendError> {
        let mut requests = self.1.lock().await;
        requests.push_back(record_id(record));
        tokio::task::yield_now().await;
        self.0.push(requests.pop_front().expect("a request"));
        Ok(())
    }
}

#[tokio::test]
async fn check_finds_a_response_that_a_dropped_send_left_unread() {
    let stored = Stored::default();
    let sink = OneConnection(stored.clone(), Default::default());
    let checked = check_sink(sink, async || stored.ids()).await;
    assert_fails(checked, "do not reuse the connection");
}

/// It rejects an empty payload without stopping its key, and panics on an array.
struct Careless(Stored);

#[async_trait]
impl Broker for Careless {
    fn capabilities(&self) -> Capabilities {
        Capabilities::default()
    }

    async fn check(&self) -> Result<(), CheckError> {
        Ok(())
    }

    async fn publish(&self, batch: &Batch) -> Answer {
        let store = |message: &Pending| {
            assert!(!message.payload.starts_with(b"["), "an array");
            if message.payload.is_empty() {
                let (class, text) = (Class::Permanent, "empty".into());
                return Outcome::Failed(Failure { class, text });
            }
            self.0.push(message.id);
            Outcome::Sent { duplicate: false }
        };
        Answer {
            outcomes: batch.messages.iter().map(store).collect(),
            stopped: None,
        }
    }
}

#[tokio::test]
async fn check_finds_a_broker_that_passes_a_failed_message() {
    let stored = Stored::default();
    let checked = check_broker(Careless(stored.clone()), async || stored.ids()).await;
    assert_fails(checked, "a later message of its key was sent instead");
}

fn enqueue(database: &Database, messages: &[(&str, &str)]) -> Tested {
    for (key, payload) in messages {
        let call = format!("select outbox.enqueue('orders', '{payload}'::jsonb, key => '{key}')");
        database.connect()?.batch_execute(&call)?;
    }
    Ok(())
}

#[tokio::test]
async fn panic_of_a_broker_is_its_message_s_failure() -> Tested {
    let (database, stored) = (Database::create()?, Stored::default());
    enqueue(&database, &[("a", "{}"), ("bad", "[]"), ("b", "{}")])?;
    let retry = RetryPolicy {
        max_attempts: Some(1),
        ..RetryPolicy::default()
    };
    let own = DestinationConfig::broker("own", &["*"], Careless(stored.clone())).retry(retry);
    let relay = Embedded::new(&database.url).destination_with(own.max_hold(Duration::ZERO));
    let relay = relay.connect().await?;
    relay.run_once(None, CancellationToken::new()).await?;
    // The first is stored in the call that panicked, and then alone.
    let ids = stored.ids();
    assert!(
        ids.len() == 3 && ids[0] == ids[1] && ids[1] != ids[2],
        "{ids:?}"
    );
    let dead = "outbox.delivery where state = 'dead' and last_error like '%panicked: an array'";
    assert_eq!(database.count(dead)?, 1);
    Ok(())
}

struct Alerts(tokio::sync::mpsc::UnboundedSender<String>);

#[async_trait]
impl AlertSink for Alerts {
    fn name(&self) -> &str {
        "test"
    }

    async fn send(&self, alert: &Alert) -> Tested {
        Ok(self.0.send(alert.text.clone())?)
    }
}

#[tokio::test]
async fn scheduled_reconciliation_alerts_on_what_the_sink_has_lost() -> Tested {
    let (database, stored) = (Database::create()?, Stored::default());
    enqueue(&database, &[("a", "{}"), ("a", "{}"), ("b", "{}")])?;
    let own = || DestinationConfig::sink("own", &["*"], Memory(stored.clone(), Flaw::None));
    let relay = Embedded::new(&database.url).destination_with(own());
    let relay = relay.connect().await?;
    relay.run_once(None, CancellationToken::new()).await?;
    stored.0.lock().expect("no panic").truncate(1);

    let (sender, mut alerts) = tokio::sync::mpsc::unbounded_channel();
    let mut options = RelayOptions::default();
    options.alerts.sinks = vec![Arc::new(Alerts(sender))];
    let own = own().reconcile("@hourly".parse()?, Duration::from_hours(1));
    let relay = Embedded::new(&database.url).destination_with(own);
    let relay = relay.options(options).connect().await?;
    relay.run_once(None, CancellationToken::new()).await?;
    let alerts = Vec::from_iter(std::iter::from_fn(|| alerts.try_recv().ok()));
    assert!(
        alerts.iter().any(|text| text.contains("2 are missing")),
        "{alerts:?}"
    );
    Ok(())
}

#[tokio::test]
async fn failure_of_one_part_stops_the_others_cleanly() -> Tested {
    let database = Database::create()?;
    let taken = std::net::TcpListener::bind("127.0.0.1:0")?;
    let http = Some(HttpOptions {
        addr: taken.local_addr()?,
        allow_remote: false,
    });
    let options = RelayOptions {
        http,
        ..RelayOptions::default()
    };
    let relay = Embedded::new(&database.url).destination("d", &["*"], "inbox:billing");
    let (stopped, has_stopped) = tokio::sync::oneshot::channel();
    let server = |stop: CancellationToken| async move {
        stop.cancelled().await;
        stopped.send(()).map_err(|()| "nobody waits")
    };
    let group = RunGroup::new().with(relay.options(options).connect().await?);
    let ran = group.with(server).run(CancellationToken::new()).await;
    assert_fails(ran, "in use");
    Ok(has_stopped.await?)
}

#[tokio::test]
async fn errors_print_once_and_debug_shows_no_secret() -> Tested {
    let database = Database::empty()?;
    let relay = Embedded::new(&database.url).destination("d", &["*"], "amqp://u:hush@127.0.0.1");
    let shown = format!("{relay:?}");
    assert!(
        !shown.contains("hush") && !shown.contains("postgres"),
        "{shown}"
    );
    let unmigrated = relay.connect().await.expect_err("no schema");
    assert!(
        unmigrated
            .downcast_ref::<commitsend::StoreError>()
            .is_some()
    );

    let mut tx = sqlx::PgPool::connect(&database.url).await?.begin().await?;
    let message = commitsend::Message::json("orders", &1)?;
    let enqueued = commitsend::Outbox::default()
        .enqueue(&mut tx, message)
        .await;
    let errors: [&dyn std::error::Error; 2] = [&unmigrated, &enqueued.expect_err("no schema")];
    for error in errors {
        assert!(
            error.to_string().contains("Hint: ") && error.source().is_none(),
            "{error}"
        );
    }
    Ok(())
}
